"""What a recall affects, and whether its destination accepts it. The preview and the handlers ask the same questions.

No symbolic link is followed, because a user could redirect a file with one.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import RELEASE_0_7, Path
from raftmft.core.fs.granted_directories import check_not_granted
from raftmft.core.fs.namespace import DIRECTORY, not_a_directory
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.views import View
from raftmft.core.manifest import Manifest
from raftmft.core.names import check_path, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.restore.handlers import has_partials, is_busy
from raftmft.core.retention.trash import TrashStore
from raftmft.core.rules import holds
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

RESTORABLE_DAYS = 30
AT_ONCE = 200
"""The most sessions, events and kept versions that one log entry changes, each."""
CHANGED = "it has changed since the preview; look at a new preview, and confirm that"
NAMELESS_UPLOADS = "uploads WHERE NOT EXISTS (SELECT 1 FROM inodes i WHERE i.id = file AND nlink > 0)"
"""Selects the uploads to a new name, and those whose file has been removed."""
UNFINISHED_NAMES = " UNION ".join(
    f"SELECT parent, name FROM {rows}" for rows in (NAMELESS_UPLOADS, "partials", "resumable", "held", "tombstones")
)
"""Selects the names to which content is bound that no file has."""
_OWN_EVENTS = "SELECT id, rule FROM events WHERE file_version = ?1 AND state != 'done' AND size"


class RecallLocation(NamedTuple):
    """A path in a tree. `chain` has the inodes that exist along it, from the root on. `kind` is None if it is free."""

    tree_name: str
    view: View
    names: Path
    chain: tuple[int, ...]
    kind: int | None

    @property
    def text(self) -> str:
        """The path as administrators write it."""
        return self.tree_name + path_text(self.names).rstrip("/")

    @property
    def tree(self) -> int:
        """The home or folder."""
        return self.view.uid

    @property
    def inode(self) -> int:
        """What is at the path, or 0."""
        return 0 if self.kind is None else self.chain[-1]

    @property
    def missing(self) -> int:
        """The number of names at the end of the path that do not exist."""
        return len(self.names) + 1 - len(self.chain)

    @property
    def parent(self) -> int:
        """The directory of the path, or 0 if it has none."""
        return self.chain[len(self.names) - 1] if self.names and self.missing < 2 else 0

    def contains(self, location: str) -> bool:
        """Returns whether a location is at or below the path."""
        return f"{location}/".startswith(f"{self.text}/")


class ListedEvent(NamedTuple):
    """An unfinished event that has a file among several. `position` is None unless it can still leave a batch."""

    event: int
    rule: str
    position: int | None


class RecallQueries:
    """Changes nothing. Refusals are raised as Refuse."""

    def __init__(self, state: State, fs: FsDomain) -> None:
        self._state = state
        self._fs = fs
        self._namespace = fs.namespace
        self._profiles = fs.namespace.profiles
        self._rows = fs.namespace.gate.policies.rows

    def locate(self, where: str) -> RecallLocation:
        """Resolves a path."""
        tree_name, view, names = self._fs.browser.locate(where)
        check_path(names)
        chain = [view.home]
        kind = DIRECTORY
        for depth, name in enumerate(names):
            if kind != DIRECTORY:
                raise not_a_directory(names[depth - 1])
            if (found := self._namespace.lookup(chain[-1], name)) is None:
                return RecallLocation(tree_name, view, names, tuple(chain), None)
            chain.append(found[0])
            kind = found[1]
        return RecallLocation(tree_name, view, names, tuple(chain), kind)

    def locate_with_removed(self, trash: TrashStore, where: str) -> RecallLocation:
        """Like `locate`, but also accepts a path in a removed home or folder, where no inode exists."""
        root, tree, names, view = trash.locate(where)
        return self.locate(where) if view else RecallLocation(root, View(tree, 0), names, (0,), None)

    def check_not_mounted(self, at: RecallLocation) -> None:
        """Refuses a path of a home at which its user sees a shared folder."""
        if at.tree > 0 and at.view.home and (shared := self._namespace.view(at.tree_name[1:]).label(at.names)):
            raise Refuse(Code.INVALID, f"{at.tree_name[1:]} sees a shared folder at that path; give {clipped(shared)}")

    def target(self, source: str, to: str, tree: int, *, is_directory: bool) -> RecallLocation:
        """Returns the destination of a move, unless that would replace, hide or expose anything."""
        at = self.locate(to)
        if at.tree != tree:
            raise Refuse(Code.CONFLICT, CHANGED)
        if self._profiles.is_private(source):
            raise Refuse(Code.INVALID, "a sent or requested file is private; remove it, and have it sent again")
        self._profiles.check_not_private(at.text)
        self.check_not_mounted(at)
        if at.inode and not (is_directory and at.kind == DIRECTORY):
            raise Refuse(Code.EXISTS, f"{clipped(at.text)} exists; choose another name, or remove that first")
        if at.tree < 0 and not is_directory:
            check_not_granted(self._namespace, at.tree_name[2:], at.names)
        if at.missing and self._is_written(at.chain[-1], at.names[-at.missing], 0):
            raise Refuse(
                Code.CONFLICT,
                f"an upload to {clipped(at.text)} is unfinished; choose another name, or see raftmft file unfinished",
            )
        self._namespace.directories.check(tree, at.missing - (not is_directory))
        return at

    def kept(self, at: RecallLocation, version: int) -> tuple[Manifest, str]:
        """Returns the content and the digest of a previous version or trash entry of a path."""
        for digest, *content in self._rows(
            "SELECT digest, size, depth, ids FROM kept WHERE version = ? AND +tree = ? AND (+path = ? OR "
            "+file = nullif(?, 0))",
            version,
            at.tree,
            path_text(at.names),
            at.inode,
        ):
            return Manifest(*content), digest
        raise Refuse(Code.NOT_FOUND, f"no such version of {clipped(at.text)} is kept; see raftmft file versions")

    def is_needed(self, at: RecallLocation) -> bool:
        """Returns whether a directory has entries or unfinished uploads, or belongs to a grant or a sending."""
        return bool(
            not at.names
            or self._profiles.is_private(at.text)
            or self._rows("SELECT 1 FROM dentries WHERE parent = ? LIMIT 1", at.inode)
            or (at.tree < 0 and at.names in self._profiles.division(at.tree_name[2:]).mount_points)
            or self._is_written(at.chain[-2], at.names[-1], at.inode)
        )

    def readers(self, file: int, version: int) -> list[int]:
        """Returns the live sessions that have a file open for reading or, if `file` is 0, a former version."""
        return [
            session
            for (session,) in self._rows(
                f"SELECT DISTINCT session FROM opens o WHERE {'inode' if file else 'version'} = ? AND EXISTS (SELECT 1 "
                "FROM sessions WHERE id = o.session) ORDER BY 1 LIMIT ?",
                file or version,
                AT_ONCE,
            )
        ]

    def writers(self, file: int, version: int = -1) -> list[tuple[int, int]]:
        """Returns (upload, session) for the uploads that overwrite a file, or copy from it or from a version."""
        return self._rows(
            "SELECT id, session FROM uploads WHERE file = +?1 AND file > 0 UNION SELECT id, session FROM "
            "sources CROSS JOIN uploads ON id = upload WHERE inode = ?1 AND inode > 0 OR version = ?2 ORDER BY 1 "
            "LIMIT ?3",
            file,
            version,
            AT_ONCE,
        )

    @property
    def holds_events(self) -> bool:
        """Whether a recall holds the events of its file. Below feature level 16, it drops them."""
        return self._profiles.catalog.level >= RELEASE_0_7

    def stopped_events(self, file: int, version: int) -> list[tuple[int, str]]:
        """Returns (event, rule) for the unfinished events that a recall of this inode and version stops."""
        if self.holds_events:
            return holds.of_file(self._state.db, file, version, AT_ONCE)
        return self._rows(
            f"{_OWN_EVENTS} > 0 UNION {_OWN_EVENTS} = 0 AND file != 0 UNION SELECT id, rule FROM event_results r CROSS "
            "JOIN events ON id = event WHERE max(r.file_version, 1) = ?1 ORDER BY 1 LIMIT ?2",
            version,
            AT_ONCE,
        )

    def lists(self, version: int) -> list[ListedEvent]:
        """Returns the unfinished batches and other events that have this version among their files."""
        if not self._state.cache.may_have_rows["event_files"]:
            return []
        return [
            ListedEvent(*row)
            for row in self._rows(
                "SELECT DISTINCT id, rule, (SELECT n.position FROM batch_names n "
                "WHERE n.event = f.event AND f.step = 0 AND n.position = f.position) "
                "FROM event_files f CROSS JOIN events ON id = f.event "
                "WHERE f.file_version = ? AND state != 'done' ORDER BY 1, 3 LIMIT ?",
                version,
                AT_ONCE,
            )
        ]

    def _is_written(self, parent: int, name: bytes, inode: int) -> bool:
        return is_busy(self._state, parent, name, inode) or has_partials(self._state, parent, name, inode)

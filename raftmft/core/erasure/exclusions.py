"""The lasting record of what no restore may return: erased files, and those that were taken from the wrong partner.

A row never expires, because a backup can be of any age. It names its tree by the *origin* (identity/restored_trees.py),
so it outlives the renaming, removal and restore of a user or folder.

An entry of a snapshot or a history is *excluded* if it has a recorded content at its recorded path. Otherwise it is
excluded only if the tree no longer has its version, which protects copies, and one of these applies:

- It is a recorded version under another name. A file that was erased in another tree counts too.
- It has a recorded content and mtime. A restored file keeps the mtime that its client has set, but not its version.
- It is at or below an erased path or inode. These are older versions, and the files that an erased directory once had.

Except for the recorded version itself, a row applies only to sources that are older than the row, and therefore never
to a later upload. A recall excludes only the content that it has hidden, since earlier files belonged to the partner.

The table requires feature level 16. Below it, the record consists of the recalled versions that are still in the trash.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from itertools import accumulate

from raftmft.core.command import RELEASE_0_7, Handlers
from raftmft.core.erasure.commands import ExclusionRow, ExclusionsAdopt
from raftmft.core.erasure.tables import CONTENT_KEY, EXCLUDE, RECALLED_ROWS, WHOLE_PATH, origin_sql
from raftmft.core.manifest import Manifest
from raftmft.core.names import bytes_of
from raftmft.core.retention.commands import Provenance
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.core.values import NoValue

EXCLUDED = "an administrator has erased it, or removed it from this place"
_IS_PRESENT = f"""
    SELECT 1 FROM inodes WHERE version = :version AND version > 0 AND nlink > 0 AND {origin_sql("uid")} = :origin
    UNION ALL SELECT 1 FROM kept LEFT JOIN recalled USING (version)
    WHERE version = :version AND actor IS NULL AND {origin_sql("kept.tree")} = :origin"""
_AT_PATH = "origin = :origin AND path = :path AND content = :content AND (version = :version OR time_ms > :time_ms)"
_SAME_VERSION = "version = :version AND version != 0 AND :content IN (content, '') AND (origin = :origin OR {})"
_IN_ANY_TREE = "is_erased AND inode != 0"
_SAME_MTIME = "origin = :origin AND content = :content AND mtime = :mtime AND time_ms > :time_ms"


class Exclusion(IntEnum):
    """Why an entry is excluded. Only NONE is false."""

    NONE = 0
    RECALLED = 1
    ERASED = 2


def content_key(digest: str, content: Manifest | None) -> str:
    """Returns the value of CONTENT_KEY for a file, or "" if its content is unknown."""
    if digest or content is None:
        return digest
    return f"{content.size}{(content.ids[:8] + content.ids[-8:]).hex().upper()}"


class Exclusions:
    """Writes and reads the record. Paths are relative to their tree, in the form of `path_text` and `kept.path`.

    The `add_` methods do a constant amount of work, and nothing below feature level 16. Call them before the deletion.
    """

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings
        self.handlers: Handlers = {ExclusionsAdopt: self._adopt}

    # --- apply ---------------------------------------------------------------------------------------------------
    def add_inode(self, inode: int, path: str, *, is_erased: bool) -> None:
        """Excludes the file, link or directory that is at `path`."""
        self._add(
            f"SELECT {origin_sql('uid')}, ?, {CONTENT_KEY}, iif(version, version, id), id, mtime, ?, ? FROM inodes "
            "WHERE id = ?",
            path,
            self._state.now_ms,
            is_erased,
            inode,
        )

    def add_kept(self, version: int, *, is_erased: bool) -> None:
        """Excludes a previous version or an entry of the trash."""
        self._add(
            f"SELECT {origin_sql('kept.tree')}, path, {CONTENT_KEY}, version, 0, mtime, ?, ? FROM kept "
            "WHERE version = ?",
            self._state.now_ms,
            is_erased,
            version,
        )

    def add_erased_path(self, tree: int, path: str) -> None:
        """Excludes all that has been at or below a path until now, even if only backups still have it.

        The path is also recorded as INODE/NAME, since its directory may have had another name.
        """
        directory, _, name = path.rpartition("/")
        parent = self._inode_at(tree, directory) if name else 0
        for key in (path or "/", f"{parent}/{name}") if parent else (path or "/",):
            self._add(f"VALUES (?, ?, '', {WHOLE_PATH}, 0, 0, ?, 1)", self.origin_of(tree), key, self._state.now_ms)

    def _adopt(self, command: ExclusionsAdopt) -> NoValue:
        for row in command.rows:
            self._add("VALUES (?,?,?,?,?,?,?,?)", *row)
        return {}

    def _add(self, select: str, *values: object) -> None:
        if self._settings.level >= RELEASE_0_7:
            self._state.db.execute(EXCLUDE.format(select), values)

    def _inode_at(self, tree: int, path: str) -> int:
        db = self._state.db
        (inode,) = db.execute("SELECT home FROM users WHERE uid = ?", (tree,)).fetchone() or (min(tree, 0),)
        for name in bytes_of(path).split(b"/")[1:]:
            found = db.execute("SELECT inode FROM dentries WHERE parent = ? AND name = ?", (inode, name)).fetchone()
            if found is None:
                return 0
            (inode,) = found
        return int(inode)

    # --- queries -------------------------------------------------------------------------------------------------
    @property
    def table(self) -> str:
        """SQL for the rows of the record at this feature level."""
        return "exclusions" if self._settings.level >= RELEASE_0_7 else f"({RECALLED_ROWS})"

    def origin_of(self, tree: int) -> int:
        """Returns the origin of a home or folder."""
        return int(self._state.db.execute(f"SELECT {origin_sql('?1')}", (tree,)).fetchone()[0])

    def rows(self) -> Iterator[ExclusionRow]:
        """Yields the whole record."""
        return self._state.db.execute(f"SELECT * FROM {self.table}")

    def scope(self) -> tuple[set[int], Iterator[int]]:
        """Returns the origins that have rows, and the versions that are also excluded in other trees."""
        db = self._state.db
        origins = {origin for (origin,) in db.execute(f"SELECT DISTINCT origin FROM {self.table}")}
        versions = db.execute(f"SELECT version FROM {self.table} WHERE {_IN_ANY_TREE}")
        return origins, (version for (version,) in versions)

    def last_erasure_ms(self) -> int:
        """Returns the state's time at the latest erasure, or 0 if there was none."""
        return int(self._state.db.execute(f"SELECT max(time_ms) FROM {self.table} WHERE is_erased").fetchone()[0] or 0)

    def has_file(self, tree: int, path: str, mtime: int, digest: str) -> bool:
        """Returns whether a file with this path, mtime and digest is recorded. An empty digest matches any."""
        query = "SELECT 1 FROM exclusions WHERE origin = {} AND path = ?2 AND +mtime = ?3 AND ?4 IN (content, '')"
        return self._settings.level >= RELEASE_0_7 and bool(
            self._state.db.execute(query.format(origin_sql("?1")), (tree, path, mtime, digest)).fetchone()
        )

    def find(self, entry: Provenance) -> Exclusion:
        """Returns whether an entry is excluded, and why."""
        values = {name: getattr(entry, name) for name in ("origin", "path", "version", "content", "mtime", "time_ms")}
        if self._settings.level < RELEASE_0_7:
            return self._strongest(_SAME_VERSION.format("false"), values)
        at_path = self._strongest(_AT_PATH, values) if entry.content else Exclusion.NONE
        related = max(self._related(entry, values))
        if related > at_path and not self._state.db.execute(_IS_PRESENT, values).fetchone():
            return related
        return at_path

    def _related(self, entry: Provenance, values: dict[str, object]) -> Iterator[Exclusion]:
        yield self._strongest(_SAME_VERSION.format(_IN_ANY_TREE), values)
        if entry.size:
            yield self._strongest(_SAME_MTIME, values)
        names = entry.path.split("/")[1:]
        paths = ["/", *accumulate(f"/{name}" for name in names)]
        paths += [f"{parent}/{name}" for parent, name in zip(entry.inodes, names, strict=False)]
        for condition, keys in (
            (f"content = '' AND version = {WHOLE_PATH} AND path", paths),
            ("is_erased AND inode", entry.inodes),
        ):
            listed = {f"key{number}": key for number, key in enumerate(keys)}
            marks = ", ".join(f":{name}" for name in listed)
            yield self._strongest(
                f"origin = :origin AND +time_ms > :time_ms AND {condition} IN ({marks})", values | listed
            )

    def _strongest(self, condition: str, values: dict[str, object]) -> Exclusion:
        query = f"SELECT coalesce(max(1 + is_erased), 0) FROM {self.table} WHERE {condition}"
        return Exclusion(self._state.db.execute(query, values).fetchone()[0])

"""Lists versions and trash, restores files from them, and moves expired files to an archive."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from raftmft.core.audit.kinds import RESTORED
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_5, Path
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Version, VersionSource
from raftmft.core.fs.browser import FileBrowser, names_in
from raftmft.core.fs.namespace import DIRECTORY, DIRECTORY_MODE, FILE, Namespace, not_a_directory
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.views import View
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_NAME_BYTES, check_path, path_text
from raftmft.core.ordering import order_by
from raftmft.core.outcome import Code, Rejection
from raftmft.core.retention.commands import FileRestore
from raftmft.core.retention.enforcement.policies import TreePolicy
from raftmft.core.retention.enforcement.removed_trees import restore_advice
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_ARCHIVED_NAMES = 16
FIRST_DIRECTORY = 1 << 52
"""One log entry can create many directories here, so their IDs come from a counter that starts above any Raft index."""
ORDERS = {"path": "path COLLATE NOCASE", "version": "version", "since": "time_ms", "size": "size"}
_SHOWN = ("version", "path", "file", "at", "time_ms", "size", "digest")
_CAUSE = """SELECT CASE WHEN left_with_tree THEN 'removed'
    WHEN EXISTS (SELECT 1 FROM inodes i WHERE id = k.inode AND nlink AND (uid = k.tree OR i.ids = k.ids))
        OR k.inode AND EXISTS (SELECT 1 FROM kept WHERE inode = k.inode AND at > k.at AND +tree = k.tree)
    THEN 'superseded' END FROM kept k WHERE version = ?"""
"""Content is superseded if its file lived on in the tree, or still has that content in another one."""


def recall_of(namespace: Namespace, version: int) -> tuple[str, str] | None:
    """Returns the administrator who has hidden kept content from users (core/recalls) and the reason, or None."""
    if namespace.profiles.catalog.level < RELEASE_0_5:
        return None
    rows = namespace.gate.policies.rows("SELECT actor, reason FROM recalled WHERE version = ?", version)
    return rows[0] if rows else None


class TrashLocation(NamedTuple):
    """A path in a tree. `root` is like /acme or, for a removed tree, its address; then there is no `view`."""

    root: str
    tree: int
    names: Path
    view: View | None


class TrashStore:
    """Lists, restores and archives files. It never follows symbolic links, with which a user could redirect a file."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        browser: FileBrowser,
        partials: Partials,
        uploads: Uploads,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._locate = browser.locate
        self._partials = partials
        self._uploads = uploads
        self._audit = audit
        self._policies = namespace.gate.policies
        self._rows = self._policies.rows
        self._admission = Admission(state, namespace)
        self.on_replace: Callable[[int], object] = lambda file: None
        """Is called before an administrator's restore replaces a file."""

    def locate(self, where: str) -> TrashLocation:
        """Like `FileBrowser.locate`, but also finds the trash of a removed home or folder. Raises Refuse.

        That has an address like /acme:removed:17. While nobody has the name, /acme means the one that was removed last.
        `file erase` can address a removed tree with this; `RemovedTrees.named` returns all that had a name.
        """
        try:
            root, view, names = self._locate(where)
        except Refuse:
            name, _, text = where.removeprefix("/").partition("/")
            if not (removed := self._namespace.removed_trees.named(f"/{name}")):
                raise
            return TrashLocation(removed[0].path, removed[0].tree, names_in(text), None)
        return TrashLocation(root, view.uid, names, view)

    def destination(self, where: str, to: str) -> str:
        """Returns the `to` of a FileRestore. In a whole home or folder, the file keeps its path. Raises Refuse.

        A removed tree needs `to`, because a later holder of its name may be someone else.
        """
        source = self.locate(where)
        if not to and source.view is None:
            raise Refuse(Code.INVALID, f"its home or folder was removed, so give --to. {restore_advice(source.root)}")
        root, _, names = self._locate(to or where)
        return root + path_text(source.names) if to and not names else to

    def kept(
        self, where: str, *, trash: bool, after: int, limit: int, contains: str = "", sort: str = "", offset: int = 0
    ) -> list[dict[str, Any]] | Rejection:
        """Lists the kept content of one file or, with `trash`, the trash at and below a path, ordered by version.

        `contains` selects items by their path, and `sort` is a key of ORDERS. In each item, "replaced" is True if
        something currently exists at its path, and "cause" is "deleted", "removed" (with its tree), "superseded" or
        "temporary" (deleted under a temporary name).
        """
        try:
            location = self.locate(where)
        except Refuse as refusal:
            return refusal.rejection
        below = path_text(location.names).rstrip("/") + "/"
        which, values = (
            ("tree = ? AND +file = 0 AND instr(path || '/', ?) = 1", (location.tree, below))
            if trash
            else self._of_file(location)
        )
        rows = [
            dict(zip(_SHOWN, row, strict=True))
            for row in self._rows(
                f"SELECT {', '.join(_SHOWN)} FROM kept WHERE {which} AND version > ? AND instr(lower(path), lower(?)) "
                f"{order_by(sort, ORDERS, 'version')} LIMIT ? OFFSET ?",
                *values,
                after,
                contains,
                limit,
                offset,
            )
        ]
        for row in rows:
            row["removed_by"], row["reason"] = recall_of(self._namespace, row["version"]) or (None, "")
            names = names_in(row["path"])
            row["replaced"] = bool(self.inode_at(location.view, names))
            row["cause"] = self._cause(row["version"], names[-1])
            row["purge_ms"], row["kept_because"] = self._namespace.gate.minimum_periods.earliest_purge(row["version"])
            row["path"] = location.root + row["path"]
        return rows

    def content_of(self, version: int) -> Manifest | None:
        """Returns the content of a version or trash entry, or None if there is none with this number."""
        rows = self._rows("SELECT size, depth, ids FROM kept WHERE version = ?", version)
        return Manifest(*rows[0]) if rows else None

    def inode_at(self, view: View | None, names: Path) -> int:
        """Returns the inode at a path of a tree, or 0 if there is none."""
        if view is None:
            return 0
        inode = view.home
        for name in names:
            inode, _ = self._namespace.lookup(inode, name) or (0, None)
        return inode

    # --- apply ---------------------------------------------------------------------------------------------------
    def restore(self, command: FileRestore) -> dict[str, Any]:
        """Creates a new file with the content and attributes of a kept version. That version remains kept."""
        namespace = self._namespace
        location = self.locate(command.path)
        source = location.root + path_text(location.names)
        which, values = self._of_file(location)
        rows = self._rows(
            f"SELECT version, maker, mode, mtime, size, depth, ids, digest FROM kept WHERE {which} AND "
            "? IN (0, version) ORDER BY at DESC, version DESC LIMIT 1",
            *values,
            command.version,
        )
        if not rows:
            raise Refuse(
                Code.NOT_FOUND,
                f"no {'such ' * bool(command.version)}version of {clipped(source)} is kept; "
                "see raftmft file versions and raftmft file trash",
            )
        version, maker, mode, mtime, size, depth, ids, digest = rows[0]
        namespace.gate.on_copy(version, self._state.index)
        tree, view, names = self._locate(command.to or command.path)
        namespace.profiles.check_not_private(tree + path_text(names))
        target = tree + path_text(names)
        parent = self._make_parent(view, names, maker)
        there = namespace.lookup(parent, names[-1]) if names else (parent, DIRECTORY)
        if there is not None:
            if there[1] == DIRECTORY:
                raise Refuse(Code.IS_A_DIRECTORY, f"{clipped(target)} is a directory; give --to with a file's name")
            if not command.overwrite:
                raise Refuse(Code.EXISTS, f"{clipped(target)} exists; give --overwrite, or another path by --to")
            self.on_replace(there[0])
            namespace.unlink(parent, names[-1], there[0])
        file = self._admission.store(
            Version(
                VersionSource(origins.KEPT_VERSION),
                view.uid,
                names[-1],
                Manifest(size, depth, ids),
                digest,
                maker,
                mode,
                mtime=mtime,
            )
        )
        self.put_name(parent, names[-1], file)
        # Restart the trash period, because a repair in progress knows the content only by its old version.
        self._rows("UPDATE kept SET gone_ms = max(gone_ms, ?) WHERE version = ?", self._policies.clock_ms(), version)
        if self._policies.is_level_13:
            self._rows(
                "UPDATE protected_trash SET deleted_ms = ? WHERE version = ?", self._policies.clock_ms(), version
            )
        self._audit.record(
            "retention",
            user=clipped(command.actor) or None,
            path=source,
            target=target,
            size=size,
            digest=digest,
            outcome=f"{RESTORED} version {version}",
        )
        return {"path": target, "version": version}

    def archive(self, policy: TreePolicy, file: int) -> None:
        """Moves a file with all its names to the same paths in the archive. It never replaces a file there: if a name
        is taken, the version number is appended. Raises Refuse.
        """
        namespace = self._namespace
        ((version, maker, size, digest, count),) = self._rows(
            "SELECT version, gid, size, digest, nlink FROM inodes WHERE id = ?", file
        )
        if count > MAX_ARCHIVED_NAMES:
            raise Refuse(Code.LIMIT, f"it has more than {MAX_ARCHIVED_NAMES} names; remove some")
        tree, view, _ = self._locate(policy.archive)
        self._admission.relocate(origins.ARCHIVE, policy.tree, view.uid, size)
        places = self._rows("SELECT parent, name FROM dentries WHERE inode = ? ORDER BY parent, name", file)
        for parent, name in places:
            namespace.drop_name(parent, name)
            namespace.changed(parent)
        self._rows("UPDATE inodes SET uid = ?, ctime = ? WHERE id = ?", view.uid, self._state.now_s, file)
        self._admission.delivered(file)
        for parent, name in places:
            path = (*namespace.gate.path_of(parent), name)
            suffix = b".%d" % version
            directory = self._make_parent(view, path, maker)
            free = [
                one
                for one in (name, name[: MAX_NAME_BYTES - len(suffix)] + suffix)
                if namespace.lookup(directory, one) is None
            ]
            if not free:
                raise Refuse(Code.EXISTS, "its name is taken in the archive")
            self.put_name(directory, free[0], file)
            self._audit.record(
                "retention",
                path=policy.path + path_text(path),
                size=size,
                digest=digest,
                target=tree + path_text((*path[:-1], free[0])),
                outcome="archived",
            )

    def _cause(self, version: int, name: bytes) -> str:
        if self._policies.is_level_16 and (cause := self._rows(_CAUSE, version)[0][0]):
            return str(cause)
        return "temporary" if self._namespace.fresh.is_temporary(name) else "deleted"

    def _of_file(self, location: TrashLocation) -> tuple[str, tuple[Any, ...]]:
        # For a plain UNION, SQLite may read the tree's whole trash in order to get sorted versions.
        return (
            "version IN (SELECT version FROM kept WHERE tree = ? AND path = ? UNION ALL SELECT version FROM kept "
            "WHERE file = +? AND file > 0)",
            (location.tree, path_text(location.names), self.inode_at(location.view, location.names)),
        )

    def _make_parent(self, view: View, path: Path, maker: int) -> int:
        """Returns the parent directory of a path, after creating it if necessary."""
        check_path(path)
        return self.make_directories(view, path[:-1], maker)

    def make_directories(self, view: View, path: Path, maker: int) -> int:
        """Returns the directory at a path of a tree, after creating it and those above it if necessary."""
        check_path(path)
        parent = view.home
        for name in path:
            inode, kind = self._namespace.lookup(parent, name) or (0, DIRECTORY)
            if kind != DIRECTORY:
                raise not_a_directory(name)
            if not inode:
                self._rows("UPDATE retention SET directories = directories + 1")
                inode = FIRST_DIRECTORY + self._rows("SELECT directories FROM retention")[0][0]
                self._namespace.add_inode(DIRECTORY, DIRECTORY_MODE, view.uid, maker, inode=inode)
                self.put_name(parent, name, inode, DIRECTORY)
            parent = inode
        return parent

    def put_name(self, parent: int, name: bytes, inode: int, kind: int = FILE) -> None:
        """Gives an inode a free name. Raises Refuse if an upload or a pending file is bound to that name."""
        self._uploads.check_settled(parent, name)
        if self._rows("SELECT 1 FROM uploads WHERE file = 0 AND parent = ? AND name = ? LIMIT 1", parent, name):
            raise Refuse(Code.CONFLICT, "an upload to that name is under way; wait for its end")
        self._partials.drop_all(parent=parent, name=name)
        self._namespace.add_name(parent, name, inode, kind)
        self._namespace.changed(parent)

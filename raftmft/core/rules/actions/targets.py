"""Prepares the target of a file action: creates its directories, and resolves name conflicts."""

from __future__ import annotations

from raftmft.core.audit.log import AuditWriter
from raftmft.core.fs.granted_directories import check_not_granted
from raftmft.core.fs.namespace import DIRECTORY, DIRECTORY_MODE, Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.fields import FOLDER, USER
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.identity.access.views import View
from raftmft.core.names import MAX_NAME_BYTES, bytes_of, check_path, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.minimum_periods import MinimumPeriod
from raftmft.core.state import Refuse, State
from raftmft.core.trees import name_and_root, root_of
from raftmft.text.display import clipped

WAIT, FAIL, OVERWRITE, NUMBER = EXISTS = ("wait", "fail", "overwrite", "number")
"""The ways to handle an existing target: retry later, fail the event, replace the file, or add a number to the name."""


class Targets:
    """Resolves and prepares targets. Paths are written as by administrators: "/:FOLDER/path" or "/USER/path"."""

    def __init__(
        self, state: State, namespace: Namespace, partials: Partials, uploads: Uploads, audit: AuditWriter
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._partials = partials
        self._uploads = uploads
        self._audit = audit

    def reach(self, rule: str, target: str) -> tuple[int, bytes] | None:
        """Returns (directory, name) for a target path.

        If a directory is missing, it creates that one directory and returns None, and the action must be proposed
        again. Symbolic links are not followed, because users control them. Raises Refuse.
        """
        called, _, rest = target.removeprefix("/").partition("/")
        kind, called = (FOLDER, called[1:]) if called.startswith(":") else (USER, called)
        self._namespace.profiles.catalog.require(kind, called)
        try:
            check_path(path := tuple(bytes_of(name) for name in rest.split("/")))
        except ValueError, Refuse:
            raise Refuse(Code.INVALID, f"no file can be called {clipped(target)}") from None
        if kind == USER and path[:1] == STORAGE:
            self._namespace.profiles.check_not_private(f"/{called}{path_text(STORAGE)}")
        parent = root_of(self._state, called, is_folder=kind == FOLDER)
        for name in path[:-1]:
            inode, found = self._namespace.lookup(parent, name) or (0, None)
            if found is None:
                self._namespace.directories.check(self._namespace.tree_of(parent))
                made = self._namespace.add_inode(DIRECTORY, DIRECTORY_MODE, self._namespace.tree_of(parent), 0)
                self.add_name(parent, name, made, DIRECTORY)
                self._audit.record("mkdir", user=f"rule:{rule}", path=self.text(parent, name))
                return None
            if found != DIRECTORY:
                raise Refuse(Code.NOT_A_DIRECTORY, f"{self.text(parent, name)} is not a directory")
            parent = inode
        if kind == FOLDER and self._namespace.lookup(parent, path[-1]) is None:
            check_not_granted(self._namespace, called, path, Code.INVALID)
        return parent, path[-1]

    def choose(self, parent: int, name: bytes, exists: str) -> bytes:
        """Returns the name for the file. If it is taken and `exists` is NUMBER, that is a name like "orders-2.csv"."""
        if exists != NUMBER or self._is_free(parent, name):
            return name
        # Doubling and then bisecting finds the end of a run of n numbers in about 2 log n lookups.
        taken = 0
        free = 1
        while not self._is_free(parent, _numbered(name, free)):
            taken = free
            free = 2 * free
        while free - taken > 1:
            middle = (taken + free) // 2
            taken, free = (taken, middle) if self._is_free(parent, _numbered(name, middle)) else (middle, free)
        return _numbered(name, free)

    def clear(self, parent: int, name: bytes, exists: str, minimum: MinimumPeriod) -> None:
        """Removes an existing file at the name if `exists` is OVERWRITE. If the name remains taken, it raises
        Refuse(INVALID) for FAIL, and otherwise Refuse(EXISTS). The removed file stays restorable for `minimum`.
        """
        if (found := self._namespace.lookup(parent, name)) is None:
            return
        if found[1] == DIRECTORY or exists != OVERWRITE:
            hint = (
                "remove it, or set exists=overwrite or exists=number"
                if self._namespace.fresh.is_on
                else "overwrite=yes replaces a file"
            )
            raise Refuse(Code.INVALID if exists == FAIL else Code.EXISTS, f"{self.text(parent, name)} exists; {hint}")
        self._namespace.unlink(parent, name, found[0], minimum=minimum)

    def add_name(self, parent: int, name: bytes, inode: int, kind: int) -> None:
        """Gives an inode a free name. Raises Refuse if an upload or a pending file has reserved it."""
        self._uploads.check_not_pending(parent, name)
        self._partials.drop_all(parent=parent, name=name)
        self._namespace.add_name(parent, name, inode, kind)
        self._namespace.changed(parent)

    def text(self, parent: int, name: bytes) -> str:
        """Returns the path of a directory entry, beginning with its tree."""
        kind, called, view = self._tree(parent)
        return f"/{':' * (kind == FOLDER)}{called}{self._namespace.place(view, parent, name).text}"

    def _tree(self, inode: int) -> tuple[str, str, View]:
        tree = self._namespace.tree_of(inode)
        called, root = name_and_root(self._state, tree)
        return USER if tree > 0 else FOLDER, called, View(tree, root)

    def _is_free(self, parent: int, name: bytes) -> bool:
        """Returns whether a name is unused. A name that a client is uploading to counts as taken, because that upload
        would replace the delivered file.
        """
        return (
            self._state.db.execute(
                "SELECT 1 FROM dentries WHERE parent = ?1 AND name = ?2 "
                "UNION ALL SELECT 1 FROM held WHERE parent = ?1 AND name = ?2 "
                "UNION ALL SELECT 1 FROM uploads WHERE file = 0 AND parent = ?1 AND name = ?2",
                (parent, name),
            ).fetchone()
            is None
        )


def _numbered(name: bytes, number: int) -> bytes:
    """Inserts a number before the name's last extension. If the name would be too long, its stem is shortened."""
    dot = name.rfind(b".", max(1, len(name) - 32))
    stem, extension = (name, b"") if dot < 0 else (name[:dot], name[dot:])
    suffix = b"-%d%s" % (number, extension)
    if len(stem) + len(suffix) > MAX_NAME_BYTES:
        stem = stem[: MAX_NAME_BYTES - len(suffix)].decode("utf-8", "ignore").encode()
    return stem + suffix

"""Removes imported entries that their source no longer has (`file import --sync`). Requires feature level 14.

The command only names candidates. An entry is removed if it is still exactly what its record describes, and its record
goes with it, so that it is imported again if it returns to the source. Like an import, a removal follows no symbolic
link, triggers no rules and keeps the mtime of the directory. Files go to the trash, even in a tree without a policy.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.audit.kinds import IMPORT
from raftmft.core.command import Handlers, Path
from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace
from raftmft.core.imports.commands import ImportRemove
from raftmft.core.imports.handlers import WORDS, Imports
from raftmft.core.imports.stamps import CLUSTER, Stamp
from raftmft.core.names import MAX_PATH_BYTES, path_text, text_of
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.minimum_periods import MinimumPeriod, Reason
from raftmft.core.retention.prediction import predict_protection
from raftmft.core.retention.restore.handlers import has_partials, is_busy
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

# The results. KEPT means that the entry now belongs to the cluster, and LEFT_OUT that a later run may remove it.
REMOVED = "removed"
ABSENT = "absent"
KEPT = "kept"
LEFT_OUT = "left_out"

NOT_EMPTY = "it contains entries that stay"
RESTORABLE_DAYS = 7
MAX_ENTRIES = 100
"""The limit for the entries of one command."""
MAX_NAMES = MAX_PATH_BYTES // 2
"""The limit for the names in all paths of one command. It admits the deepest path."""


class RemovalDecision(NamedTuple):
    """The result for one entry. The other fields are set only for REMOVED."""

    result: str
    reason: str = ""
    parent: int = 0
    inode: int = 0
    kind: int | None = None


class ImportRemovals:
    """Applies ImportRemove."""

    def __init__(self, context: Context, namespace: Namespace, imports: Imports) -> None:
        self._state = context.state
        self._audit = context.audit
        self._namespace = namespace
        self._imports = imports
        self.handlers: Handlers = {ImportRemove: self._remove_all}

    def decide(self, tree: int, path: Path, stamp: str) -> RemovalDecision:
        """Returns what would happen to an entry, assuming that a directory is empty by then. It changes nothing.

        Raises Refuse if the tree does not exist.
        """
        namespace = self._namespace
        records = self._imports.records
        tree_name, inode = self._imports.tree(tree)
        if not path or (record := records.get(tree, path)) is None:
            return RemovalDecision(ABSENT)
        for name in path:
            parent = inode
            inode, kind = namespace.lookup(inode, name) or (0, None)
            if not inode:
                is_moved = namespace.where(record.inode, parent, name) is not None
                return RemovalDecision(KEPT, "it was moved in the cluster") if is_moved else RemovalDecision(ABSENT)
        if record.stamp != stamp:
            return RemovalDecision(KEPT, "another import has just updated it")
        if inode != record.inode or Stamp.parse(stamp).source == CLUSTER or not records.is_untouched(record):
            return RemovalDecision(KEPT, "it was changed in the cluster")
        if kind == DIRECTORY and tree < 0 and path in namespace.profiles.division(tree_name[2:]).mount_points:
            return RemovalDecision(KEPT, "a grant mounts it")
        if self._is_written(parent, path[-1], inode):
            return RemovalDecision(LEFT_OUT, "an upload to it is unfinished; see raftmft file unfinished")
        try:
            predict_protection(namespace.gate, tree, inode, is_directory=kind == DIRECTORY)
        except Refuse as refusal:
            return RemovalDecision(LEFT_OUT, refusal.rejection.text)
        return RemovalDecision(REMOVED, "", parent, inode, kind)

    def _is_written(self, parent: int, name: bytes, inode: int) -> bool:
        return is_busy(self._state, parent, name, inode) or has_partials(self._state, parent, name, inode)

    def _remove_all(self, command: ImportRemove) -> dict[str, Any]:
        if len(command.entries) > MAX_ENTRIES or sum(len(path) for path, _ in command.entries) > MAX_NAMES:
            raise Refuse(Code.LIMIT, f"one command removes at most {MAX_ENTRIES} entries with {MAX_NAMES} names")
        return {"results": [self._remove(command, path, stamp) for path, stamp in command.entries]}

    def _remove(self, command: ImportRemove, path: Path, stamp: str) -> list[str]:
        db = self._state.db
        namespace = self._namespace
        result, reason, parent, inode, kind = self.decide(command.tree, path, stamp)
        if kind is None:
            return [result, reason]
        size, digest, target = db.execute("SELECT size, digest, target FROM inodes WHERE id = ?", (inode,)).fetchone()
        if kind != DIRECTORY:
            minimum = MinimumPeriod(RESTORABLE_DAYS * 86_400_000, Reason.IMPORT_REMOVED)
            namespace.unlink(parent, path[-1], inode, minimum=minimum)
        elif db.execute("SELECT 1 FROM dentries WHERE parent = ? LIMIT 1", (inode,)).fetchone():
            return [KEPT, NOT_EMPTY]
        else:
            namespace.drop_name(parent, path[-1])
            db.execute("DELETE FROM inodes WHERE id = ?", (inode,))
        self._imports.records.delete(command.tree, path)
        self._audit.record(
            IMPORT,
            user=clipped(command.actor) or None,
            target=text_of(target) or None,
            path=self._imports.tree(command.tree)[0] + path_text(path),
            size=size if kind == FILE else None,
            digest=digest,
            outcome=f"{WORDS[kind]} removed",
        )
        return [REMOVED, ""]

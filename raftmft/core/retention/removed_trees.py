"""What retention does when a home or folder is removed."""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import Protected, RetentionGate
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.state import State


class RemovedTrees:
    """Checks the removal of a tree, and disposes of its retention data."""

    def __init__(self, state: State, gate: RetentionGate) -> None:
        self._state = state
        self.policies = gate.policies
        self._rows = gate.policies.rows

    def restorable_count(self, tree: int, limit: int = -1) -> int:
        """Counts the files and versions that must stay restorable after a policy change or download, up to `limit`.

        All of a default trash counts, because no policy has to be removed before its tree is.
        """
        if (policy := self.policies.get(tree)) and (policy.default_trash_s or policy.former_trash_s):
            return policy.kept_files if limit < 0 else min(limit, policy.kept_files)
        return sum(
            count
            for (count,) in self._rows(
                "SELECT count(*) FROM (SELECT 1 FROM kept WHERE tree = ? AND file = 0 AND gone_ms > "
                "(SELECT clock_ms FROM retention) LIMIT ?)",
                tree,
                limit,
            )
        )

    def removing_tree(self, root: int) -> None:
        """Deletes the retention data of a home or folder that is about to be removed. Raises like `check_removal`."""
        self.check_removal(root)
        if (policy := self.policies.over(root)) is not None:
            for table in ("kept", "ages"):
                self._rows(f"DELETE FROM {table} WHERE tree = ?", policy.tree)
            self.policies.remove(policy.tree)

    def discard_kept(self, tree: int, most: int) -> bool:
        """Deletes up to `most` kept rows of a tree that is being removed. Returns True if there were fewer."""
        rows = self._rows("SELECT version, size FROM kept WHERE tree = ? ORDER BY version LIMIT ?", tree, most)
        self._state.db.executemany("DELETE FROM kept WHERE version = ?", [row[:1] for row in rows])
        self.policies.count_kept(tree, -len(rows), -sum(size for _, size in rows))
        return len(rows) < most

    def check_removal(self, root: int) -> None:
        """Raises Protected if a policy or hold forbids the removal of a home or folder."""
        for (path,) in self._rows(
            "SELECT p.path FROM policies p JOIN folders f ON p.archive = '/:' || f.name "
            "WHERE f.id = ? ORDER BY p.path LIMIT 1",
            root,
        ):
            raise Protected(Code.CONFLICT, f"it is the archive of {path}; first change that by raftmft retention set")
        if (policy := self.policies.over(root)) is None:
            return
        if policy.holds:
            raise Protected(Code.CONFLICT, f"{policy.path} has a legal hold; see raftmft hold list", policy.path)
        if policy.terms != OFF:
            raise Protected(
                Code.CONFLICT,
                f"{policy.path} has a retention policy; first run raftmft retention remove {policy.path}",
                policy.path,
            )

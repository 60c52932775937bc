"""What retention does when a home or folder is removed.

From feature level 16, its files go to its trash (fs/tree_removal.py), and that trash outlives it. The tree's policy
stays with the periods that it had, under an *address* like /acme:removed:17, until expiry.py has purged the last entry.
No name has a colon, and no tree's ID is reused, so a later user or folder of the same name has no part in it.
"""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import Protected, RetentionGate
from raftmft.core.retention.enforcement.policies import OFF, REMOVED_MARK, TreePolicy
from raftmft.core.state import State

IS_REMOVED = f"instr(path, '{REMOVED_MARK}')"
"""An SQL condition on `policies`."""


def address_of(policy: TreePolicy) -> str:
    """Returns the path that the trash of an existing home or folder will have after its removal."""
    return f"{policy.path}{REMOVED_MARK}{abs(policy.tree)}"


def former_path(root: str) -> str:
    """Returns /acme for /acme:removed:17, and for /acme."""
    return root.rpartition(REMOVED_MARK)[0] or root


def restore_advice(address: str) -> str:
    """Returns a sentence with the command that restores a removed tree."""
    former = former_path(address)
    kind = "folder" if former.startswith("/:") else "user"
    return (
        f"To restore the files, add the {kind} again or choose another destination, and run: "
        f"raftmft file restore {quote(address)} --all --to {quote(former)}"
    )


class RemovedTrees:
    """Checks the removal of a tree, and keeps its trash."""

    def __init__(self, state: State, gate: RetentionGate) -> None:
        self._state = state
        self._gate = gate
        self.policies = gate.policies
        self._rows = gate.policies.rows

    def named(self, path: str) -> list[TreePolicy]:
        """Returns the removed tree with this address, or those that had this path, like /acme. The newest is first."""
        if not self.policies.is_level_16:
            return []
        query = f"SELECT * FROM policies WHERE {IS_REMOVED} AND path BETWEEN ? AND ?"
        bounds = (path, path) if REMOVED_MARK in path else (f"{path}{REMOVED_MARK}0", f"{path}{REMOVED_MARK}A")
        return sorted((TreePolicy(*row) for row in self._rows(query, *bounds)), key=lambda one: -abs(one.tree))

    def restorable_count(self, tree: int, limit: int = -1) -> int:
        """Counts the files and versions that must stay restorable, but would be lost with the tree, up to `limit`.

        All of a default trash counts, because no policy has to be removed before its tree is.
        """
        if self.policies.is_level_16:
            return 0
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

    def keep(self, tree: int, files: Sequence[tuple[int, str]]) -> None:
        """Puts files of a tree that is being removed into its trash, under these paths. No file may be given twice."""
        if files and (policy := self.policies.get(tree)) is not None:
            self._gate.put_in_trash(policy, files)
            self._state.for_ids(
                "UPDATE kept SET left_with_tree = 1 WHERE at = ? AND inode IN ({ids})",
                [file for file, _ in files],
                self._state.index,
            )

    def forget(self, tree: int) -> None:
        """Leaves only the trash of a tree that is removed or, below feature level 16, nothing."""
        if (policy := self.policies.get(tree)) is None:
            return
        if self.policies.is_level_16:
            removed = policy._replace(path=address_of(policy))
            self.policies.put(removed)
            self._gate.history.policy_changed(removed)
            if removed.kept_files:
                return
        for table in ("kept", "ages"):
            self._rows(f"DELETE FROM {table} WHERE tree = ?", tree)
        self.policies.remove(tree)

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

"""Records what the names and inodes of a tree were before each change. Requires feature level 9.

Versions and trash keep content, but they do not say where a file was at a given time. The *history* of a tree is an
undo log that does. A row of `past_names` has the inode that a directory entry had before it changed, and a row of
`past_inodes` has the attributes that an inode had before it changed or lost a name. The state at a time is therefore
the first row after that time or, if there is none, the current state (retention/restore/past.py). Entries are recorded
by the inode of their directory, so renaming a directory costs the same as renaming a file.

Only trees that keep versions or trash have a history. It identifies content but does not reference it, so it also knows
of files whose content has been purged, and a restore can report them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence

from raftmft.core.retention.enforcement.policies import RESTORABLE_MS, Policies, TreePolicy
from raftmft.core.retention.tables import is_stale_history
from raftmft.core.state import State

MIN_PERIOD_MS = 14 * 86_400_000
"""The history covers the trash period, and at least this long."""
CATCH_UP_FACTOR = 2
"""The beginning of a history advances at most this many times as fast as the retention clock, so that a jump of the
state's time does not erase it.
"""
ROWS_AT_ONCE = 2000
TREES_AT_ONCE = 200
_TABLES = {"past_names": "tree, parent, name, time_ms", "past_inodes": "tree, inode, time_ms"}
_INODES = "SELECT id, kind, mode, mtime, gid, version, size, digest, target, ids FROM inodes WHERE id IN ({ids})"
_END_MS = 1 << 62
_BEGINNINGS = f"SELECT tree, coalesce(since_ms, {_END_MS}) FROM"
_STALE = f"{_BEGINNINGS} histories h WHERE {is_stale_history('h')} ORDER BY tree LIMIT ?"
_QUEUED = f"{_BEGINNINGS} stale_histories LEFT JOIN histories USING (tree) ORDER BY tree LIMIT ?"


def fingerprint_of(ids: bytes) -> bytes:
    """Returns a short value that identifies the chunk ids of a manifest. Not every file has a digest."""
    return hashlib.sha256(ids).digest()[:16]


class RetentionHistory:
    """Writes and prunes the histories. Only an entry's or inode's first change in a millisecond needs a row."""

    def __init__(self, state: State, policies: Policies) -> None:
        self._state = state
        self._policies = policies
        self._rows = policies.rows

    # --- changes of files, before they are made ------------------------------------------------------------------
    def naming(self, parent: int, name: bytes, before: int) -> None:
        """Records that a directory entry is about to change. `before` is its inode, or 0 if the name is free."""
        if tree := self._tree_of(parent):
            self._rows(
                "INSERT OR IGNORE INTO past_names VALUES (?,?,?,?,?)", tree, parent, name, self._state.now_ms, before
            )
            if before:
                self._record_inodes(tree, [before])

    def named_all(self, trees: Iterable[int], names: Mapping[tuple[int, bytes], tuple[int, int]]) -> None:
        """Like `naming`, for free names in these trees. `names` maps each directory and name to its tree and time."""
        if recorded := {tree for tree in trees if self._policies.for_files(tree).has_history}:
            self._state.db.executemany(
                "INSERT OR IGNORE INTO past_names VALUES (?,?,?,?,0)",
                [(tree, *name, time_ms) for name, (tree, time_ms) in names.items() if tree in recorded],
            )

    def changing(self, inode: int) -> None:
        """Records that the content, mode or mtime of an inode is about to change."""
        if tree := self._tree_of(inode):
            self._record_inodes(tree, [inode])

    def crossing(self, inodes: Sequence[int], source: int, target: int) -> None:
        """Records that a directory with all these inodes is about to move from the tree `source` to `target`.

        To each tree, this is the removal or the creation of every entry, because the other tree's changes do not appear
        in its history.
        """
        state = self._state
        for tree, before in ((source, "inode"), (target, "0")):
            if self._recorded(self._policies.get(tree)):
                state.for_ids(
                    f"INSERT OR IGNORE INTO past_names SELECT ?, parent, name, ?, {before} FROM dentries "
                    "WHERE parent IN ({ids})",
                    inodes,
                    tree,
                    state.now_ms,
                )
        if self._recorded(self._policies.get(source)):
            self._record_inodes(source, inodes)

    def _tree_of(self, inode: int) -> int:
        """Returns the tree that contains an inode if it has a history, and otherwise 0."""
        if not self._state.cache.may_have_rows["policies"]:
            return 0
        row = self._state.db.execute("SELECT uid FROM inodes WHERE id = ?", (inode,)).fetchone()
        return row[0] if row and self._policies.for_files(row[0]).has_history else 0

    def _recorded(self, policy: TreePolicy | None) -> int:
        """Returns the policy's tree if it has a history, and otherwise 0."""
        if policy is None or policy.is_removed:
            return 0
        return policy.tree if policy.trash_ms and self._policies.is_level_9 else 0

    def _record_inodes(self, tree: int, inodes: Sequence[int]) -> None:
        state = self._state
        state.db.executemany(
            "INSERT OR IGNORE INTO past_inodes VALUES (?,?,?,?,?,?,?,?,?,?,?,?)",
            [
                (tree, inode, state.now_ms, *attributes, fingerprint_of(ids))
                for inode, *attributes, ids in state.for_ids(_INODES, inodes)
            ],
        )

    # --- the period that a history covers ------------------------------------------------------------------------
    def policy_changed(self, policy: TreePolicy) -> None:
        """Begins or ends the history of a tree, if the new policy requires that."""
        if self._recorded(policy):
            self._begin(policy.tree, self._policies.clock_ms())
        elif self._policies.is_level_9:
            self._rows("UPDATE histories SET since_ms = NULL, restores = 0 WHERE tree = ?", policy.tree)

    def advance(self, policies: Sequence[TreePolicy], clock_ms: int) -> None:
        """Moves the beginning of these policies' histories forward, and begins those from before feature level 9."""
        if not self._policies.is_level_9:
            return
        known = {
            tree: row
            for tree, *row in self._state.for_ids(
                "SELECT tree, since_ms, clock_ms FROM histories WHERE since_ms NOT NULL AND tree IN ({ids})",
                [policy.tree for policy in policies],
            )
        }
        updates = []
        for policy in filter(self._recorded, policies):
            if policy.tree not in known:
                self._begin(policy.tree, clock_ms)
                continue
            since_ms, before_ms = known[policy.tree]
            due_ms = self._state.now_ms - max(policy.trash_ms, MIN_PERIOD_MS)
            if not policy.holds:
                since_ms = max(since_ms, min(due_ms, since_ms + CATCH_UP_FACTOR * (clock_ms - before_ms)))
            updates.append((since_ms, clock_ms, policy.tree))
        self._state.db.executemany("UPDATE histories SET since_ms = ?, clock_ms = ? WHERE tree = ?", updates)

    def sweep(self) -> bool:
        """Deletes a bounded number of rows that no history covers. Returns whether there may be more."""
        trees = self._rows(_QUEUED if self._policies.is_level_13 else _STALE, TREES_AT_ONCE)
        left = ROWS_AT_ONCE
        for tree, since_ms in trees:
            for table, key in _TABLES.items():
                rows = self._rows(
                    f"SELECT {key} FROM {table} WHERE tree = ? AND time_ms <= ? ORDER BY time_ms, {key} LIMIT ?",
                    tree,
                    since_ms,
                    left,
                )
                match = " AND ".join(f"{column} = ?" for column in key.split(", "))
                self._state.db.executemany(f"DELETE FROM {table} WHERE {match}", rows)
                left -= len(rows)
                if not left:
                    return True
            self._rows("DELETE FROM histories WHERE tree = ? AND since_ms IS NULL", tree)
            if self._policies.is_level_13:
                self._rows("DELETE FROM stale_histories WHERE tree = ?", tree)
        return len(trees) == TREES_AT_ONCE

    def _begin(self, tree: int, clock_ms: int) -> None:
        self._rows(
            "INSERT INTO histories VALUES (?1,?2,?3,0,0) ON CONFLICT (tree) DO UPDATE SET since_ms = ?2, "
            "clock_ms = ?3 WHERE since_ms IS NULL",
            tree,
            self._state.now_ms,
            clock_ms,
        )

    # --- restores in progress ------------------------------------------------------------------------------------
    def pin(self, tree: int) -> None:
        """Suspends the purging of a tree's trash until a matching `unpin`, for at most RESTORABLE_MS."""
        now = self._policies.clock_ms()
        self._rows(
            "UPDATE histories SET restores = restores * (pinned_until_ms > ?) + 1, pinned_until_ms = ? WHERE tree = ?",
            now,
            now + RESTORABLE_MS,
            tree,
        )

    def unpin(self, tree: int) -> None:
        """Ends the suspension that one restore has requested."""
        self._rows("UPDATE histories SET restores = max(0, restores - 1) WHERE tree = ?", tree)

    def pinned(self, trees: Sequence[int], clock_ms: int) -> set[int]:
        """Returns those of the trees whose trash must not be purged."""
        query = "SELECT tree FROM histories WHERE restores > 0 AND pinned_until_ms > ? AND tree IN ({ids})"
        return {tree for (tree,) in self._state.for_ids(query, trees, clock_ms)} if self._policies.is_level_9 else set()

"""Purges the default trash early, when a member needs its space. Requires feature level 16.

Surplus copies go first, and then the oldest trash of all trees. A tree's own trash, versions, protected entries, what
a legal hold covers and trees under a restore never give way. A member makes the choice in a thread
(node/members/headroom.py), and `apply` checks each entry again.
"""

from __future__ import annotations

import heapq
import json
import sqlite3
from collections.abc import Iterator
from itertools import chain, islice, starmap
from typing import Any

from raftmft.core.manifest import Manifest
from raftmft.core.retention.commands import TrashGiveWay
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.retention.enforcement.policies import TreePolicy
from raftmft.core.retention.expiry import FILES_AT_ONCE
from raftmft.core.retention.tables import IS_HELD
from raftmft.core.settings import ClusterSettings

MAX_CHOSEN = 2000
_PURGED_GONE = "trash_purged_gone_ms"
"""The setting with the latest `gone_ms` of the trash that has given way."""
_PURGED_UNTIL = "trash_purged_until_ms"
"""The setting with the time at which all of that trash would have been purged anyway."""
_PURGED_TREE = "trash_purged_tree"
"""The setting with the tree from which that time comes. If its period is shortened enough, nothing is missing."""
_CLOCK = "(SELECT clock_ms FROM retention)"
_UNLOCKED = f"""SELECT * FROM policies p WHERE kept_files AND NOT EXISTS
    (SELECT 1 FROM histories h WHERE h.tree = p.tree AND restores > 0 AND pinned_until_ms > {_CLOCK})"""
_UNPROTECTED = f"FROM kept WHERE tree = ? AND file = 0 AND gone_ms <= {_CLOCK} AND NOT {IS_HELD}"
_PROTECTED = f"FROM kept WHERE tree = ? AND file = 0 AND gone_ms > {_CLOCK}"
_SURPLUS = f"FROM kept WHERE tree = ? AND is_surplus AND +file = 0 AND gone_ms <= {_CLOCK} AND NOT {IS_HELD}"


class TrashPressure:
    """Applies TrashGiveWay, and remembers how much of the period it has cost."""

    def __init__(self, settings: ClusterSettings, gate: RetentionGate) -> None:
        self._settings = settings
        self._policies = gate.policies
        self._gate = gate

    def give_way(self, command: TrashGiveWay) -> dict[str, Any]:
        """Purges those of the versions that may still give way."""
        rows = self._policies.rows
        now_ms = self._policies.clock_ms()
        for version in () if self._settings.is_paused else command.versions[:FILES_AT_ONCE]:
            for tree, gone_ms, is_surplus in rows(
                "SELECT tree, gone_ms, is_surplus FROM kept "
                f"WHERE version = ? AND +file = 0 AND gone_ms <= ? AND NOT {IS_HELD}",
                version,
                now_ms,
            ):
                for policy in _giving_way(rows(f"{_UNLOCKED} AND tree = ?", tree)):
                    self._gate.purge(policy, version, is_early=True)
                    if not is_surplus:
                        self._record(policy, gone_ms)
        return {}

    def shortened_to_ms(self) -> int | None:
        """Returns how far back the default trash is complete, or None if it has its full period."""
        if (policy := self._policies.get(self._settings.get(_PURGED_TREE, 0))) is None:
            return None
        now_ms: int = self._policies.rows("SELECT clock_ms FROM retention")[0][0]
        reach_ms = now_ms - self._settings.get(_PURGED_GONE, 0)
        return reach_ms if now_ms < self._settings.get(_PURGED_UNTIL, 0) and reach_ms < policy.trash_ms else None

    def _record(self, policy: TreePolicy, gone_ms: int) -> None:
        settings = self._settings
        if gone_ms + policy.trash_ms >= settings.get(_PURGED_UNTIL, 0) or self.shortened_to_ms() is None:
            settings.put(_PURGED_UNTIL, gone_ms + policy.trash_ms)
            settings.put(_PURGED_TREE, policy.tree)
        settings.put(_PURGED_GONE, max(gone_ms, settings.get(_PURGED_GONE, 0)))


def choose(reader: sqlite3.Connection, wanted_bytes: int) -> list[int]:
    """Returns the next versions to give way: enough for `wanted_bytes`, but at most MAX_CHOSEN."""
    trees = [policy.tree for policy in _giving_way(reader.execute(_UNLOCKED).fetchall())]
    candidates = chain(_oldest(reader, trees, _SURPLUS), _oldest(reader, trees, f"{_UNPROTECTED} AND NOT is_surplus"))
    chosen = []
    for _, version, size in islice(candidates, MAX_CHOSEN):
        if wanted_bytes <= 0:
            break
        chosen.append(version)
        wanted_bytes -= size
    return chosen


def purgeable_bytes(reader: sqlite3.Connection) -> int:
    """Returns the size of all trash that may give way. Content that other files share is included."""

    def size_of(selection: str, tree: int) -> int:
        return int(reader.execute(f"SELECT coalesce(sum(size), 0) {selection}", (tree,)).fetchone()[0])

    if not choose(reader, 1):  # the counters must never promise space that no purge can deliver
        return 0
    # In a tree without versions or holds, the counter saves reading the unprotected rows.
    return sum(
        size_of(_UNPROTECTED, policy.tree)
        if policy.versions or policy.holds or policy.scanned is not None
        else max(0, policy.kept_bytes - size_of(_PROTECTED, policy.tree))
        for policy in _giving_way(reader.execute(_UNLOCKED).fetchall())
    )


def added_since(reader: sqlite3.Connection, index: int, versions: list[int]) -> list[tuple[int, Manifest]]:
    """Returns those of the versions that have entered a default trash after a Raft index, with their content."""
    rows = reader.execute(
        "SELECT version, size, depth, ids, p.* FROM kept CROSS JOIN policies p USING (tree) "
        "WHERE version IN (SELECT value FROM json_each(?)) AND +file = 0 AND at > ?",
        (json.dumps(versions), index),
    )
    return [
        (version, Manifest(size, depth, ids))
        for version, size, depth, ids, *policy in rows
        if TreePolicy(*policy).has_default_trash
    ]


def _giving_way(rows: list[Any]) -> list[TreePolicy]:
    return [policy for policy in starmap(TreePolicy, rows) if policy.has_default_trash]


def _oldest(reader: sqlite3.Connection, trees: list[int], selection: str) -> Iterator[tuple[int, int, int]]:
    """Yields (gone_ms, version, size) for the selected rows of the trees, in order for at least MAX_CHOSEN rows."""
    query = f"SELECT gone_ms, version, size {selection} ORDER BY gone_ms, version"
    heads = [(row, tree) for tree in trees for row in reader.execute(f"{query} LIMIT 1", (tree,))]
    yield from heapq.merge(*(reader.execute(query, (tree,)) for _, tree in heapq.nsmallest(MAX_CHOSEN, heads)))

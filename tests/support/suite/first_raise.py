"""Saves the time that a test's new state takes to reach a feature level, which is 150 ms of schema changes.

The first raise from a given state really runs. Later ones from an identical state get a copy of its result. A state
that has more than its members, as in the tests of upgrades, is really raised unless its test calls `share_raises`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from hashlib import sha256

from raftmft.core import levels
from raftmft.core.commands import FeatureRaise
from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.core.outcome import Outcome
from tests.support.database_images import image_of

NEW_UNTIL_INDEX = 4
"""The bootstrap, and the boots of three members."""
MAX_RESULTS = 32
"""The least recently used result is dropped."""

_results: dict[object, tuple[sqlite3.Connection, list[Outcome]]] = {}


@contextmanager
def remembered(machine: Machine) -> Iterator[None]:
    """Within the block, a new machine may take the result of a FeatureRaise from an earlier test."""
    if machine.applied > NEW_UNTIL_INDEX:
        yield
        return
    share_raises(machine)
    try:
        yield
    finally:
        del machine.apply_batch


def share_raises(machine: Machine) -> Machine:
    """Lets the machine take the result of any FeatureRaise from another that had the same state, and returns it.

    This suits the members of a simulated cluster. Each raise becomes a batch of its own, and a copied result reloads
    the machine's caches, so a test of raising or of batching must not use it.
    """
    really_apply = machine.apply_batch

    def apply_batch(entries: Sequence[CommittedEntry]) -> list[Outcome]:
        for at, entry in enumerate(entries):
            command = entry.envelope.command
            if isinstance(command, FeatureRaise) and command.level > machine.settings.level:
                outcomes = really_apply(entries[:at]) if at else []
                outcomes += _raise(machine, entry, really_apply)
                rest = entries[at + 1 :]
                return outcomes + apply_batch(rest) if rest else outcomes
        return really_apply(entries)

    machine.apply_batch = apply_batch
    return machine


def _raise(
    machine: Machine, entry: CommittedEntry, really_apply: Callable[[list[CommittedEntry]], list[Outcome]]
) -> list[Outcome]:
    layout = tuple(statement for level in levels.CURRENT._levels for statement in level.changes)
    key = (sha256(image_of(machine._db)).digest(), repr(entry), layout)
    if key in _results:
        state, outcomes = _results[key] = _results.pop(key)
        state.backup(machine._db)
        machine._reload()
        return list(outcomes)
    outcomes = really_apply([entry])
    if len(_results) == MAX_RESULTS:
        _results.pop(next(iter(_results)))[0].close()
    machine._db.backup(state := sqlite3.connect(":memory:", check_same_thread=False))
    _results[key] = state, list(outcomes)
    return outcomes

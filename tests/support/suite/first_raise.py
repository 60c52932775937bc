"""Saves the time that a test's new state takes to reach a feature level, which is 150 ms of schema changes.

The first raise from a given state really runs. Later ones from an identical state get a copy of its result. A state
that has more than its members, as in the tests of upgrades, is always really raised.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import sha256

from raftmft.core import levels
from raftmft.core.commands import FeatureRaise
from raftmft.core.machine.state_machine import Entry, Machine
from raftmft.core.outcome import Outcome
from tests.support.database_images import image_of

NEW_UNTIL_INDEX = 4
"""The bootstrap, and the boots of three members."""
MAX_RESULTS = 32
"""The least recently used result is dropped."""

_results: dict[object, tuple[sqlite3.Connection, list[Outcome]]] = {}


@contextmanager
def remembered(machine: Machine) -> Iterator[None]:
    """Within the block, the machine may take the result of a FeatureRaise from an earlier test."""
    really_apply = machine.apply_batch

    def apply_batch(entries: Sequence[Entry]) -> list[Outcome]:
        if len(entries) != 1 or not isinstance(entries[0].envelope.command, FeatureRaise):
            return really_apply(entries)
        layout = tuple(statement for level in levels.CURRENT._levels for statement in level.changes)
        key = (sha256(image_of(machine._db)).digest(), repr(entries[0]), layout)
        if key in _results:
            state, outcomes = _results[key] = _results.pop(key)
            state.backup(machine._db)
            machine._reload()
            return list(outcomes)
        outcomes = really_apply(entries)
        if len(_results) == MAX_RESULTS:
            _results.pop(next(iter(_results)))[0].close()
        machine._db.backup(state := sqlite3.connect(":memory:", check_same_thread=False))
        _results[key] = state, list(outcomes)
        return outcomes

    if machine.applied > NEW_UNTIL_INDEX:
        yield
        return
    machine.apply_batch = apply_batch
    try:
        yield
    finally:
        del machine.apply_batch

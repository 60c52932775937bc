"""Checks and patches pysyncobj before a node uses it.

pysyncobj is pinned to one version because `engine.py` overrides its private names. This module checks the version and
those names, disables pickle in the library, allows a Journal object to be passed in, and lets a simulation replace the
library's clock. It runs once, when `engine` is imported, and is idempotent.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

import pysyncobj.journal
import pysyncobj.pickle
import pysyncobj.serializer
import pysyncobj.syncobj
import pysyncobj.tcp_connection
from pysyncobj import SyncObj
from pysyncobj.journal import Journal as PysyncobjJournal
from pysyncobj.version import VERSION

PINNED = "0.3.17"

METHODS = (
    "_SyncObj__applyLogEntries",
    "_SyncObj__generateRaftTimeout",
    "_SyncObj__onBecomeLeader",
    "_SyncObj__onLeaderChanged",
    "_SyncObj__onMessageReceived",
    "_SyncObj__onNodeConnected",
    "_SyncObj__onNodeDisconnected",
    "_SyncObj__sendAppendEntries",
    "_SyncObj__setCurrentTerm",
    "_SyncObj__setState",
    "_SyncObj__tryLogCompaction",
    "_checkCommandsToApply",
    "_onTick",
    "_isLeader",
)
"""Methods of SyncObj that engine.py overrides or calls."""

ATTRIBUTES = (
    "_SyncObj__connectedNodes",
    "_SyncObj__lastResponseTime",
    "_SyncObj__leaderCommitIndex",
    "_SyncObj__otherNodes",
    "_SyncObj__raftCommitIndex",
    "_SyncObj__raftCurrentTerm",
    "_SyncObj__raftElectionDeadline",
    "_SyncObj__raftLastApplied",
    "_SyncObj__raftLeader",
    "_SyncObj__raftLog",
    "_SyncObj__raftMatchIndex",
    "_SyncObj__raftState",
    "_SyncObj__selfNode",
    "_SyncObj__transferInProgress",
    "_SyncObj__transport",
    "_SyncObj__votedForNodeId",
    "_SyncObj__votesCount",
    "_poller",
)
"""Attributes of a SyncObj that engine.py reads or writes."""


class _NoPickle:
    """Replaces the pickle module inside pysyncobj. raftmft's messages, commands and files never use it."""

    @staticmethod
    def _refuse(*_args: Any, **_kwargs: Any) -> NoReturn:
        raise AssertionError("pysyncobj tried to pickle or unpickle: raftmft never does")

    dump = dumps = load = loads = _refuse
    Pickler = Unpickler = _Unpickler = _refuse

    @staticmethod
    def to_bytes(data: Any) -> bytes:
        """Does the same as pysyncobj's own helper."""
        return data if isinstance(data, bytes) else data.encode("utf-8")


def install() -> None:
    """Disables pickle in pysyncobj, gives it Raft's clock, and makes it accept a Journal as its `journalFile`.

    Raises AssertionError, naming what is missing, if the installed version is not the one that engine.py needs.
    """
    assert VERSION == PINNED, f"pysyncobj {VERSION} is installed, raftmft needs exactly {PINNED}"
    for name in METHODS:
        assert callable(getattr(SyncObj, name, None)), f"pysyncobj {VERSION} has no method {name}"
    for module in (pysyncobj.syncobj, pysyncobj.serializer, pysyncobj.tcp_connection, pysyncobj.pickle):
        assert hasattr(module, "pickle"), f"pysyncobj {VERSION}: {module.__name__} has no name 'pickle'"
        module.pickle = _NoPickle
    for module in (pysyncobj.pickle, pysyncobj.journal):
        for name in ("dump", "dumps", "load", "loads"):
            if hasattr(module, name):
                setattr(module, name, _NoPickle._refuse)
    pysyncobj.syncobj.createJournal = _given_journal
    pysyncobj.syncobj.monotonicTime = monotonic


def _given_journal(journal: Any) -> PysyncobjJournal:
    assert isinstance(journal, PysyncobjJournal), "raftmft gives pysyncobj its own Journal"
    return journal


def check_attributes(engine: SyncObj) -> None:
    """Raises AssertionError if a constructed SyncObj lacks an attribute that engine.py uses."""
    for name in ATTRIBUTES:
        assert name in engine.__dict__, f"pysyncobj {VERSION} has no attribute {name}"


monotonic: Callable[[], float] = time.monotonic
"""Returns Raft's clock in seconds. Call it as `patches.monotonic()`, because a simulation replaces it."""


@contextmanager
def use_clock(clock: Callable[[], float]) -> Iterator[None]:
    """Makes every engine in this process use `clock` within the block.

    The change is global, so it is for simulations.
    """
    global monotonic
    before = monotonic
    monotonic = pysyncobj.syncobj.monotonicTime = clock
    try:
        yield
    finally:
        monotonic = pysyncobj.syncobj.monotonicTime = before

"""Checks and patches pysyncobj before a node uses it.

pysyncobj is pinned to one version because the engine overrides its private names, which library.pyi lists. This module
checks the version, disables pickle in the library, allows a Journal object to be passed in, and lets a simulation
replace the library's clock. `install` runs when base.py is imported, and is idempotent.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NoReturn

from raftmft.raft import library
from raftmft.raft.library import VERSION, PysyncobjJournal

PINNED = "0.3.17"


class _NoPickle:
    """Replaces the pickle module inside pysyncobj. raftmft's messages, commands and files never use it."""

    @staticmethod
    def _refuse(*_args: object, **_kwargs: object) -> NoReturn:
        raise AssertionError("pysyncobj tried to pickle or unpickle: raftmft never does")

    dump = dumps = load = loads = _refuse
    Pickler = Unpickler = _Unpickler = _refuse

    @staticmethod
    def to_bytes(data: bytes | str) -> bytes:
        """Does the same as pysyncobj's own helper."""
        return data if isinstance(data, bytes) else data.encode("utf-8")


def install() -> None:
    """Disables pickle in pysyncobj, gives it Raft's clock, and makes it accept a Journal as its `journalFile`.

    Raises AssertionError if the installed version is not the one that engine.py needs.
    """
    assert VERSION == PINNED, f"pysyncobj {VERSION} is installed, raftmft needs exactly {PINNED}"
    for module in (library.syncobj, library.serializer, library.tcp_connection, library.pickle):
        assert hasattr(module, "pickle"), f"pysyncobj {VERSION}: {module.__name__} has no name 'pickle'"
        module.pickle = _NoPickle
    for namespace in (library.pickle, library.journal):
        for name in ("dump", "dumps", "load", "loads"):
            if hasattr(namespace, name):
                setattr(namespace, name, _NoPickle._refuse)
    library.syncobj.createJournal = _given_journal
    library.syncobj.monotonicTime = monotonic


def _given_journal(journal: object) -> PysyncobjJournal:
    assert isinstance(journal, PysyncobjJournal), "raftmft gives pysyncobj its own Journal"
    return journal


monotonic: Callable[[], float] = time.monotonic
"""Returns Raft's clock in seconds. Call it as `patches.monotonic()`, because a simulation replaces it."""


@contextmanager
def use_clock(clock: Callable[[], float]) -> Iterator[None]:
    """Makes every engine in this process use `clock` within the block.

    The change is global, so it is for simulations.
    """
    global monotonic
    before = monotonic
    monotonic = library.syncobj.monotonicTime = clock
    try:
        yield
    finally:
        monotonic = library.syncobj.monotonicTime = before

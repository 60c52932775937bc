"""Temporary databases and bounded concurrency for the other modules of this package."""

from __future__ import annotations

import os
import sqlite3
import tempfile
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import trio

from raftmft.errors import RaftmftError

MAX_IN_FLIGHT = 32
"""The number of commands or lookups that one restore has in flight. Clients' commands queue behind them."""


def scratch_database(directory: Path) -> sqlite3.Connection:
    """Opens an empty database in `directory`. Its file has no name, so not even a crash leaves it behind."""
    descriptor, path = tempfile.mkstemp(prefix="restore-", dir=directory)
    try:
        os.close(descriptor)
        db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        for pragma in ("journal_mode=OFF", "synchronous=OFF", "locking_mode=EXCLUSIVE", "temp_store=MEMORY"):
            db.execute(f"PRAGMA {pragma}")
        db.execute("BEGIN EXCLUSIVE")  # never committed: pages are written only when the cache is full
    finally:
        os.unlink(path)
    return db


async def for_each[T](items: Iterable[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Runs `work` on the items, MAX_IN_FLIGHT at a time.

    After a RaftmftError, no further item is started, and the error is raised when those in flight have ended.
    """
    todo = iter(items)
    errors = list[RaftmftError]()

    async def run() -> None:
        while not errors and (item := next(todo, None)) is not None:
            try:
                await work(item)
            except RaftmftError as error:
                errors.append(error)
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        for _ in range(MAX_IN_FLIGHT):
            nursery.start_soon(run)
    if errors:
        raise errors[0]

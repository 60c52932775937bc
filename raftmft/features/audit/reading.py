"""Reads the whole audit log, including its packs, in threads while the node continues to apply commands."""

from __future__ import annotations

import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress

import trio

from raftmft.core.audit.log import AuditLog, PackRemoved
from raftmft.core.machine.database import open_reader
from raftmft.core.sqlite_errors import read_failure
from raftmft.errors import RaftmftError

MAX_THREADS = 2
MAX_SCANS = 3
FETCH_LIMIT_S = 20.0

Fetch = Callable[[bytes], Awaitable[bytes | bytearray]]


class AuditReader:
    """Reads the log in the state database at `path`. `fetch` returns a chunk from any member that stores it."""

    def __init__(self, path: str, fetch: Fetch) -> None:
        self._path = path
        self._fetch = fetch
        self._threads = trio.CapacityLimiter(MAX_THREADS)

    async def read[T](self, work: Callable[[AuditLog], T]) -> T:
        """Calls `work` in a thread with a consistent view of the log, and returns its result. Raises RaftmftError.

        If the caller is cancelled, the thread stops when it next fetches a pack.
        """
        return await trio.to_thread.run_sync(self._read, work, limiter=self._threads)

    async def scan[T](self, work: Callable[[AuditLog], T]) -> T:
        """Like `read`, but with a transaction per pack (see AuditLog), so that a long `work` delays no checkpoint.

        `work` is repeated if retention overtakes it, the last time in a single transaction.
        """
        for _ in range(MAX_SCANS):
            with suppress(PackRemoved):
                return await trio.to_thread.run_sync(self._read, work, True, limiter=self._threads)
        return await self.read(work)

    async def chunk(self, chunk_id: bytes) -> bytes | bytearray:
        """Returns the content of a pack. Raises RaftmftError or OSError."""
        with trio.move_on_after(FETCH_LIMIT_S):
            return await self._fetch(chunk_id)
        raise RaftmftError(f"no member returned the audit pack within {FETCH_LIMIT_S:.0f} s")

    def _read[T](self, work: Callable[[AuditLog], T], renews: bool = False) -> T:
        try:
            with closing(open_reader(self._path)) as db:
                db.execute("BEGIN")
                return work(AuditLog(db, lambda chunk_id: trio.from_thread.run(self.chunk, chunk_id), renews=renews))
        except sqlite3.Error as error:
            raise read_failure(error, "the audit log") from None

"""Reads the whole audit log, packs and all, beside a node that goes on applying."""

from __future__ import annotations

import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import TypeVar

import trio

from raftmft.core.audit.log import AuditLog
from raftmft.core.machine.database import open_reader
from raftmft.errors import RaftmftError

T = TypeVar("T")
MAX_THREADS = 2
FETCH_LIMIT_S = 20.0

Fetch = Callable[[bytes], Awaitable[bytes | bytearray]]


class AuditReader:
    """Of the state at `path`. `fetch` gives a chunk from whichever member holds it."""

    def __init__(self, path: str, fetch: Fetch) -> None:
        self._path, self._fetch = path, fetch
        self._threads = trio.CapacityLimiter(MAX_THREADS)

    async def read(self, work: Callable[[AuditLog], T]) -> T:
        """What `work` makes, in a thread, of the log as of one moment. Cancelled, it ends at the next pack.
        RaftmftError.
        """
        return await trio.to_thread.run_sync(self._read, work, limiter=self._threads)

    async def chunk(self, chunk_id: bytes) -> bytes | bytearray:
        """A pack's bytes. RaftmftError, OSError."""
        with trio.move_on_after(FETCH_LIMIT_S):
            return await self._fetch(chunk_id)
        raise RaftmftError(f"no member gave their pack within {FETCH_LIMIT_S:.0f} s")

    def _read(self, work: Callable[[AuditLog], T]) -> T:
        try:
            with closing(open_reader(self._path)) as db:
                db.execute("BEGIN")
                return work(AuditLog(db, lambda chunk_id: trio.from_thread.run(self.chunk, chunk_id)))
        except sqlite3.Error as error:  # a snapshot may just take the state's place
            raise RaftmftError(f"the audit log cannot be read now ({error}); try again") from None

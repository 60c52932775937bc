"""Reads the node's board, which says whether this worker may answer a read itself (wire/worker/board.py).

A read takes these steps after the client's request has arrived, and is sent to the node if any of them fails:

1. `look` returns a record.
2. If a generation differs from the previous read, the worker reopens the state or drops what it has cached.
3. The worker computes the answer in one SQLite transaction.
4. The record shows that no unapplied entry could change this answer, and `confirms(record)` is true.
"""

from __future__ import annotations

import mmap
import time

from raftmft.wire.worker import board
from raftmft.wire.worker.board import RECORD_BYTES, BoardRecord


class BoardReader:
    """A read-only mapping of the board, whose descriptor the worker has inherited (`Greeting.board_fd`)."""

    def __init__(self, descriptor: int) -> None:
        """Raises OSError. The descriptor may be closed afterward."""
        self._page = mmap.mmap(descriptor, RECORD_BYTES, access=mmap.ACCESS_READ)
        self._data = b""
        self._record: BoardRecord | None = None

    def look(self) -> BoardRecord | None:
        """Returns the board's record, or None if the node must answer all reads at the moment."""
        record = self._read()
        # The clock is read last, so that the lease was still running when the record was copied.
        if record is None or not record.expires_s or time.clock_gettime(time.CLOCK_BOOTTIME) >= record.expires_s:
            return None
        return record

    def confirms(self, record: BoardRecord) -> bool:
        """Whether the state's file and configuration are still those of `record`. The lease may have ended since."""
        now = self._read()
        return (
            now is not None
            and now.file_generation == record.file_generation
            and now.configuration_generation == record.configuration_generation
        )

    def _read(self) -> BoardRecord | None:
        data = self._page[:]
        if data != self._data:
            self._data, self._record = data, board.decode(data)
        return self._record

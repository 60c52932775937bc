"""What the sessions of a worker did, counted for its node, which hears of it once a second."""

from __future__ import annotations

import time

from raftmft.wire.worker.control import Load

MAX_UNTOLD = 20_000
"""Transfers in one report; a worker ends far fewer in a second."""


class Traffic:
    """Bytes of file content in and out, and requests other than READ and WRITE, since the worker began."""

    def __init__(self) -> None:
        self.bytes_in = self.bytes_out = self.operations = self.transfers = 0
        self._untold: list[tuple[bool, str, float]] = []
        self._told_operations = 0

    def ended(self, is_upload: bool, result: str, began_s: float) -> None:
        """A transfer is over; `result` is one of wire/link.py's RESULTS."""
        self.transfers += 1
        if len(self._untold) < MAX_UNTOLD:
            self._untold.append((is_upload, result, time.monotonic() - began_s))

    def report(self, sessions: int) -> Load:
        """All bytes; and the operations and transfers since the last report."""
        transfers, self._untold = self._untold, []
        operations, self._told_operations = self.operations - self._told_operations, self.operations
        return Load(sessions, self.bytes_in, self.bytes_out, operations, transfers)

"""Counts the traffic of a worker's sessions, which is reported to the node once per second."""

from __future__ import annotations

import time

from raftmft.wire.worker.control import Load

MAX_UNREPORTED = 20_000
"""Limits the transfers in one report. A worker finishes far fewer in a second."""


class Traffic:
    """Counts content bytes in and out, transfers, and requests other than reads and writes since the worker started."""

    def __init__(self) -> None:
        self.bytes_in = self.bytes_out = self.operations = self.transfers = 0
        self._untold: list[tuple[bool, str, float]] = []
        self._reported_operations = 0

    def ended(self, is_upload: bool, result: str, began_s: float) -> None:
        """Records the end of a transfer. `result` is OK, FAILED, REFUSED or INTERRUPTED."""
        self.transfers += 1
        if len(self._untold) < MAX_UNREPORTED:
            self._untold.append((is_upload, result, time.monotonic() - began_s))

    def report(self, sessions: int, idle_sessions: int = 0, cpu_percent: int = 0, lag_ms: int = 0) -> Load:
        """Returns the total bytes, and the operations and transfers since the last report."""
        transfers = self._untold
        self._untold = []
        operations = self.operations - self._reported_operations
        self._reported_operations = self.operations
        return Load(sessions, self.bytes_in, self.bytes_out, operations, transfers, idle_sessions, cpu_percent, lag_ms)

"""A blocking socket with a time budget and a byte budget.

A timeout for each read would not stop a server that sends one byte a minute. Instead, waiting uses up the budget, and
each byte that is transferred gives a little back. Time that the caller spends between two calls does not count.
"""

from __future__ import annotations

import io
import socket
import time
from collections.abc import Callable
from typing import Any

from raftmft.outbound.network import Buffer

MIN_BYTES_PER_S = 4 << 10


class TimedSocket(io.RawIOBase):
    """Has the methods that http.client and ftplib use. They raise OSError, which includes TimeoutError."""

    def __init__(self, sock: socket.socket, stall_limit_s: float) -> None:
        self.socket = sock
        self._stall_limit_s = stall_limit_s
        self._stall_s = 0.0
        self._budget_s = 0.0
        self._allowed_bytes = 0.0

    def begin(self, max_received_bytes: float, stall_s: float | None = None) -> None:
        """Starts new budgets. The time budget never exceeds `stall_s`, which is `stall_limit_s` by default."""
        self._stall_s = self._budget_s = stall_s or self._stall_limit_s
        self._allowed_bytes = max_received_bytes

    def sendall(self, data: Buffer) -> None:
        """Sends all of the data."""
        view = memoryview(data)
        while view:
            view = view[self._timed(self.socket.send, view) :]

    def readinto(self, buffer: Any) -> int:
        """Receives at least one byte, or returns 0 at the end."""
        if self._allowed_bytes < 0:
            raise OSError("the response does not end")
        size = self._timed(self.socket.recv_into, buffer)
        self._allowed_bytes -= size
        return size

    def readable(self) -> bool:
        """Returns True."""
        return True

    def makefile(self, mode: str) -> io.BufferedReader:
        """Returns a buffered reader."""
        return io.BufferedReader(self)

    def close(self) -> None:
        """Leaves the socket open for the next request, because http.client closes its file after each response."""

    def _timed(self, transfer: Callable[[Any], int], buffer: Any) -> int:
        if self._budget_s <= 0:
            raise TimeoutError
        self.socket.settimeout(self._budget_s)
        began_s = time.monotonic()
        size = transfer(buffer)
        balance_s = size / MIN_BYTES_PER_S - (time.monotonic() - began_s)
        self._budget_s = min(self._budget_s + balance_s, self._stall_s)
        return size

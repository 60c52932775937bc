"""SSH's window, honoured: what a channel's client may have sent that nobody has read yet.

asyncssh 2.24 grants the whole window anew whenever a piece is read, although the rest of it still waits in memory. A
client that is faster than its uploads so piles up megabytes at each pause, without an end. Here what waits counts.
"""

from __future__ import annotations

import inspect
from typing import Any

import asyncssh

from raftmft.files.write.buffers import MAX_WINDOW_BYTES, WorkerBudget

WINDOW_BYTES = MAX_WINDOW_BYTES
PIECE_BYTES = 32 << 10
EARLY_BYTES = 64 << 10
"""What may be sent before it is said for which subsystem."""


def assert_patched_names() -> None:
    """AssertionError unless asyncssh's channel still works as this one relies on."""
    source = inspect.getsource(asyncssh.channel)
    for line in ("self._recv_buf.append((data, datatype))", "self._deliver_data(*self._recv_buf.pop(0))",
                 "if self._recv_window < self._init_recv_window / 2:",
                 "self._recv_paused: Union[bool, str] = 'starting'"):
        assert line in source, f"asyncssh's channel has changed: {line}"


class WindowedChannel(asyncssh.SSHServerChannel[bytes]):
    """A channel that holds at most `window` bytes which its session has not taken."""

    _waiting_bytes = 0
    _budget: WorkerBudget | None = None

    @classmethod
    def of(cls, connection: Any, loop: Any, errors: str, window: int, max_pktsize: int,
           budget: WorkerBudget) -> WindowedChannel:
        """A connection's new channel, for bytes, without a terminal. Until it is gone its window, which may be smaller
        than asked for, counts among those of the worker.
        """
        window = min(window, budget.window_bytes())
        channel = cls(connection, loop, False, False, False, 0, 0, None, errors, window, max_pktsize)
        channel._budget = budget
        budget.windows_bytes += window
        return channel

    def _cleanup(self, exc: Exception | None = None) -> None:
        if self._budget is not None:
            self._budget.windows_bytes -= self._init_recv_window
            self._budget = None
        super()._cleanup(exc)

    def _accept_data(self, data: Any, datatype: Any = None) -> None:
        count = len(self._recv_buf)
        super()._accept_data(data, datatype)
        if len(self._recv_buf) > count:
            self._waiting_bytes += len(data)
            self._join_small()
            if self._recv_paused == "starting" and self._waiting_bytes > EARLY_BYTES:
                raise asyncssh.ProtocolError("Data came before a subsystem was asked for")

    def _join_small(self) -> None:
        """A window of one-byte pieces would take a hundred times its size."""
        if len(self._recv_buf) > 1:
            (before, kind), (last, same) = self._recv_buf[-2:]
            if kind == same and len(before) + len(last) <= PIECE_BYTES:
                joined = before if isinstance(before, bytearray) else bytearray(before)
                joined += last
                self._recv_buf[-2:] = [(joined, kind)]  # type: ignore[list-item]

    def _deliver_data(self, data: bytes, datatype: Any) -> None:
        # A piece that comes while nothing waits is delivered at once; else this one is the first of those that wait.
        waiting = self._waiting_bytes = self._waiting_bytes - len(data) if self._recv_buf else 0
        self._recv_window += waiting
        try:
            super()._deliver_data(data, datatype)
        finally:
            self._recv_window -= waiting

    def take(self, data: memoryview) -> bool:
        """Takes what the client sent, as asyncssh would; False, and nothing has happened, if the client may not send
        it.
        """
        if self._recv_state != "open" or len(data) > self._recv_window:
            return False
        self._accept_data(data)
        return True

    def write(self, data: Any, datatype: Any = None) -> None:
        """As asyncssh, but what the client's window takes at once is not copied first."""
        if datatype is None and self._send_state == "open" and not self._send_buf:
            at_once = min(len(data), self._send_window)
            connection: Any = self._conn
            connection.send_data(self._send_chan, memoryview(data)[:at_once], self._send_pktsize)
            self._send_window -= at_once
            data = data[at_once:]
        if data:
            super().write(data, datatype)

    def _process_exec_request(self, packet: Any) -> bool:
        """As asyncssh, but the names in a command may be any bytes."""
        command = packet.get_string()
        packet.check_end()
        return bool(self._start_session(command=command.decode("utf-8", "surrogateescape")))

    def _process_env_request(self, packet: Any) -> bool:
        """Refused: asyncssh would keep whatever variables are sent, as many as are sent."""
        return False

"""An SSH channel whose window limits the data that was received but not yet read.

asyncssh 2.24 restores the whole window whenever one piece is read, although the rest is still in memory. A client that
sends faster than its uploads are stored could therefore queue megabytes at each pause, without limit. This channel
counts the waiting bytes against the window.
"""

from __future__ import annotations

import inspect
from typing import Any

import asyncssh

from raftmft.files.write.buffers import MAX_WINDOW_BYTES, WorkerBudget

WINDOW_BYTES = MAX_WINDOW_BYTES
PIECE_BYTES = 32 << 10
EARLY_BYTES = 64 << 10
"""The most that a client may send before it has requested a subsystem."""
BINARY_CHANNEL: dict[str, Any] = {"allow_pty": False, "line_editor": False, "line_echo": False, "line_history": 0,
                                  "max_line_length": 0, "encoding": None}
"""The arguments for a channel without a terminal or an environment."""
if "accept_env" in inspect.signature(asyncssh.SSHServerChannel.__init__).parameters:  # from asyncssh 2.24.2 on
    BINARY_CHANNEL |= {"accept_env": (), "set_env": {}}


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    source = inspect.getsource(asyncssh.channel)
    for line in ("self._recv_buf.append((data, datatype))", "self._deliver_data(*self._recv_buf.pop(0))",
                 "if self._recv_window < self._init_recv_window / 2:",
                 "self._recv_paused: Union[bool, str] = 'starting'"):
        assert line in source, f"asyncssh's channel has changed: {line}"


class WindowedChannel(asyncssh.SSHServerChannel[bytes]):
    """A channel that buffers at most `window` bytes for its session."""

    _waiting_bytes = 0
    _budget: WorkerBudget | None = None

    @classmethod
    def of(cls, connection: Any, loop: Any, errors: str, window: int, max_pktsize: int,
           budget: WorkerBudget) -> WindowedChannel:
        """Creates a binary channel without a terminal.

        Its window may be smaller than requested, and counts against the worker's budget until the channel is closed.
        """
        window = min(window, budget.window_bytes())
        channel = cls(connection, loop, errors=errors, window=window, max_pktsize=max_pktsize, **BINARY_CHANNEL)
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
                raise asyncssh.ProtocolError("Received data before a subsystem was requested")

    def _join_small(self) -> None:
        """Merges small pieces, because a window full of one-byte pieces would use a hundred times its size."""
        if len(self._recv_buf) > 1:
            (before, kind), (last, same) = self._recv_buf[-2:]
            if kind == same and len(before) + len(last) <= PIECE_BYTES:
                joined = before if isinstance(before, bytearray) else bytearray(before)
                joined += last
                self._recv_buf[-2:] = [(joined, kind)]  # type: ignore[list-item]

    def _deliver_data(self, data: bytes, datatype: Any) -> None:
        # If the buffer is empty, this piece has just arrived and was never counted. Otherwise it is the oldest piece.
        waiting = self._waiting_bytes = self._waiting_bytes - len(data) if self._recv_buf else 0
        self._recv_window += waiting
        try:
            super()._deliver_data(data, datatype)
        finally:
            self._recv_window -= waiting

    def take(self, data: memoryview) -> bool:
        """Accepts data as asyncssh would. Returns False, and changes nothing, if the client may not send it."""
        if self._recv_state != "open" or len(data) > self._recv_window:
            return False
        self._accept_data(data)
        return True

    def write(self, data: Any, datatype: Any = None) -> None:
        """Sends data like asyncssh, but does not copy the part that fits into the client's window."""
        if datatype is None and self._send_state == "open" and not self._send_buf:
            at_once = min(len(data), self._send_window)
            connection: Any = self._conn
            connection.send_data(self._send_chan, memoryview(data)[:at_once], self._send_pktsize)
            self._send_window -= at_once
            data = data[at_once:]
        if data:
            super().write(data, datatype)

    def _process_exec_request(self, packet: Any) -> bool:
        """Starts a command like asyncssh, but accepts names that are not valid UTF-8."""
        command = packet.get_string()
        packet.check_end()
        return bool(self._start_session(command=command.decode("utf-8", "surrogateescape")))

    def _process_env_request(self, packet: Any) -> bool:
        """Refuses environment variables, because asyncssh would store any number of them."""
        return False

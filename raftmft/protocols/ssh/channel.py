"""An SSH channel for the fast path, whose window counts against the worker's memory budget.

asyncssh copies data five times if it has to wait for the client's window, which is the normal case in a download, and
then sends each packet with its own system call. This channel sends views of the waiting data.

It does not call the connection's `must_wait_to_send`, with which asyncssh keeps data in the channel while 16 MiB are
deferred. Packets are deferred only for a key exchange, during which sessions start no request (`is_clear` in
server.py). Waiting would therefore only keep the same replies in another buffer.
"""

from __future__ import annotations

import inspect
from collections import deque
from typing import Any

import asyncssh
from asyncssh.constants import MSG_CHANNEL_EXTENDED_DATA, MSG_CHANNEL_WINDOW_ADJUST
from asyncssh.packet import String, UInt32

from raftmft.files.write.buffers import MAX_WINDOW_BYTES, WorkerBudget

WINDOW_BYTES = MAX_WINDOW_BYTES
EARLY_BYTES = 64 << 10
"""The most that a client may send before it has requested a subsystem."""
BINARY_CHANNEL: dict[str, Any] = {
    "allow_pty": False,
    "accept_env": (),
    "set_env": {},
    "line_editor": False,
    "line_echo": False,
    "line_history": 0,
    "max_line_length": 0,
    "encoding": None,
}
"""The arguments for a channel without a terminal or an environment."""


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    source = inspect.getsource(asyncssh.channel)
    for line in (
        "self._recv_buf_len += len(data)",
        "unread = self._recv_window + self._recv_buf_len",
        "unread < self._init_recv_window / 2",
        "self._recv_paused: Union[bool, str] = 'starting'",
        "self._session.data_received(decoded_data, datatype)",
        "self._send_window += adjust",
        "self._recv_window -= len(data)",
        "self._send_buf_len -= len(data)",
    ):
        assert line in source, f"asyncssh's channel has changed: {line}"


class WindowedChannel(asyncssh.SSHServerChannel[bytes]):
    """A channel that buffers at most `window` bytes for its session."""

    has_more_input = False
    """Whether the connection has received more than the data that is being delivered."""
    expected_bytes = 0
    """How much data the session needs to complete a request whose beginning it has."""
    _conn: Any
    _send_buf: deque[tuple[Any, asyncssh.DataType]]
    _session: Any
    _budget: WorkerBudget | None = None

    @classmethod
    def of(
        cls, connection: Any, loop: Any, errors: str, window: int, max_pktsize: int, budget: WorkerBudget
    ) -> WindowedChannel:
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
        super()._accept_data(data, datatype)
        if self._recv_paused == "starting" and self._recv_buf_len > EARLY_BYTES:
            raise asyncssh.ProtocolError("Received data before a subsystem was requested")

    def take(self, pieces: list[memoryview], size: int, adjustment: int, has_more_input: bool) -> int:
        """Accepts `size` bytes of data and a window adjustment as asyncssh would.

        The caller has checked that input is open and that the data fits into the window. Returns how much more data
        the client has announced and is allowed to send.
        """
        if adjustment:
            self._send_window += adjustment
            if self._send_buf:
                self._flush_send_buf()
        if not size:
            return 0
        self.has_more_input = has_more_input
        if self._recv_paused or self._send_state != "open" or self._session is None:
            self._accept_data(b"".join(pieces))  # the copy uses only as much memory as the window counts
            return 0
        # No data is waiting unless reading is paused, so the whole window may be restored.
        self._recv_window -= size
        if 2 * self._recv_window < self._init_recv_window:
            self.send_packet(MSG_CHANNEL_WINDOW_ADJUST, UInt32(self._init_recv_window - self._recv_window))
            self._recv_window = self._init_recv_window
        self._session.pieces_received(pieces)
        return self.expected_bytes and min(self.expected_bytes, self._recv_window)

    def write(self, data: Any, datatype: Any = None) -> None:
        """Sends data like asyncssh, but does not copy `bytes`."""
        size = len(data)
        if self._send_state != "open" or not size:
            super().write(data, datatype)
        elif datatype is None and size <= self._send_window and not self._send_buf:
            self._send_window -= size
            self._conn.send_data(self._send_chan, (data,), self._send_pktsize)
        else:
            self._send_buf.append((bytes(data), datatype))
            self._send_buf_len += size
            self._flush_send_buf()

    def _flush_send_buf(self) -> None:
        while self._send_buf and self._send_window:
            datatype = self._send_buf[0][1]
            if datatype is not None:
                data = self._take_unsent(min(self._send_window, self._send_pktsize))
                self.send_packet(MSG_CHANNEL_EXTENDED_DATA, UInt32(datatype), String(bytes(data)))
                continue
            blocks = []
            while self._send_buf and self._send_window and self._send_buf[0][1] is None:
                blocks.append(self._take_unsent(self._send_window))
            self._conn.send_data(self._send_chan, blocks, self._send_pktsize)
        super()._flush_send_buf()  # it finds nothing to send, but pauses or resumes the session and sends a pending EOF

    def _take_unsent(self, most_bytes: int) -> memoryview:
        """Removes the beginning of the oldest waiting block, and counts it against the client's window."""
        data, datatype = self._send_buf[0]
        view = memoryview(data)
        size = len(data)
        if size > most_bytes:
            size = most_bytes
            self._send_buf[0] = view[size:], datatype
        else:
            self._send_buf.popleft()
        self._send_buf_len -= size
        self._send_window -= size
        return view[:size]

    def _process_exec_request(self, packet: Any) -> bool:
        """Starts a command like asyncssh, but accepts names that are not valid UTF-8."""
        command = packet.get_string()
        packet.check_end()
        return bool(self._start_session(command=command.decode("utf-8", "surrogateescape")))

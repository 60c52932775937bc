"""An FTPS data connection.

TLS runs over memory buffers, which tell close_notify from a cut connection and let an upload end without it.
"""

from __future__ import annotations

import math
import socket
import ssl
import struct
from contextlib import suppress

from raftmft.outbound.network import PIECE_BYTES, Buffer
from raftmft.outbound.timed_socket import TimedSocket

MAX_OVERHEAD_BYTES = 1 << 20
"""The most that the server may send without any content, such as in the handshake."""
MAX_PROXIED_END_S = 3.0
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_CLOSE_NORMALLY = struct.pack("ii", 0, 0)


class DataConnection:
    """Its methods raise OSError.

    Unless `finish` was called, closing it resets the connection, also when this process is killed. A server therefore
    cannot take an interrupted upload for a complete one.
    """

    def __init__(
        self,
        sock: socket.socket,
        context: ssl.SSLContext,
        host: str,
        session: ssl.SSLSession | None,
        stall_limit_s: float,
        *,
        is_proxied: bool = False,
    ) -> None:
        self._is_proxied = is_proxied
        self.has_close_notify = False
        """Whether the server has ended its data with close_notify."""
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        self._socket = TimedSocket(sock, stall_limit_s)
        self._socket.begin(math.inf)
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host, session=session)
        self._buffer = memoryview(bytearray(PIECE_BYTES))
        self._overhead_bytes = 0

    def shake_hands(self) -> bytes | None:
        """Returns the server's certificate in DER format. Raises EOFError if the server closes the connection."""
        while True:
            try:
                self._tls.do_handshake()
                self._flush()
                return self._tls.getpeercert(binary_form=True)
            except ssl.SSLWantReadError:
                self._flush()
                if not self._fill():
                    raise EOFError from None

    def receive(self) -> bytes:
        """Returns the next piece, or b"" at the end of the connection, whether or not that is a clean one."""
        records: list[bytes] = []
        while not self.has_close_notify:
            try:
                record = self._tls.read(PIECE_BYTES >> 4)
            except ssl.SSLWantReadError:
                self._flush()
                if records or not self._fill():
                    break
                continue
            except ssl.SSLZeroReturnError:
                record = b""
            self._overhead_bytes = 0
            self.has_close_notify = not record
            records.append(record)
        return b"".join(records)

    def send(self, data: Buffer) -> None:
        """Sends content."""
        self._tls.write(data)
        self._flush()

    def finish(self, *, is_upload: bool) -> None:
        """Sends close_notify, and closes the connection."""
        sock = self._socket.socket
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _CLOSE_NORMALLY)
        with suppress(ssl.SSLError):  # the server's own close_notify is not awaited here
            self._tls.unwrap()
        with suppress(OSError):  # the reply on the control connection decides
            self._flush()
            if is_upload and self._is_proxied:
                self._await_end()
            if is_upload:
                # Closing a socket with unread input, such as a session ticket, would discard what is still unsent.
                sock.shutdown(socket.SHUT_WR)
                self._socket.begin(MAX_OVERHEAD_BYTES)
                while self._fill():
                    pass
        sock.close()

    def close(self) -> None:
        """Closes the connection."""
        self._socket.socket.close()

    def _await_end(self) -> None:
        """Many proxies close both directions at our FIN, and then answer a late session ticket with a reset."""
        self._socket.begin(MAX_OVERHEAD_BYTES, MAX_PROXIED_END_S)
        with suppress(OSError):
            while self.receive():
                pass

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._socket.sendall(self._outgoing.read())

    def _fill(self) -> bool:
        size = self._socket.readinto(self._buffer)
        self._overhead_bytes += size
        if self._overhead_bytes > MAX_OVERHEAD_BYTES:
            raise OSError("the server sends TLS records without content")
        self._incoming.write(self._buffer[:size])
        return size > 0

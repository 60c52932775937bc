"""Frames (wire/data.py) over TLS on a non-blocking socket, driven by callbacks of the event loop.

asyncio's TLS transport copies each byte several more times, and cannot receive into a buffer that is chosen per frame.
Here, OpenSSL reads and writes the socket itself. It encrypts a large payload from the sender's buffer, and decrypts it
into its final one.

Frames are sent and received strictly in order, even if their payloads use the companion. Each direction therefore
waits for only one socket at a time, and the two sockets cannot block each other.
"""

from __future__ import annotations

import asyncio
import hashlib
import socket
import ssl
from abc import ABC, abstractmethod
from collections import deque
from typing import Any

import msgpack

from raftmft.store.chunk_memory import CHUNK_MEMORY
from raftmft.store.contentkeys import Buffer
from raftmft.store.format import MAX_CHUNK, RECORD_HEADER
from raftmft.tls_socket import clear_tls_errors
from raftmft.wire.data import BYPASSES, ENCRYPTED, HEADER
from raftmft.wire.frames import FrameError, unpack

MAX_SMALL_BYTES = 65 << 10
"""A payload up to this size is sent together with its header. A larger one is received into CHUNK_MEMORY."""
RECORD_BYTES = 16 << 10
"""The most plaintext in one TLS record."""
MAX_TURN_BYTES = 4 << 20
"""After receiving this much, a stream lets the event loop serve others."""
MAX_BATCHED = 16
"""The number of small frames that may wait until the input has been handled."""
_NOTHING = memoryview(b"")
"""Replaces a view that has become empty, which would keep its buffer in use."""
_pack = msgpack.Packer().pack

# These are plain tuples, because a NamedTuple would cost a call for each frame.
_QueuedFrame = tuple[int, int, bytes, Buffer, bool]
"""The kind, the number, the packed value, the payload, and whether that is encrypted."""
_ArrivingFrame = tuple[int, int, int, object, memoryview]
"""The arguments of `FrameStream._received`."""


class FrameStream(ABC):
    """One end of a data connection. A failure closes it and calls `_closed`, and is not raised to the caller."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket: ssl.SSLSocket | None = None
        self._companion: socket.socket | None = None
        self._reading: socket.socket | None = None
        self._blocked: socket.socket | None = None
        """The socket that does not accept more output at present."""
        self._queue: deque[_QueuedFrame] = deque()
        self._heads = _NOTHING
        """The unsent headers and small payloads. At most one large payload follows them, by TLS or the companion."""
        self._to_encrypt = self._to_bypass = _NOTHING
        self._plaintext = b""
        """The decrypted input that has not been handled yet."""
        self._frame: _ArrivingFrame | None = None
        """The frame whose large payload is arriving."""
        self._filled = 0
        """The bytes of that payload that have arrived."""
        self._is_paused = False
        self._is_paired = False
        """Whether the companion may carry payloads."""
        self._is_receiving = False
        self.fingerprint = ""
        """The fingerprint of the peer's certificate, once the handshake is complete."""
        self.is_direct = False
        self.is_closed = False
        self._window_bytes = 0
        self.silent_checks = 0
        """Reset whenever the peer sends data, or takes data that had to wait."""

    @abstractmethod
    def _authenticated(self) -> None:
        """Called when `fingerprint` is known, before any frame is sent or received. Raises FrameError to refuse it."""

    @abstractmethod
    def _received(self, kind: int, flags: int, number: int, value: object, payload: memoryview) -> None:
        """Handles a frame. Raises FrameError to close the connection."""

    @abstractmethod
    def _closed(self, reason: str) -> None:
        """Called once, when the connection has ended."""

    def _must_pause(self) -> bool:
        """Returns whether no further frame may be received until `_resume` is called or the output has been sent."""
        return False

    def _is_withdrawn(self, number: int) -> bool:
        """Returns whether the queued frame with this number is to be dropped."""
        return False

    def start(self, connected: socket.socket, context: ssl.SSLContext) -> None:
        """Takes over a socket whose opening has been exchanged, and begins the handshake."""
        is_server = context.protocol == ssl.PROTOCOL_TLS_SERVER
        try:
            self._socket = context.wrap_socket(connected, server_side=is_server, do_handshake_on_connect=False)
            self._socket.getpeername()  # after a reset, `ssl` takes the socket for one that has yet to connect
        except OSError as error:
            connected.close()
            return self.close(reason_of(error))
        self.limit_window(self._window_bytes)
        # OpenSSL returns one record per call, so the Python wrapper around its function would run 64 times per chunk.
        self._decrypt: Any = getattr(self._socket, "_sslobj", self._socket).read
        self._on_readable()

    def limit_window(self, size: int) -> None:
        """Limits the buffers of the present sockets, and thus the data in transit. 0 means no limit."""
        if self._window_bytes and not size:
            self.close("its line has become faster")  # the kernel tunes the buffers only of a new socket
        self._window_bytes = size
        for opened in (self._socket, self._companion):
            if size and opened is not None and not self.is_closed:
                opened.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)
                opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)

    def close(self, reason: str) -> None:
        """Closes the connection immediately and discards what is queued. Closing twice is harmless."""
        if self.is_closed:
            return
        self.is_closed = True
        clear_tls_errors()
        self._await_input(None)
        self._await_space(None)
        for opened in (self._socket, self._companion):
            if opened is not None:
                opened.close()
        self._queue.clear()
        self._heads = self._to_encrypt = self._to_bypass = _NOTHING
        self._frame = None
        self._closed(reason)

    # --- sending ------------------------------------------------------------------------------------------------------
    def send(self, kind: int, number: int, value: object, payload: Buffer = b"", is_encrypted: bool = False) -> None:
        """Sends or queues a frame. The payload is not copied, and must not change afterward."""
        if not self.is_closed:
            self._queue.append((kind, number, _pack(value), payload, is_encrypted))
            # Small replies to requests that have arrived together share one system call.
            if (
                self._blocked is None
                and self.fingerprint
                and (not self._is_receiving or len(payload) > RECORD_BYTES or len(self._queue) >= MAX_BATCHED)
            ):
                self._flush()

    def _flush(self) -> None:
        tls = self._socket
        assert tls is not None
        try:
            while True:
                if self._heads:
                    self._heads = self._heads[tls.write(self._heads) :] or _NOTHING
                elif self._to_encrypt:
                    self._to_encrypt = self._to_encrypt[_write_corked(tls, self._to_encrypt) :] or _NOTHING
                elif self._to_bypass and self._companion is not None:
                    self._to_bypass = self._to_bypass[self._companion.send(self._to_bypass) :] or _NOTHING
                elif self._queue:
                    self._take_queued()
                else:
                    break
        except ssl.SSLWantWriteError:
            self._await_space(tls)
        except BlockingIOError:
            self._await_space(self._companion)
        except OSError as error:
            self.close(reason_of(error))
        else:
            if self._blocked is not None:
                self._await_space(None)
                self._resume()

    def _take_queued(self) -> None:
        """Prepares the next frames for sending, up to the first one with a large payload."""
        heads = b""
        while self._queue and not self._to_encrypt and not self._to_bypass and len(heads) < MAX_SMALL_BYTES:
            kind, number, value, payload, is_encrypted = self._queue.popleft()
            if self._is_withdrawn(number):
                continue
            flags = ENCRYPTED if is_encrypted else 0
            length = len(payload)
            if length > MAX_SMALL_BYTES:
                if is_encrypted and self.is_direct and self._is_paired:
                    flags |= BYPASSES
                    self._to_bypass = memoryview(payload)
                else:
                    self._to_encrypt = memoryview(payload)
                payload = b""
            heads += HEADER.pack(kind, flags, len(value), number, length) + value + payload
        self._heads = memoryview(heads)

    def _await_space(self, target: socket.socket | None) -> None:
        if target is not self._blocked:
            if self._blocked is not None:
                self._loop.remove_writer(self._blocked.fileno())
            if target is not None:
                self._loop.add_writer(target.fileno(), self._on_writable)
            self._blocked = target

    def _on_writable(self) -> None:
        self.silent_checks = 0
        self._flush()

    # --- receiving ----------------------------------------------------------------------------------------------------
    def _resume(self) -> None:
        if self._is_paused:
            self._is_paused = False
            self._loop.call_soon(self._on_readable)

    def _await_input(self, source: socket.socket | None) -> None:
        if self._reading is not None:
            self._loop.remove_reader(self._reading.fileno())
        if source is not None:
            self._loop.add_reader(source.fileno(), self._on_readable)
        self._reading = source

    def _on_readable(self) -> None:
        self.silent_checks = 0
        self._is_receiving = True
        try:
            source = self._process()
        except (OSError, FrameError) as error:
            self.close(reason_of(error))
            return
        except BaseException:
            self.close("an internal error occurred")
            raise
        finally:
            self._is_receiving = False
        if not self.is_closed:
            if source is not self._reading:
                self._await_input(source)
            if self._blocked is None and self._queue and self.fingerprint:
                self._flush()

    def _process(self) -> socket.socket | None:
        """Handles the input that has arrived. Returns the socket to wait for, or None if there is none for now."""
        tls = self._socket
        assert tls is not None
        left_bytes = MAX_TURN_BYTES
        try:
            if not self.fingerprint and not self.is_closed:
                tls.do_handshake()
                self.fingerprint = hashlib.sha256(tls.getpeercert(binary_form=True) or b"").hexdigest()
                self._authenticated()
            while not self.is_closed:
                if (frame := self._frame) is not None:
                    self._fill(frame)
                    self._frame = None
                    left_bytes -= self._filled
                    self._received(*frame)
                elif self._plaintext and self._must_pause():
                    self._is_paused = True
                    break
                elif not (self._plaintext and self._take_frame()):
                    # Data that OpenSSL has buffered does not make the socket readable, so it is taken in this turn.
                    if left_bytes <= 0 and not tls.pending():
                        return tls
                    if not (record := self._decrypt(RECORD_BYTES)):
                        raise ConnectionError("the peer closed the connection")
                    self._plaintext += record
                    left_bytes -= RECORD_BYTES
        except ssl.SSLWantReadError:
            return tls
        except BlockingIOError:
            return self._companion
        return None

    def _take_frame(self) -> bool:
        """Handles the next frame in the plaintext, or prepares for its payload. Returns False if it is incomplete."""
        data = self._plaintext
        if len(data) < HEADER.size:
            return False
        kind, flags, value_length, number, length = HEADER.unpack_from(data)
        is_small = length <= MAX_SMALL_BYTES
        start = HEADER.size + value_length
        if length > MAX_CHUNK or (flags & BYPASSES and (is_small or self._companion is None)):
            raise FrameError("a frame has an invalid header")
        if len(data) < (start + length if is_small else start):
            return False
        end = start if flags & BYPASSES else start + length
        value = unpack(data[HEADER.size : start])
        arrived = memoryview(data)[start:end]
        self._plaintext = data[end:]
        if is_small:
            self._received(kind, flags, number, value, arrived)
        else:
            # The gap lets the receiver put the header of the chunk's record in front of the payload.
            payload = CHUNK_MEMORY.take()[RECORD_HEADER : RECORD_HEADER + length]
            self._filled = len(arrived)
            payload[: self._filled] = arrived
            self._frame = (kind, flags, number, value, payload)
        return True

    def _fill(self, frame: _ArrivingFrame) -> None:
        """Fills the rest of the payload. Raises SSLWantReadError or BlockingIOError if that needs more input."""
        _, flags, _, _, payload = frame
        companion = self._companion if flags & BYPASSES else None
        decrypt = self._decrypt
        length = len(payload)
        while (filled := self._filled) < length:
            count = companion.recv_into(payload[filled:]) if companion else decrypt(length - filled, payload[filled:])
            if not count:
                raise ConnectionError("the peer closed the connection")
            self._filled = filled + count


def _write_corked(tls: ssl.SSLSocket, data: memoryview) -> int:
    """Writes a large payload. OpenSSL sends each record separately, so the kernel is asked to join them into packets.

    After SSLWantWriteError, call it again with the same data. OpenSSL knows how much of it has been sent.
    """
    tls.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
    try:
        return tls.write(data)
    finally:
        tls.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)


def reason_of(error: Exception) -> str:
    """Returns a short description of a connection's failure. OpenSSL's own messages contain source file names."""
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return "the peer closed the connection"
    if isinstance(error, ssl.SSLError):
        detail = getattr(error, "verify_message", None) or getattr(error, "reason", None) or "no reason given"
        return f"TLS failed: {detail.lower().replace('_', ' ')}"
    return getattr(error, "strerror", None) or str(error) or "it timed out"

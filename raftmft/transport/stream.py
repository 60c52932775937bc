"""Frames (wire/data.py) over TLS on a non-blocking socket, driven by callbacks of the event loop.

asyncio's TLS transport copies each byte several more times, and cannot receive into a buffer that is chosen per frame.
Here, a large payload is encrypted in pieces that fit into the CPU's cache, and decrypted into its final buffer.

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
from raftmft.wire.data import BYPASSES, ENCRYPTED, HEADER
from raftmft.wire.frames import FrameError, unpack

MAX_SMALL_BYTES = 65 << 10
"""A payload up to this size is sent together with its header. A larger one is received into CHUNK_MEMORY."""
PIECE_BYTES = 256 << 10
RECORD_BYTES = 16 << 10
MAX_READS_A_TURN = 16
MAX_BATCHED = 16
"""The number of small frames that may wait until the input has been handled."""
_NOTHING = memoryview(b"")
_CIPHERTEXT = memoryview(bytearray(PIECE_BYTES + RECORD_BYTES))
"""Shared by all streams, because each passes its content to OpenSSL immediately."""
_pack = msgpack.Packer().pack


class FrameStream(ABC):
    """One end of a data connection. A failure closes it and calls `_closed`, and is not raised to the caller."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket | None = None
        self._companion: socket.socket | None = None
        self._reading: socket.socket | None = None
        self._blocked: socket.socket | None = None
        """The socket that does not accept more output at present."""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._queue: deque[tuple[int, int, bytes, Buffer, bool]] = deque()
        self._unsent = self._to_encrypt = self._to_bypass = _NOTHING
        self._plaintext = b""
        self._frame: tuple[int, int, int, Any, memoryview] | None = None
        """The frame whose large payload is arriving."""
        self._filled = 0
        self._is_paused = self._is_paired = self._is_receiving = False
        self.fingerprint = ""
        """That of the peer's certificate, once the handshake is complete."""
        self.is_direct = self.is_closed = False
        self._window_bytes = 0
        self.silent_checks = 0
        """Reset whenever the peer sends data, or takes data that had to wait."""

    @abstractmethod
    def _authenticated(self) -> None:
        """Called when `fingerprint` is known, before any frame is sent or received. Raises FrameError to refuse it."""

    @abstractmethod
    def _received(self, kind: int, flags: int, number: int, value: Any, payload: memoryview) -> None:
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
        self._socket = connected
        self.limit_window(self._window_bytes)
        self._tls = context.wrap_bio(self._incoming, self._outgoing, context.protocol == ssl.PROTOCOL_TLS_SERVER)
        # OpenSSL returns one record per call, so the Python wrapper around its function would run 64 times per chunk.
        self._decrypt: Any = getattr(self._tls, "_sslobj", self._tls).read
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
        self._await_input(None)
        self._await_space(None)
        for opened in (self._socket, self._companion):
            if opened is not None:
                opened.close()
        self._queue.clear()
        self._unsent = self._to_encrypt = self._to_bypass = _NOTHING
        self._frame = None
        self._closed(reason)

    # --- sending ------------------------------------------------------------------------------------------------------
    def send(self, kind: int, number: int, value: Any, payload: Buffer = b"", is_encrypted: bool = False) -> None:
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
        target = self._socket
        try:
            while True:
                target = self._socket if self._unsent else self._companion
                if self._unsent and target is not None:
                    self._unsent = self._unsent[target.send(self._unsent) :] or _NOTHING
                elif self._to_bypass and target is not None:
                    self._to_bypass = self._to_bypass[target.send(self._to_bypass) :] or _NOTHING
                elif self._to_encrypt or self._outgoing.pending or (self._queue and self.fingerprint):
                    self._encrypt_piece()
                else:
                    break
        except BlockingIOError:
            self._await_space(target)
        except OSError as error:
            self.close(reason_of(error))
        else:
            if self._blocked is not None:
                self._await_space(None)
                self._resume()

    def _encrypt_piece(self) -> None:
        """Encrypts about PIECE_BYTES of the next frames into `_unsent`."""
        while (
            self._queue
            and self.fingerprint
            and not self._to_encrypt
            and not self._to_bypass
            and self._outgoing.pending < PIECE_BYTES
        ):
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
            head = HEADER.pack(kind, flags, len(value), number, length) + value + payload
            while head:
                head = head[self._tls.write(head) :]
        if rest := self._to_encrypt:
            piece = rest[:PIECE_BYTES] if len(rest) > PIECE_BYTES + RECORD_BYTES else rest
            self._to_encrypt = rest[self._tls.write(piece) :] or _NOTHING  # an empty view would keep the buffer in use
        self._unsent = memoryview(self._outgoing.read())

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
            source = self._reading or self._process()
            for _ in range(MAX_READS_A_TURN):
                if source is None:
                    break
                is_drained = self._read(source)
                previous, source = source, self._process()
                if is_drained and source is previous:
                    break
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
            if self._blocked is None and (self._queue or self._outgoing.pending):
                self._flush()

    def _read(self, source: socket.socket) -> bool:
        """Reads the socket once, and returns whether it has no more data."""
        room = _CIPHERTEXT if source is self._socket or self._frame is None else self._frame[-1][self._filled :]
        try:
            count = source.recv_into(room)
        except BlockingIOError:
            return True
        if not count:
            raise ConnectionError("the peer closed the connection")
        if room is _CIPHERTEXT:
            self._incoming.write(room[:count])
        else:
            self._filled += count
        return count < len(room)

    def _process(self) -> socket.socket | None:
        """Handles the input that has been read. Returns the socket to read next, or None if there is none for now."""
        try:
            if not self.fingerprint and not self.is_closed:
                self._tls.do_handshake()
                self.fingerprint = hashlib.sha256(self._tls.getpeercert(binary_form=True) or b"").hexdigest()
                self._authenticated()
            while not self.is_closed:
                if (frame := self._frame) is not None:
                    if not frame[1] & BYPASSES:
                        self._decrypt_into(frame[-1])
                    elif self._filled < len(frame[-1]):
                        return self._companion
                    self._frame = None
                    self._received(*frame)
                elif self._plaintext and self._must_pause():
                    self._is_paused = True
                    break
                elif not (self._plaintext and self._take_frame()):
                    if not self._incoming.pending and not self._tls.pending():  # faster than the exception
                        return self._socket
                    if not (record := self._decrypt(RECORD_BYTES)):
                        raise ConnectionError("the peer closed the connection")
                    self._plaintext += record
        except ssl.SSLWantReadError:
            return self._socket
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
        else:  # the receiver can put the header of the chunk's record in front of it
            payload = CHUNK_MEMORY.take()[RECORD_HEADER : RECORD_HEADER + length]
            self._filled = len(arrived)
            payload[: self._filled] = arrived
            self._frame = (kind, flags, number, value, payload)
        return True

    def _decrypt_into(self, payload: memoryview) -> None:
        """Fills the rest of the payload. Raises SSLWantReadError if that needs more input."""
        decrypt = self._decrypt
        length = len(payload)
        while (filled := self._filled) < length:
            if not (count := decrypt(length - filled, payload[filled:])):
                raise ConnectionError("the peer closed the connection")
            self._filled = filled + count


def reason_of(error: Exception) -> str:
    """Returns a short description of a connection's failure. OpenSSL's own messages contain source file names."""
    if isinstance(error, ssl.SSLError):
        detail = getattr(error, "verify_message", None) or getattr(error, "reason", None) or "no reason given"
        return f"TLS failed: {detail.lower().replace('_', ' ')}"
    return getattr(error, "strerror", None) or str(error) or "it timed out"

"""TLS over a non-blocking TCP socket, using `ssl.SSLObject` directly with two MemoryBIOs and large buffers.

This is about twice as fast as trio.SSLStream, because ciphertext moves in large pieces and is decrypted directly into
the caller's buffer. One task may send while another receives, and ciphertext is sent in the order in which it was
produced. Data that TLS generates while receiving (the response to a key update) stays in the outgoing BIO until the
next send, so a receiver never waits for the peer to read.

If `uses_threads` is set, large sends and receives run in threads (socket_threads.py). The TLS object is not
thread-safe, so a lock guards it and its BIOs. The lock is held for at most one piece, and never across socket I/O.

Errors:
- trio.BrokenResourceError: the connection is unusable (closed by the peer in mid-message, invalid TLS, or a cancelled
  send).
- trio.ClosedResourceError: the stream was closed locally.
- trio.BusyResourceError: another task is already sending or receiving.
"""

from __future__ import annotations

import select
import socket
import ssl
import threading
from collections import deque
from contextlib import suppress
from functools import partial

import trio

from raftmft.cluster.certificates import fingerprint
from raftmft.cluster.socket_threads import SocketThreads, Wait
from raftmft.polling import Callback, Poller, Watch

PIECE_BYTES = 256 << 10
"""The amount of plaintext that is encrypted before it is passed to the socket. Its copies fit into the CPU's cache."""
THREAD_BYTES = 128 << 10
"""Up to this size, handing a transfer to a thread would take about as long as performing it."""
RECORD_BYTES = 16 << 10
"""The most plaintext that one TLS record carries."""
HANDSHAKE_BUFFER_BYTES = 16 << 10
"""The size of the receive buffer until `tune` is called. It is small so that unauthenticated peers cost little."""
RETIRE_BYTES = 128 << 30
"""After this much data, a connection is replaced by one with new keys. It is a third of what AES-GCM may encrypt with
one key (RFC 8446, section 5.5).
"""

Buffer = bytes | bytearray | memoryview


class PeerTlsStream:
    """One TLS connection. It takes ownership of `sock`, and sends nothing before `handshake`."""

    def __init__(self, sock: socket.socket, context: ssl.SSLContext, *, server_side: bool) -> None:
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._sock = sock
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)
        self._ciphertext = memoryview(bytearray(HANDSHAKE_BUFFER_BYTES))
        self._unsent = memoryview(b"")
        self._sending = False
        self._receiving = False
        self._broken = False
        self._closed = False
        self._is_drained = False  # the last read emptied the socket, so wait before reading again
        self._watch: Watch | None = None
        self._lock = threading.Lock()
        self._threads = SocketThreads(sock)
        self.uses_threads = False
        """Whether large transfers run in threads. `receive_now` must then not be used."""
        self.moved_bytes = 0

    async def handshake(self, timeout_s: float) -> None:
        """Performs the TLS handshake. On any failure, the caller must close the stream.

        Raises trio.TooSlowError after `timeout_s`, and BrokenResourceError with the reason if the peer's certificate or
        protocol is refused. A TLS 1.3 client finishes before the server has checked its certificate, so it learns of a
        refusal only when it next receives.
        """
        with trio.fail_after(timeout_s):
            while True:
                try:
                    self._tls.do_handshake()
                except ssl.SSLWantReadError:
                    await self._drain()
                    if not await self._receive_ciphertext():
                        raise trio.BrokenResourceError("the peer closed during the TLS handshake") from None
                except ssl.SSLError as error:
                    # The alert gives the peer the reason. It is not worth waiting for if the socket is full.
                    self._flush_now()
                    raise trio.BrokenResourceError(f"TLS handshake refused: {_reason(error)}") from None
                else:
                    await self._drain()
                    return

    def tune(self, buffer_bytes: int, *, user_timeout_s: float) -> None:
        """Sets the size of the receive buffer and the TCP user timeout. No other task may be receiving.

        The connection breaks if the peer accepts no data for `user_timeout_s`, because it is dead, unreachable or not
        reading.
        """
        self._ciphertext = memoryview(bytearray(buffer_bytes))
        self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(user_timeout_s * 1000))

    def limit_window(self, size: int) -> None:
        """Limits the socket's buffers, and thus the data in transit. The kernel never tunes them again."""
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            self._sock.setsockopt(socket.SOL_SOCKET, option, size)

    def peer_fingerprint(self) -> str:
        """Returns the fingerprint of the peer's certificate, as in the member list. Requires a finished handshake."""
        return fingerprint(self.peer_certificate())

    def peer_certificate(self) -> bytes:
        """Returns the peer's certificate in DER format. Requires a finished handshake."""
        der = self._tls.getpeercert(binary_form=True)
        if not der:
            raise trio.BrokenResourceError("the peer presented no certificate")
        return der

    @property
    def idle(self) -> bool:
        """Whether no send is in progress and no data is queued, so that `send_now` may be used."""
        return not (self._sending or self._broken or self._unsent or self._outgoing.pending)

    async def send_all(self, *buffers: Buffer) -> None:
        """Passes all `buffers` to the kernel, in order. They must not change until this returns.

        Cancellation during the send leaves an incomplete TLS record, so the stream is broken and must be closed.
        """
        self._check_usable()
        if self._sending:
            raise trio.BusyResourceError("another task is sending on this stream")
        await trio.lowlevel.checkpoint_if_cancelled()
        self._sending = True
        is_complete = False
        try:
            if self._unsent or self._outgoing.pending:
                await self._drain()
            views = deque(memoryview(buffer) for buffer in buffers if buffer)
            while views:
                if self.uses_threads and sum(map(len, views)) > THREAD_BYTES:
                    await self._threads.turn(partial(self._send_pieces, views))
                    self._check_usable()
                else:
                    self._encrypt_piece(views)
                if self._unsent or self._outgoing.pending:
                    await self._drain()
            is_complete = True
        finally:
            self._sending = False
            if not is_complete:
                self._broken = True

    def send_now(self, data: Buffer) -> bool:
        """Sends as much as the kernel accepts without waiting, and returns whether that was all. Requires `idle`.

        The rest is sent by the next `send_all`, and `idle` is False until then.
        """
        if self._closed or self._broken or self._sending or self._unsent:
            self._check_usable()
            raise trio.BusyResourceError("this stream is not idle")
        self._encrypt(memoryview(data))
        self._flush_now()
        return not self._unsent

    def try_send(self, data: Buffer) -> bool:
        """Like `send_now`, but sends nothing and returns False unless `idle`. The next `send_all` raises any error."""
        if self._closed or not self.idle:
            return False
        with suppress(trio.BrokenResourceError):
            self.send_now(data)
        return True

    async def receive_into(self, view: memoryview) -> int:
        """Reads at least one byte into `view` and returns the count, or returns 0 if the peer has closed.

        Does not yield to other tasks while buffered data is available (at most one buffer). Cancellation loses no data.
        """
        self._check_usable()
        if self._receiving:
            raise trio.BusyResourceError("another task is receiving on this stream")
        self._receiving = True
        try:
            while True:
                filled = self._decrypt(view)
                if filled is not None:
                    return filled
                if not await self._receive_ciphertext():
                    return 0
        finally:
            self._receiving = False

    def watch(self, poller: Poller, on_readable: Callback) -> Watch:
        """Has the poller call `on_readable`, which must call `receive_now`. Closing the stream stops the watch.

        Data that an earlier receive left in the buffers causes no callback, so call `receive_now` once at the start.
        """
        self._check_usable()
        self._watch = poller.watch(self._sock.fileno(), on_readable)
        return self._watch

    def receive_now(self) -> bytes:
        """Reads the socket once without waiting, and returns all buffered plaintext, which may be none.

        Raises BrokenResourceError if the peer has closed and nothing is left.
        """
        is_at_end = False
        try:
            count = self._sock.recv_into(self._ciphertext)
            self._incoming.write(self._ciphertext[:count])
            is_at_end = not count
        except BlockingIOError:
            pass
        except OSError as error:
            raise self._failed(error) from None
        pieces = []
        try:
            has_more = self._incoming.pending or self._tls.pending()
            while has_more:
                piece = self._tls.read(RECORD_BYTES)
                if not piece:
                    is_at_end = True
                    break
                pieces.append(piece)
                has_more = self._incoming.pending  # a read of RECORD_BYTES leaves nothing in `_tls`
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            raise self._bad_input(error) from None
        if is_at_end and not pieces:
            raise trio.BrokenResourceError("the peer closed it")
        data = b"".join(pieces)
        self.moved_bytes += len(data)
        return data

    async def receive_exactly_into(self, view: memoryview) -> bool:
        """Fills `view` and returns True, or returns False if the peer closes before the first byte.

        Raises BrokenResourceError if the peer closes after that. On cancellation, the bytes read so far are in `view`
        and have been consumed, so the stream must be closed.
        """
        offset = 0
        length = len(view)
        while offset < length:
            if self.uses_threads and length - offset > THREAD_BYTES:
                count = await self._receive_in_thread(view[offset:])
                if not count:  # the event loop waits for one byte, and also detects the end of the stream
                    count = await self.receive_into(view[offset : offset + 1])
            else:
                count = await self.receive_into(view[offset:] if offset else view)
            if not count:
                if offset:
                    raise trio.BrokenResourceError("the peer closed in the middle of a message")
                return False
            offset += count
        return True

    def close(self) -> None:
        """Closes the connection immediately. Waiting tasks get ClosedResourceError. Closing twice is harmless.

        No TLS close_notify is sent, because the framing already shows where messages end.
        """
        if not self._closed:
            self._closed = True
            if self._watch is not None and not self._watch.is_stopped:
                self._watch.stop(trio.ClosedResourceError("this stream was closed"))
            if self._sock.fileno() >= 0:
                trio.lowlevel.notify_closing(self._sock)
            self._threads.close()

    # --- internals ----------------------------------------------------------------------------------------------------
    def _check_usable(self) -> None:
        if self._closed:
            raise trio.ClosedResourceError("this stream was closed")
        if self._broken:
            raise trio.BrokenResourceError("this stream has already failed")

    def _encrypt(self, view: memoryview) -> None:
        with self._lock:
            self.moved_bytes += len(view)
            try:
                while view:
                    view = view[self._tls.write(view) :]
            except ssl.SSLError as error:
                self._broken = True
                raise trio.BrokenResourceError(f"TLS failed: {_reason(error)}") from None

    def _encrypt_piece(self, views: deque[memoryview]) -> None:
        """Encrypts about PIECE_BYTES from the start of `views`, and removes them."""
        size = 0
        while views and size < PIECE_BYTES:
            view = views.popleft()
            if len(view) > PIECE_BYTES + RECORD_BYTES:  # a short rest is not worth a piece of its own
                views.appendleft(view[PIECE_BYTES:])
                view = view[:PIECE_BYTES]
            self._encrypt(view)
            size += len(view)

    def _send_pieces(self, views: deque[memoryview], wait: Wait) -> None:
        """Encrypts and sends `views` in a thread, until they are empty or the turn ends."""
        while views or self._unsent:
            if not self._unsent:
                self._encrypt_piece(views)
            self._flush_now()
            if self._unsent and not wait(select.POLLOUT):
                return

    def _decrypt(self, view: memoryview) -> int | None:
        """Decrypts into `view` and returns the byte count: 0 at end of stream, or None if more input is needed."""
        tls_read = self._tls.read
        offset = 0
        length = len(view)
        with self._lock:
            try:
                while offset < length:
                    if not self._incoming.pending and not self._tls.pending():  # ten times faster than the error
                        return offset or None
                    count = tls_read(length - offset, view[offset:])
                    if not count:
                        break
                    offset += count  # type: ignore[operator]  # with a buffer, `read` returns a count
            except ssl.SSLWantReadError:
                return offset or None
            except ssl.SSLError as error:
                raise self._bad_input(error) from None
            finally:
                self.moved_bytes += offset
        return offset

    async def _receive_in_thread(self, view: memoryview) -> int:
        self._check_usable()
        if self._receiving:
            raise trio.BusyResourceError("another task is receiving on this stream")
        self._receiving = True
        try:
            count = await self._threads.turn(partial(self._receive_pieces, view))
        finally:
            self._receiving = False
        self._check_usable()
        return count

    def _receive_pieces(self, view: memoryview, wait: Wait) -> int:
        """Receives into `view` in a thread, until it is full or the turn or the stream ends. Returns the byte count."""
        offset = 0
        while (count := self._decrypt(view[offset:])) != 0:
            if count is not None:
                offset += count
            if offset == len(view):
                break
            if self._is_drained and not wait(select.POLLIN):
                break  # the turn has ended
            if self._read_socket() == 0:
                break  # the stream has ended
        return offset

    def _read_socket(self) -> int | None:
        """Reads ciphertext without waiting. Returns the byte count: 0 at end of stream, or None if there is none."""
        try:
            count = self._sock.recv_into(self._ciphertext)
        except BlockingIOError:
            self._is_drained = True
            return None
        except OSError as error:
            raise self._failed(error) from None
        self._is_drained = count < len(self._ciphertext)
        with self._lock:
            self._incoming.write(self._ciphertext[:count])
        return count

    async def _receive_ciphertext(self) -> int:
        """Waits for ciphertext and returns its size, or 0 at end of stream. Always yields to other tasks."""
        while True:
            waited = self._is_drained
            if waited:
                await trio.lowlevel.wait_readable(self._sock)
                self._check_usable()
            if (count := self._read_socket()) is not None:
                break
        if not waited:
            await trio.lowlevel.checkpoint()
            self._check_usable()
        return count

    async def _drain(self) -> None:
        """Passes all ciphertext to the kernel. Always yields to other tasks."""
        waited = False
        while self._unsent or self._outgoing.pending:
            if not self._unsent:
                with self._lock:
                    self._unsent = memoryview(self._outgoing.read())
            try:
                self._unsent = self._unsent[self._sock.send(self._unsent) :]
            except BlockingIOError:
                await trio.lowlevel.wait_writable(self._sock)
                waited = True
                self._check_usable()
            except OSError as error:
                raise self._failed(error) from None
        if not waited:
            await trio.lowlevel.cancel_shielded_checkpoint()
            self._check_usable()

    def _flush_now(self) -> None:
        """Passes as much ciphertext to the kernel as it accepts without waiting."""
        if not self._unsent:
            with self._lock:
                self._unsent = memoryview(self._outgoing.read())
        try:
            if self._unsent:
                self._unsent = self._unsent[self._sock.send(self._unsent) :]
        except BlockingIOError:
            return
        except OSError as error:
            raise self._failed(error) from None

    def _bad_input(self, error: ssl.SSLError) -> Exception:
        self._broken = True
        reason = _reason(error)
        if "alert" in reason and ("certificate" in reason or "unknown ca" in reason):
            return trio.BrokenResourceError(f"the peer refused this host's certificate: {reason}")
        return trio.BrokenResourceError(f"bad TLS from the peer: {reason}")

    def _failed(self, error: OSError) -> Exception:
        if self._closed:
            return trio.ClosedResourceError("this stream was closed")
        self._broken = True
        return trio.BrokenResourceError(f"the connection failed: {error.strerror or error}")


def _reason(error: ssl.SSLError) -> str:
    """Returns a short reason. OpenSSL's own messages contain source file names."""
    return getattr(error, "verify_message", None) or (error.reason or str(error)).lower().replace("_", " ")

"""A data connection, from the request for its port until a transfer takes it.

Some clients send their command only after the TLS handshake, and others begin the handshake only after the reply 150.
The handshake therefore begins with the client's first byte, whether or not the transfer is known by then. Some clients
omit it if they have nothing to send or expect nothing (`TlsStream.skip_handshake`).
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time

from raftmft.protocols import tls_failures
from raftmft.protocols.ftp import data_ports, limits, session_reuse
from raftmft.protocols.ftp.data_links import DOWNLOAD, UPLOAD
from raftmft.protocols.ftp.data_ports import DataPortError, PassivePort
from raftmft.protocols.ftp.relayed_ports import NO_ENTRY, TRANSFER_LIMIT_S, RelayedPort
from raftmft.protocols.ftp.replies import CommandFailed
from raftmft.protocols.ftp.session import FtpSession
from raftmft.protocols.tls import ConnectionLost, HandshakeFailed, TlsStream

_NOT_BEGUN = "not_begun", "the connection was silent or cut; check the client's TLS settings, and firewalls on the way"


class DataConnection:
    """Implements `DataPort` of session.py. In active mode, `port` is the client's address."""

    def __init__(self, session: FtpSession, port: PassivePort | RelayedPort | tuple[str, int]) -> None:
        self._session = session
        self._port = port
        self._loop = asyncio.get_running_loop()
        self._stream: TlsStream | None = None
        self._direction = b""
        self._has_transfer = asyncio.Event()
        self._may_begin = asyncio.Event()
        self._has_told_entry = self._has_begun_early = self._is_unrelated = False
        self._entry_timeout: asyncio.Timeout | None = None
        self._opening = asyncio.create_task(self._open())
        self._opening.add_done_callback(lambda task: task.cancelled() or task.exception())  # it may never be taken
        if session_reuse.is_required(session) or session.tls.is_resuming:
            session.control.stream.add_ticket()  # some clients use each ticket only once

    async def take(self, *, is_upload: bool) -> TlsStream:
        """Returns the connection, which the caller then owns. Raises CommandFailed. `close` must follow in any case."""
        self._direction = UPLOAD if is_upload else DOWNLOAD
        self._has_transfer.set()
        self._may_begin.set()
        if isinstance(self._port, PassivePort):
            self._port.expect()
        self._tell_entry()
        try:
            stream = await self._opening
        except DataPortError as error:
            raise CommandFailed(425, str(error)) from None
        except ConnectionLost as error:
            raise CommandFailed(425, f"The data connection has no TLS session: {error}") from None
        if stream.is_tls:
            await self._check_identity(stream)
        self._stream = None
        return stream

    def close(self) -> None:
        """Releases the port, and closes a connection that `take` has not returned."""
        self._opening.cancel()
        if isinstance(self._port, PassivePort):
            self._port.close()
        elif isinstance(port := self._port, RelayedPort):
            port.release()
            self._opening.add_done_callback(lambda _: port.close())  # the event loop may still be watching the link
        if self._stream is not None:
            self._stream.abort()

    async def _open(self) -> TlsStream:
        session = self._session
        connection = await self._socket()
        try:
            await self._await_beginning(connection)
            stream = TlsStream(
                session.tls.context if session.protects_data else None,
                max_unsent_bytes=0,
                reads_after_reset=session.protects_data,
            )
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except BaseException:
            connection.close()
            raise
        try:
            await self._loop.connect_accepted_socket(lambda: stream, connection)
        except OSError as error:
            connection.close()
            raise DataPortError(f"The data connection has failed: {error.strerror}") from None
        self._stream = stream
        self._tell_entry()
        if stream.is_tls:
            await self._secure(stream)
        return stream

    async def _socket(self) -> socket.socket:
        session = self._session
        if isinstance(self._port, PassivePort):
            return await self._port.connection()
        if isinstance(self._port, tuple):
            await self._has_transfer.wait()
            if session.entry is None:
                return await data_ports.connect(session.settings, session.client, *self._port)
            self._port = await session.entry.connect(*self._port)
        try:
            async with asyncio.timeout(None) as self._entry_timeout:
                self._tell_entry()
                return await self._port.connection()
        except TimeoutError:
            raise DataPortError(NO_ENTRY) from None
        finally:
            self._entry_timeout = None

    def _tell_entry(self) -> None:
        """Sends the direction of a relayed transfer once it is known, through whatever has the link at that moment."""
        if not isinstance(self._port, RelayedPort) or not self._direction or self._has_told_entry:
            return
        if self._stream is not None:
            self._stream.write_plain(self._direction)
            self._has_told_entry = True
        elif self._entry_timeout is not None:
            self._entry_timeout.reschedule(self._loop.time() + TRANSFER_LIMIT_S)
            self._port.expect(self._direction)
            self._has_told_entry = True

    async def _await_beginning(self, connection: socket.socket) -> None:
        """Waits for the transfer or for a handshake. Until then, the client may still send PROT."""
        if not self._direction:
            self._loop.add_reader(connection.fileno(), self._may_begin.set)
            try:
                await self._may_begin.wait()
            finally:
                self._loop.remove_reader(connection.fileno())
        self._has_begun_early = not self._direction
        if not self._session.protects_data:
            await self._has_transfer.wait()

    async def _secure(self, stream: TlsStream) -> None:
        # Go begins the handshake of an upload only when its source has produced the first byte.
        limit_s = limits.STALL_LIMIT_S if self._direction == UPLOAD else limits.HANDSHAKE_LIMIT_S
        tls = self._session.tls
        is_checked = session_reuse.is_checked(self._session)
        try:  # A connection from someone else must not obtain a session that passes for that of the login.
            await stream.handshake(
                time.monotonic() + limit_s,
                defers_tickets=True,
                on_new_session=self._unrelated_context if is_checked else None,
            )
        except ConnectionLost as error:
            if not self._has_begun_early and stream.skip_handshake():
                return
            cause = tls_failures.cause_of(tls_failures.DATA, stream, error, tls.offer) or _NOT_BEGUN
            stream.abort()
            if not isinstance(error, HandshakeFailed):  # clients drop the connection when their command is refused
                await self._has_transfer.wait()
            self._record(*cause)
            raise
        tls.is_resuming |= stream.is_resumed
        self._is_unrelated |= not stream.is_resumed
        self._session.has_reused |= not self._is_unrelated

    def _unrelated_context(self) -> ssl.SSLContext:
        self._is_unrelated = True
        return self._session.tls.unrelated_context

    async def _check_identity(self, stream: TlsStream) -> None:
        session = self._session
        if stream.peer_certificate != session.control.stream.peer_certificate:
            self._record("client_certificate", "the client must present the certificate of its control connection")
            raise CommandFailed(522, "The data connection must have the client certificate of the control connection")
        if self._is_unrelated or stream.has_skipped_handshake:
            await session_reuse.check(session, stream)

    def _record(self, reason: str, text: str) -> None:
        session = self._session
        assert session.user is not None
        tls_failures.log_failure(tls_failures.DATA, session.client.address, reason, text, session.user.user)

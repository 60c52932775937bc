"""One use of a data connection, during which the control connection is still read.

A transfer has its own FileSession, so that ABOR can wake an operation that waits for bandwidth or memory without ending
the login. File operations are never cancelled. They fail when the transfer is interrupted.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Awaitable, Callable
from types import TracebackType

from raftmft.files.errors import FILE_ERRORS
from raftmft.logs.lines import fields
from raftmft.protocols.ftp import data_ports, limits
from raftmft.protocols.ftp.data_ports import DataPortError, PassivePort
from raftmft.protocols.ftp.replies import CommandFailed, Reply
from raftmft.protocols.ftp.session import Session
from raftmft.protocols.tls import ConnectionLost, TlsStream

log = logging.getLogger(__name__)

PATIENCE = limits.STALL_LIMIT_S, 1
"""The arguments with which a data connection waits for the client to read."""
SETTLE_TURNS = 4
"""The turns of the event loop in which input that the kernel already has reaches `Control.watch`."""


class Transfer:
    """An asynchronous context manager. Leaving it ends whatever is still open as interrupted.

    Within it, ConnectionLost refers to the data connection, and becomes the reply 426.
    """

    def __init__(self, session: Session, *, is_upload: bool = False) -> None:
        assert session.user is not None
        self._session, self._is_upload = session, is_upload
        self.files = session.host.file_session(session.user)
        self.bytes = 0
        """How much has been transferred, for STAT."""
        self._stream: TlsStream | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None
        self._is_interrupted = self._keeps_files = False

    async def __aenter__(self) -> Transfer:
        session = self._session
        if session.data_port is None:
            raise CommandFailed(425, "Send EPSV or PASV first")
        if not session.protects_data and not session.settings.allows_plain(session.client):
            raise CommandFailed(521, "Data connections must be encrypted; send PBSZ 0 and PROT P first")
        session.interrupt = self._interrupt
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: TracebackType | None) -> None:
        if self._connecting is not None:  # after a refusal, a client would report the closed port instead of the reply
            self._session.set_data_port(None)
        await self.stop_watching()
        if self._stream is not None:
            self._stream.abort()
        if not self._keeps_files:
            await self.files.close()
        self._session.interrupt = None
        if self._is_interrupted and isinstance(error, (ConnectionLost, CommandFailed, *FILE_ERRORS)):
            raise CommandFailed(426, "The transfer was aborted") from None
        if isinstance(error, ConnectionLost):
            raise CommandFailed(426, f"The transfer is incomplete: {error}") from None

    async def connect(self, announcement: str | bytes) -> TlsStream:
        """Sends the reply 150, and returns the data connection. Raises CommandFailed or ConnectionLost."""
        session = self._session
        self._check()
        session.control.reply_now(Reply(150, announcement))
        self._watching = asyncio.create_task(session.control.watch(self._interrupt, self._status))
        self._connecting = asyncio.create_task(self._connect())
        await asyncio.wait([self._connecting])
        if not self._connecting.cancelled():
            self._connecting.result()
        self._check()
        assert self._stream is not None
        return self._stream

    async def settle(self, grace_s: float) -> None:
        """Raises ConnectionLost if the client has sent ABOR or left, by now or within `grace_s`.

        A client that gives up often closes the data connection in the same way as one that has finished.
        """
        if grace_s:
            await asyncio.sleep(grace_s)
        for _ in range(SETTLE_TURNS):
            await asyncio.sleep(0)
        await self.stop_watching()
        self._check()

    @property
    def is_interrupted(self) -> bool:
        """Whether the client has sent ABOR, or the session has ended."""
        return self._is_interrupted

    async def stop_watching(self) -> None:
        """Leaves further commands to the control connection's own task."""
        if self._watching is not None:
            watching, self._watching = self._watching, None
            watching.cancel()
            await asyncio.wait([watching])

    def close_later(self, ending: Callable[[TlsStream], Awaitable[None]] | None = None) -> None:
        """Closes the data connection in the background, so that the reply does not wait for the client to close it.

        If there is an `ending`, it runs first, and the transfer's files stay open until it has returned.
        """
        stream, closing = self._stream, self._session.closing
        if stream is None:
            return
        self._stream, self._keeps_files = None, ending is not None
        still_open = [other for other in closing if not other.is_lost]
        if len(still_open) >= limits.MAX_CLOSING:
            still_open[0].abort()
        closing[stream] = self._session.host.spawn(self._close(stream, ending))

    async def _close(self, stream: TlsStream, ending: Callable[[TlsStream], Awaitable[None]] | None) -> None:
        try:
            await (stream.close(limits.LINGER_S) if ending is None else ending(stream))
        finally:
            stream.abort()
            if ending is not None:
                await self.files.close()
            del self._session.closing[stream]

    async def _data_socket(self) -> socket.socket:
        session, port = self._session, self._session.data_port
        assert port is not None
        if isinstance(port, PassivePort):
            return await port.accept()
        if isinstance(port, tuple):
            if session.entry is None:
                return await data_ports.connect(session.settings, session.client, *port)
            port = await session.entry.connect(*port)
        return await port.accept(is_upload=self._is_upload)

    async def _connect(self) -> None:
        session = self._session
        try:
            connection = await self._data_socket()
        except DataPortError as error:
            raise CommandFailed(425, str(error)) from None
        stream = self._new_stream()
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await asyncio.get_running_loop().connect_accepted_socket(lambda: stream, connection)
        except OSError as error:
            connection.close()
            raise CommandFailed(425, f"The data connection has failed: {error.strerror}") from None
        self._stream = stream
        if stream.is_tls:
            await self._secure(stream)
        elif session.control.stream.is_tls and not session.has_logged_plain_data:
            session.has_logged_plain_data = True
            user = self.files.user
            log.info("FTP session %d has logged in with TLS, but transfers data without it (PROT C)", user.id,
                     extra=fields(**user.about))

    def _new_stream(self) -> TlsStream:
        session, context = self._session, self._session.context
        tickets = context.num_tickets
        # A client that uploads never reads. If it closes with a TLS 1.3 ticket unread, its kernel resets the connection
        # and discards the end of the file.
        if self._is_upload:
            context.num_tickets = 0
        try:
            return TlsStream(context if session.protects_data else None, max_unsent_bytes=0,
                             reads_after_reset=session.protects_data)
        finally:
            context.num_tickets = tickets

    async def _secure(self, stream: TlsStream) -> None:
        session = self._session
        try:
            await stream.handshake(time.monotonic() + limits.HANDSHAKE_LIMIT_S)
        except ConnectionLost as error:
            raise CommandFailed(425, f"The data connection has no TLS session: {error}") from None
        if session.settings.requires_session_reuse and not stream.is_resumed:
            raise CommandFailed(522, "The data connection must reuse the TLS session of the control connection")
        if stream.peer_certificate != session.control.stream.peer_certificate:
            raise CommandFailed(522, "The data connection must have the client certificate of the control connection")

    def _status(self) -> Reply:
        return Reply(213, f"{self.bytes} bytes have been transferred so far")

    def _interrupt(self) -> None:
        self._is_interrupted = True
        if self._connecting is not None:
            self._connecting.cancel()
        if self._stream is not None:
            self._stream.abort()
        if not self._keeps_files:
            self.files.connection_lost()

    def _check(self) -> None:
        if self._is_interrupted:
            raise ConnectionLost("the transfer was interrupted")

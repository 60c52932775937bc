"""One use of a data connection, during which the control connection is still read.

A transfer has its own FileSession, so that ABOR can wake an operation that waits for bandwidth or memory without ending
the login. File operations are never cancelled. They fail when the transfer is interrupted.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from types import TracebackType

from raftmft.files.errors import FILE_ERRORS
from raftmft.logs.lines import fields
from raftmft.protocols.ftp import limits
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.ftp.session import FtpSession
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

    def __init__(self, session: FtpSession, *, is_upload: bool = False) -> None:
        assert session.user is not None
        self._session = session
        self._is_upload = is_upload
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
        session.control.reply_now(FtpReply(150, announcement))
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
            watching = self._watching
            self._watching = None
            watching.cancel()
            await asyncio.wait([watching])

    def close_later(self, ending: Callable[[TlsStream], Awaitable[None]] | None = None) -> None:
        """Closes the data connection in the background, so that the reply does not wait for the client to close it.

        If there is an `ending`, it runs first, and the transfer's files stay open until it has returned.
        """
        stream = self._stream
        closing = self._session.closing
        if stream is None:
            return
        self._stream = None
        self._keeps_files = ending is not None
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

    async def _connect(self) -> None:
        session = self._session
        assert session.data_port is not None
        stream = self._stream = await session.data_port.take(is_upload=self._is_upload)
        if not stream.is_tls and session.control.stream.is_tls and not session.has_logged_plain_data:
            session.has_logged_plain_data = True
            user = self.files.user
            log.info(
                "FTP session %d has logged in with TLS, but transfers data without it (PROT C)",
                user.id,
                extra=fields(**user.about),
            )

    def _status(self) -> FtpReply:
        return FtpReply(213, f"{self.bytes} bytes have been transferred so far")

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

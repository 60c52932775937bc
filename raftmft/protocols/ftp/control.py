"""The control connection: reads commands and sends replies, within the limits on size, rate and time."""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from raftmft.protocols.ftp import limits
from raftmft.protocols.ftp.contexts import SessionTls
from raftmft.protocols.ftp.parser import Command, CommandParser, LineTooLong
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.host import ProtocolTimings
from raftmft.protocols.tls import RECORD_BYTES, ConnectionLost, NotTls, TlsStream

KEEPALIVE_PROBES = 3
_SCRATCH = memoryview(bytearray(RECORD_BYTES))
"""Shared by all connections, because each copies from it before it waits again."""


def keep_alive(connection: socket.socket, period_s: float) -> None:
    """Enables TCP keepalive unless the period is 0. An FTP server sends no requests, and firewalls forget a silent
    connection.
    """
    if period_s:
        seconds = min(math.ceil(period_s), 32767)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, seconds)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, seconds)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES)


class Control:
    """One control connection. Only one task at a time may wait in its methods, and those raise ConnectionLost."""

    def __init__(
        self, connection: socket.socket, stream: TlsStream, login_limit_s: float, timings: ProtocolTimings
    ) -> None:
        self._socket = connection
        self.stream = stream
        self._timings = timings
        self._parser = CommandParser()
        self._queued: deque[Command] = deque()
        self._failure: CommandFailed | ConnectionLost | None = None
        self._idle_commands = 0
        self.deadline = time.monotonic() + login_limit_s
        """The time by which the client must have logged in, and infinite after that."""
        self.active_s = self._idle_since_s = time.monotonic()
        """When the client connected, or the last command arrived or ended."""

    @classmethod
    async def open(
        cls,
        connection: socket.socket,
        login_limit_s: float,
        keepalive_s: float,
        context: ssl.SSLContext | None,
        timings: ProtocolTimings,
    ) -> Control:
        """Takes over an accepted socket. With a context, it uses implicit TLS. Raises OSError."""
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context is None:  # some clients send ABOR as urgent data
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_OOBINLINE, 1)
        keep_alive(connection, keepalive_s)
        stream = TlsStream(context, max_unsent_bytes=0)
        stream.is_new_client = True
        control = cls(connection, stream, login_limit_s, timings)
        await asyncio.get_running_loop().connect_accepted_socket(lambda: stream, connection)
        return control

    @property
    def has_input(self) -> bool:
        """Whether the client has sent anything after the current command."""
        return self._parser.has_input or self.stream.has_input

    @property
    def has_quit(self) -> bool:
        """Whether a QUIT waits for the end of the transfer."""
        return bool(self._queued) and self._queued[-1].verb == "QUIT"

    @contextmanager
    def awaiting_node(self, on_leaving: Callable[[], None]) -> Iterator[None]:
        """Extends the time to log in by that of the block. Calls `on_leaving` if the client disconnects during it."""
        began_s = time.monotonic()
        self.stream.on_lost = self.stream.on_fin = on_leaving
        try:
            yield
        finally:
            self.stream.on_lost = self.stream.on_fin = lambda: None
            self.deadline += time.monotonic() - began_s

    async def start_tls(self, tls: SessionTls) -> None:
        """Continues with TLS. It must be called before the client can have begun its handshake."""
        with suppress(OSError):  # an urgent byte is not part of a TLS record
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_OOBINLINE, 0)
        self.stream.start_tls(tls.context)
        await self.handshake(tls)

    async def handshake(self, tls: SessionTls) -> None:
        """Performs the TLS handshake. The connection is closed if that fails."""
        try:
            await tls.handshake(self.stream, self.deadline)
        except ConnectionLost as error:
            if isinstance(error, NotTls):
                self.stream.write_plain(FtpReply(421, "A TLS handshake was expected").encode())
            self.stream.abort()
            raise

    async def next_command(self) -> Command:
        """Returns the next command. Raises CommandFailed with 421 if the client has exceeded a limit."""
        if self._failure is not None:
            raise self._failure
        return self._queued.popleft() if self._queued else await self._read()

    async def watch(self, interrupt: Callable[[], None], status: Callable[[], FtpReply]) -> None:
        """Reads commands during a transfer, until it is cancelled, which loses nothing.

        NOOP and STAT are answered, and other commands are kept for later. ABOR and the end of the connection call
        `interrupt`. QUIT does not, because it means "when the transfer has ended" (RFC 959).
        """
        try:
            while not self._queued or self._queued[-1].verb not in ("ABOR", "QUIT"):
                command = await self._read()
                if not self._queued and command in (Command("NOOP"), Command("STAT")):
                    await self.reply(status() if command.verb == "STAT" else FtpReply(200, "OK"))
                elif len(self._queued) < limits.MAX_QUEUED_COMMANDS:
                    self._queued.append(command)
                else:
                    raise CommandFailed(421, "Too many commands were sent during a transfer")
            if self._queued[-1].verb == "ABOR":
                interrupt()
        except (CommandFailed, ConnectionLost) as failure:
            self._failure = failure
            interrupt()

    def note_work(self) -> None:
        """Records that the current command concerns a file, so that it does not count as part of a flood."""
        self._idle_commands = 0

    async def reply(self, reply: FtpReply) -> None:
        """Sends a reply, and waits while the client leaves too many unread."""
        await self.send(reply.encode())

    async def send(self, data: bytes) -> None:
        """Like `reply`, for a part of one."""
        self.active_s = time.monotonic()
        self.stream.write(data)
        await self.stream.drain(min(self._timings.ftp_reply_limit_s, self.deadline - time.monotonic()), len(data))

    def reply_now(self, reply: FtpReply) -> None:
        """Sends a reply without waiting, if the connection is still open."""
        with suppress(ConnectionLost):
            self.stream.write(reply.encode())
            self.stream.flush()

    def abort(self) -> None:
        """Closes the connection. Commands that have already arrived are not executed."""
        self._failure = ConnectionLost("the connection was closed")
        self.stream.abort()

    async def _read(self) -> Command:
        if self.has_input:
            await asyncio.sleep(0)  # a client that never waits for replies would otherwise block the event loop
        try:
            while (command := self._parser.next()) is None:
                size = await self.stream.receive_into(_SCRATCH, self.deadline)
                if not size:
                    raise ConnectionLost("the client closed the connection")
                self._parser.feed(_SCRATCH[:size])
        except LineTooLong as error:
            raise CommandFailed(421, f"The line is too long: {error}") from None
        self._count_command()
        return command

    def _count_command(self) -> None:
        now = self.active_s = time.monotonic()
        if not self._idle_commands or now - self._idle_since_s > self._timings.ftp_idle_commands_period_s:
            self._idle_commands = 0
            self._idle_since_s = now
        self._idle_commands += 1
        if self._idle_commands > limits.MAX_IDLE_COMMANDS:
            raise CommandFailed(421, "Too many commands that do nothing")

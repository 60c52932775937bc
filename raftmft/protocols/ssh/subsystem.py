"""A channel of a connection, between asyncssh and what serves it: the SFTP engine, or an scp command."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

import asyncssh

from raftmft.protocols.ssh.scp.command_line import Command, parse_command


class Serving(Protocol):
    """What serves a channel, in a task of its own, and is told what happens to it."""

    task: asyncio.Task[None]

    @property
    def heard_s(self) -> float:
        """When bytes last came."""

    def feed(self, data: bytes) -> None:
        """Bytes arrived."""

    def eof(self) -> None:
        """The client sends no more."""

    def lost(self) -> None:
        """The channel is gone."""

    def pause_writing(self) -> None:
        """The client does not take what is sent."""

    def resume_writing(self) -> None:
        """It takes it again."""


class SftpChannel(asyncssh.SSHServerSession[bytes]):
    """A channel of a connection; only the subsystem "sftp" and the command `scp` begin anything."""

    def __init__(self, opened: Callable[[asyncssh.SSHServerChannel[bytes], Command | None], Serving],
                 closed: Callable[[], None]) -> None:
        self._opened, self._closed = opened, closed
        self._channel: asyncssh.SSHServerChannel[bytes]  # from connection_made on
        self._command: Command | None = None
        self._engine: Serving | None = None

    def connection_made(self, chan: asyncssh.SSHServerChannel[bytes]) -> None:
        """The channel is open."""
        self._channel = chan

    def subsystem_requested(self, subsystem: str) -> bool:
        """Only SFTP."""
        return subsystem == "sftp"

    def exec_requested(self, command: str) -> bool:
        """Only scp, as clients run it that know its own protocol."""
        self._command = parse_command(command)
        return self._command is not None

    def session_started(self) -> None:
        """The subsystem or command begins."""
        self._channel.set_write_buffer_limits(1 << 20, 256 << 10)
        self._engine = self._opened(self._channel, self._command)

    def data_received(self, data: bytes, datatype: asyncssh.DataType) -> None:
        """Bytes of the stream."""
        if self._engine is not None:
            self._engine.feed(data)

    def eof_received(self) -> bool:
        """The client is done; the channel stays open until what it asked for is."""
        if self._engine is not None:
            self._engine.eof()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """The channel is gone: closed by either side, or lost. Never a CLOSE of a file."""
        self._closed()
        if self._engine is not None:
            self._engine.lost()

    def pause_writing(self) -> None:
        """The client's window is full."""
        if self._engine is not None:
            self._engine.pause_writing()

    def resume_writing(self) -> None:
        """It has room."""
        if self._engine is not None:
            self._engine.resume_writing()

"""Connects an asyncssh channel to the code that serves it: the SFTP engine or an scp command."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

import asyncssh

from raftmft.protocols.ssh.scp.command_line import Command, parse_command


class Serving(Protocol):
    """Serves a channel in its own task, and receives the channel's events."""

    task: asyncio.Task[None]

    @property
    def heard_s(self) -> float:
        """The monotonic time at which data last arrived."""

    def feed(self, *pieces: bytes | memoryview) -> None:
        """Called with data from the client."""

    def eof(self) -> None:
        """Called when the client has finished sending."""

    def lost(self) -> None:
        """Called when the channel is closed or lost."""

    def pause_writing(self) -> None:
        """Called when the client has stopped reading."""

    def resume_writing(self) -> None:
        """Called when the client is reading again."""


class SftpChannel(asyncssh.SSHServerSession[bytes]):
    """A session channel that accepts only the "sftp" subsystem and the `scp` command."""

    def __init__(
        self, opened: Callable[[asyncssh.SSHServerChannel[bytes], Command | None], Serving], closed: Callable[[], None]
    ) -> None:
        self._opened = opened
        self._closed = closed
        self._channel: asyncssh.SSHServerChannel[bytes]  # set in connection_made
        self._command: Command | None = None
        self._engine: Serving | None = None

    def connection_made(self, chan: asyncssh.SSHServerChannel[bytes]) -> None:
        """Stores the newly opened channel."""
        self._channel = chan

    def subsystem_requested(self, subsystem: str) -> bool:
        """Accepts only SFTP."""
        return subsystem == "sftp"

    def exec_requested(self, command: str) -> bool:
        """Accepts only the remote side of the original scp protocol."""
        self._command = parse_command(command)
        return self._command is not None

    def session_started(self) -> None:
        """Starts the subsystem or command."""
        self._channel.set_write_buffer_limits(1 << 20, 256 << 10)
        self._engine = self._opened(self._channel, self._command)

    def data_received(self, data: bytes, datatype: asyncssh.DataType) -> None:
        """Passes on data from the client."""
        if self._engine is not None:
            self._engine.feed(data)

    def pieces_received(self, pieces: list[memoryview]) -> None:
        """Passes on the data of several packets."""
        if self._engine is not None:
            self._engine.feed(*pieces)

    def eof_received(self) -> bool:
        """Passes on the end of input. The channel stays open until the client's requests are complete."""
        if self._engine is not None:
            self._engine.eof()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """Called when either side closes the channel or it is lost. This never counts as the CLOSE of a file."""
        self._closed()
        if self._engine is not None:
            self._engine.lost()

    def pause_writing(self) -> None:
        """Called when the client's window is full."""
        if self._engine is not None:
            self._engine.pause_writing()

    def resume_writing(self) -> None:
        """Called when the client's window has space again."""
        if self._engine is not None:
            self._engine.resume_writing()

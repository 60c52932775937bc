"""Listening sockets and reads without a buffer. The gateway needs bare sockets, so it uses no asyncio streams."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from raftmft.cluster.accepting import EXHAUSTED_PAUSE_S
from raftmft.cluster.listener import BACKLOG, open_port
from raftmft.errors import ConfigError
from raftmft.logs.rate_limit import LimitedLog
from raftmft.node.host import families
from raftmft.text.addresses import address_text

MAX_ACCEPTS_A_TURN = 32
FIRST_UNPRIVILEGED_PORT = 1024
Address = tuple[str, int]
Serve = Callable[[socket.socket, Address], Coroutine[Any, Any, None]]
log = logging.getLogger(__name__)


class Port:
    """A bound TCP port, which refuses connections unless it is open. `serve` runs for each, and must close it."""

    def __init__(self, option: str, host: str, port: int, serve: Serve) -> None:
        """Raises a ConfigError that names `option`."""
        try:
            self.socket = open_port(host, port, listens=False)
            self.socket.listen(1)  # only this reveals another program that has merely bound the port
            self.socket.shutdown(socket.SHUT_RD)
        except OSError as error:
            advice = "stop the program that uses it"
            if isinstance(error, PermissionError) and port < FIRST_UNPRIVILEGED_PORT:
                advice = "use raftmft gateway install, whose service may open it"
            elif families.is_address_error(error):
                advice = "add this one to the host; see --listen and --member-listen"
            raise ConfigError(
                f"{option} {address_text(host, port)} cannot be opened: {error.strerror}; choose "
                f"another address, or {advice}"
            ) from None
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self.number = port
        self.is_open = False
        self.tasks: set[asyncio.Task[None]] = set()
        self._failures = LimitedLog(log)

    def open(self) -> None:
        """Begins to accept connections. A failure is logged."""
        try:
            self.socket.listen(BACKLOG)
        except OSError as error:
            self._failures.say("port %d cannot be opened: %s", self.number, error.strerror)
            return
        self.is_open = True
        self._watch()

    def close(self) -> None:
        """Refuses further connections, but keeps the port bound."""
        if self.is_open:
            self._accept_waiting()
            self.is_open = False
            self._loop.remove_reader(self.socket.fileno())
            with suppress(OSError):
                self.socket.shutdown(socket.SHUT_RD)

    def _watch(self) -> None:
        if self.is_open:
            self._loop.add_reader(self.socket.fileno(), self._accept_waiting)

    def _accept_waiting(self) -> None:
        for _ in range(MAX_ACCEPTS_A_TURN):
            try:
                connection, peer = self.socket.accept()
            except BlockingIOError, ConnectionError:
                return
            except OSError as error:  # such as too many open files, which would make the event loop spin
                self._failures.say("port %d cannot accept a connection: %s", self.number, error.strerror)
                self._loop.remove_reader(self.socket.fileno())
                self._loop.call_later(EXHAUSTED_PAUSE_S, self._watch)
                return
            connection.setblocking(False)
            task = self._loop.create_task(self._serve(connection, peer[:2]))
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)


async def peek(sock: socket.socket, most: int) -> bytes:
    """Waits for data, and returns up to `most` bytes without consuming them. Raises OSError, also at the end."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            if data := sock.recv(most, socket.MSG_PEEK):
                return data
            raise ConnectionError("it closed the connection")
        except BlockingIOError:
            is_readable = asyncio.Event()
        loop.add_reader(sock.fileno(), is_readable.set)
        try:
            await is_readable.wait()
        finally:
            loop.remove_reader(sock.fileno())


async def read_exactly(sock: socket.socket, size: int) -> bytes:
    """Consumes exactly `size` bytes. Raises OSError."""
    data = b""
    while len(data) < size:
        data += sock.recv(len(await peek(sock, size - len(data))))
    return data

"""The admin HTTP server, which is hypercorn on trio.

It serves the same routes on the data directory's Unix socket (mode 0600, so its clients are trusted) and on a TCP port.
The port authenticates requests (guard.py), and uses TLS unless it listens on loopback.
"""

from __future__ import annotations

import logging
import socket
from typing import Any

import trio
from hypercorn.config import Config
from hypercorn.events import Closed, Event, Updated
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ConnectionState
from hypercorn.utils import wrap_app

from raftmft.cluster.accepting import Listener
from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.errors import RaftmftError, first_exception
from raftmft.node.api.guard import App
from raftmft.node.api.tls import AdminTls
from raftmft.store import descriptors

log = logging.getLogger(__name__)

KEEP_ALIVE_S = 30.0
MAX_CONNECTIONS = 256


async def run(app: App, listener: socket.socket, tls: AdminTls | None = None) -> None:
    """Serves at most MAX_CONNECTIONS concurrent connections on one listener, until cancelled.

    With hypercorn's own `serve`, any error in one connection, such as a malformed HTTP/2 upgrade, would stop the server
    and the node with it. Here an error closes only that connection.
    """
    config = Config()
    config.keep_alive_timeout = KEEP_ALIVE_S
    config.h11_max_incomplete_size = 64 * 1024
    config.errorlog = logging.getLogger("hypercorn.error")
    config.include_server_header = False
    guarded = wrap_app(app, config.wsgi_max_body_size, "asgi")
    context = WorkerContext(None)
    open_now = 0
    is_tcp = listener.family != socket.AF_UNIX

    async def handle(stream: Any) -> None:
        nonlocal open_now
        if open_now >= MAX_CONNECTIONS or (is_tcp and descriptors.are_exhausted(stream.socket.fileno())):
            return  # trio closes it
        open_now += 1
        try:
            if tls is not None and tls.context is not None:
                stream = trio.SSLStream(stream, tls.context, server_side=True, https_compatible=True)
            await ApiConnection(guarded, config, context, ConnectionState({}), stream)
        except* Exception as group:
            log.info("an admin connection ended with an error: %s", _first(group))
        finally:
            open_now -= 1

    accepting: Any = Listener(listener, TrioLimitedLog(log), "the admin API")
    await trio.serve_listeners(handle, [accepting])


class UnsupportedProtocol(RaftmftError):
    """The client asked for a protocol that the admin port does not support."""


class ApiConnection(TCPServer):
    """hypercorn's connection, with three changes.

    - It supports only HTTP/1.1, because any unauthenticated client can crash hypercorn's HTTP/2 and WebSocket code.
    - It ends as soon as the client has disconnected and its requests are answered, instead of KEEP_ALIVE_S later.
    - A response that races with the closing of its connection is not an error.
    """

    _is_over = False

    async def protocol_send(self, event: Event) -> None:
        """Performs an event of the HTTP protocol on the connection."""
        if not (self._is_over and isinstance(event, Updated)):
            try:
                await super().protocol_send(event)
            # Another task is closing the connection because of data after the request, so the response cannot be
            # delivered.
            except trio.BusyResourceError:
                await self.protocol.handle(Closed())

    async def _read_data(self) -> None:
        http11: Any = self.protocol.protocol

        async def check(request: Any) -> None:
            wanted = [value.lower() for name, value in request.headers if name.lower() == b"upgrade"]
            # A request to upgrade to h2c may be ignored (RFC 9110, 7.8).
            if request.method == b"PRI" or any(value != b"h2c" for value in wanted):
                await http11._send_error_response(400)
                raise UnsupportedProtocol("the admin port supports only HTTP/1.1")

        assert callable(http11._check_protocol)
        http11._check_protocol = check
        await super()._read_data()
        self._is_over = True
        await self.idle_task.stop()


def _first(error: BaseException) -> str:
    error = first_exception(error)
    return f"{type(error).__name__}: {error}"

"""The admin HTTP server: hypercorn on trio, on the data directory's Unix socket (0600, trusted) and on a TCP port
(guard.py; TLS beyond loopback). Both serve the same routes.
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
from raftmft.cluster.limited_log import LimitedLog
from raftmft.errors import RaftmftError
from raftmft.node.admin.guard import App
from raftmft.node.admin.tls import AdminTls

log = logging.getLogger(__name__)

KEEP_ALIVE_S = 30.0
MAX_CONNECTIONS = 256


async def run(app: App, listener: socket.socket, tls: AdminTls | None = None) -> None:
    """Serves on one listener until cancelled.

    hypercorn's own `serve` would let whatever goes wrong in its handling of one connection (a malformed HTTP/2 upgrade
    is enough) end the server, and with it the node: here it ends the connection. At most MAX_CONNECTIONS at once.
    """
    config = Config()
    config.keep_alive_timeout = KEEP_ALIVE_S
    config.h11_max_incomplete_size = 64 * 1024
    config.errorlog = logging.getLogger("hypercorn.error")
    config.include_server_header = False
    guarded = wrap_app(app, config.wsgi_max_body_size, "asgi")
    context, open_now = WorkerContext(None), 0

    async def handle(stream: Any) -> None:
        nonlocal open_now
        if open_now >= MAX_CONNECTIONS:
            return  # trio closes it
        open_now += 1
        try:
            if tls is not None and tls.context is not None:
                stream = trio.SSLStream(stream, tls.context, server_side=True, https_compatible=True)
            await Connection(guarded, config, context, ConnectionState({}), stream)
        except* Exception as group:
            log.info("an admin connection ended: %s", _first(group))
        finally:
            open_now -= 1

    accepting: Any = Listener(listener, LimitedLog(log), "the admin API")
    await trio.serve_listeners(handle, [accepting])


class NotSpoken(RaftmftError):
    """The client wants a protocol that the admin port does not speak."""


class Connection(TCPServer):
    """hypercorn's, but for three things. It speaks HTTP/1.1 only: its HTTP/2 and websockets can be brought to fail by
    any stranger. It ends when the client is gone and what it asked for is answered, not KEEP_ALIVE_S later. And an
    answer that meets the end of its connection is no error.
    """

    _is_over = False

    async def protocol_send(self, event: Event) -> None:
        """What the protocol wants done."""
        if not (self._is_over and isinstance(event, Updated)):
            try:
                await super().protocol_send(event)
            except trio.BusyResourceError:  # closed beside, for what came behind the request: nobody hears the answer
                await self.protocol.handle(Closed())

    async def _read_data(self) -> None:
        http11: Any = self.protocol.protocol

        async def check(request: Any) -> None:
            wanted = [value.lower() for name, value in request.headers if name.lower() == b"upgrade"]
            # A wish for h2c may be ignored (RFC 9110, 7.8).
            if request.method == b"PRI" or any(value != b"h2c" for value in wanted):
                await http11._send_error_response(400)
                raise NotSpoken("only HTTP/1.1 is spoken here")

        assert callable(http11._check_protocol)
        http11._check_protocol = check
        await super()._read_data()
        self._is_over = True
        await self.idle_task.stop()


def _first(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return f"{type(error).__name__}: {error}"

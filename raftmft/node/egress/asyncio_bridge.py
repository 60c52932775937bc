"""Runs one operation of an asyncio client library on a separate event loop, in its own thread.

The loop opens the library's connections, so allowed_addresses.py checks all of them, including those to which a server
redirects the client, as Kafka's brokers do. The loop also limits the received bytes, and closes the connections at the
end.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import threading
from collections.abc import Callable, Coroutine
from typing import Any

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.node.egress import allowed_addresses
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound import dialer
from raftmft.text.addresses import address_text

MAX_THREADS = 640
"""More than the events that can run at the same time, so that servers that hang delay no others."""
MAX_CONNECTIONS = 64
MAX_RECEIVED_BYTES = 4 << 20
MAX_END_S = 1.0
LOOK_EVERY_S = 0.1
_THREADS = trio.CapacityLimiter(MAX_THREADS)
Operation = Callable[[], Coroutine[Any, Any, None]]


class _Socket(socket.socket):
    count: Callable[[int], None]

    def recv(self, *arguments: Any) -> bytes:
        self.count(len(data := super().recv(*arguments)))
        return data

    def recv_into(self, *arguments: Any, **more: Any) -> int:
        self.count(size := super().recv_into(*arguments, **more))
        return size


class _Loop(asyncio.SelectorEventLoop):
    """An event loop that checks and tracks its connections.

    Setting `refusal` ends the operation, however the library reacts. `last_error` is the reason why the last connection
    attempt failed, which libraries do not always report.
    """

    def __init__(self, machine: Machine, settings: Settings) -> None:
        super().__init__()
        self.machine, self.settings = machine, settings
        self.received, self.refusal, self.last_error = 0, "", ""
        self.sockets: list[_Socket] = []
        self.transports: list[asyncio.Transport] = []
        self.set_exception_handler(lambda *_: None)

    async def create_connection(self, factory: Any, host: str, port: int, **how: Any) -> Any:  # type: ignore[override]
        if how.get("ssl"):
            how["server_hostname"] = host
        try:
            addresses = trio.from_thread.run(allowed_addresses.resolve, self.machine, self.settings, host, port)
        except Failed as failure:
            self.last_error = str(failure)
            if isinstance(failure, allowed_addresses.Refused):
                self.refusal = self.last_error
            raise ConnectionError from None
        server = address_text(host, port)
        for address, limit_s in dialer.attempts(addresses):
            is_connected = False
            try:
                plain = self._socket(address)
                async with asyncio.timeout(limit_s):
                    await self.sock_connect(plain, (address, port))
                is_connected = True
                transport, protocol = await super().create_connection(factory, sock=plain, **how)
            except OSError as error:
                self.last_error = (f"{server}: {allowed_addresses.reason(error)}" if is_connected
                                   else dialer.why_unreachable(server, error))
            else:
                self.transports.append(transport)
                self.last_error = ""
                return transport, protocol
        raise ConnectionError

    def _socket(self, address: str) -> _Socket:
        if len(self.sockets) >= MAX_CONNECTIONS:
            self.refusal = (self.refusal or self.last_error
                            or "the server keeps closing the connection; see its log")
            raise ConnectionError
        self.sockets.append(made := dialer.new_socket(address, _Socket))
        made.count = self._count
        made.setblocking(False)
        return made

    def _count(self, size: int) -> None:
        self.received += size
        if self.received > MAX_RECEIVED_BYTES:
            self.refusal = f"the server sent more than {MAX_RECEIVED_BYTES >> 20} MiB; check its name and port"
            raise ConnectionError

    async def supervise(self, operation: Operation, is_over: threading.Event) -> None:
        task = self.create_task(operation())
        while not (task.done() or self.refusal or is_over.is_set()):
            await asyncio.wait([task], timeout=LOOK_EVERY_S)
        for transport in self.transports:
            if not transport.is_closing():
                transport.abort()
        for other in (others := asyncio.all_tasks() - {asyncio.current_task()}):
            other.cancel()
        await asyncio.wait({task, *others}, timeout=MAX_END_S)
        task.result()


async def run(machine: Machine, settings: Settings, library: str, where: str, operation: Operation) -> None:
    """Runs the operation. Raises Failed for every error. If this is cancelled, the thread ends shortly afterwards."""
    def work() -> None:
        logging.getLogger(library).setLevel(logging.CRITICAL + 1)  # The event reports the failure, without secrets.
        loop = _Loop(machine, settings)
        try:
            loop.run_until_complete(loop.supervise(operation, is_over))
        except Failed:
            raise
        except ImportError:
            raise Failed(f"{library} is not installed on {settings.name}; install raftmft there with the extra "
                         "[queues]") from None
        except (Exception, asyncio.CancelledError) as error:  # A server's response can make a library raise anything.
            raise Failed(loop.refusal or loop.last_error or f"{where}: {allowed_addresses.reason(error)}",
                         unavailable=True) from None
        finally:
            loop.close()
            for made in loop.sockets:
                made.close()

    is_over = threading.Event()
    try:
        await trio.to_thread.run_sync(work, limiter=_THREADS, abandon_on_cancel=True)
    except OSError as error:
        raise Failed(f"{where} cannot be reached: {error.strerror}") from None
    finally:
        is_over.set()

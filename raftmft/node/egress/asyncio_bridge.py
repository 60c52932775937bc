"""Runs one operation of an asyncio client library on a separate event loop, in its own thread.

The loop opens the library's connections, so allowed_addresses.py checks all of them, including those to which a server
redirects the client, as Kafka's brokers do. The loop also limits the received bytes, and closes the connections at the
end.

After a success, the loop is stopped and kept for a moment, with its connections, for the next operation with the same
key. It has no thread meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
import select
import socket
import threading
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakValueDictionary

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import HOSTS_KEY
from raftmft.node.egress import allowed_addresses, keep_alive
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound import dialer
from raftmft.text.addresses import address_text

MAX_THREADS = 640
"""More than the events that can run at the same time, so that servers that hang delay no others."""
MAX_CONNECTIONS = 64
MAX_RECEIVED_BYTES = 4 << 20
MAX_END_S = 1.0
MAX_FIRST_ANSWER_S = 3.0
MAX_IDLE = 32
MAX_USES = 100
LOOK_EVERY_S = 0.1
_THREADS = trio.CapacityLimiter(MAX_THREADS)


@dataclass(slots=True)
class BridgeSession:
    """An operation stores the library's `client` here for the next one, and a function that ends it properly."""

    client: Any = None
    goodbye: Callable[[], Awaitable[object]] | None = None


class Stale(Failed):
    """A kept session has certainly not delivered the message, so the operation is repeated with a new one."""


Operation = Callable[[BridgeSession], Coroutine[Any, Any, None]]


async def first_answer(request: Awaitable[Any]) -> Any:
    """Returns the answer to a harmless request in a kept session. Raises Stale."""
    task = asyncio.ensure_future(request)
    await asyncio.wait([task], timeout=MAX_FIRST_ANSWER_S)
    if not task.done() or task.cancelled() or task.exception():
        raise Stale("the session has ended")
    return task.result()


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
        self.limit: threading.Semaphore | None = None
        self.machine = machine
        self.settings = settings
        self.received = 0
        self.refusal: Failed | None = None
        self.last_error: Failed | None = None
        self.session = BridgeSession()
        self.uses = 0
        self.sockets: list[_Socket] = []
        self.transports: list[asyncio.Transport] = []
        self.set_exception_handler(lambda *_: None)

    async def create_connection(self, factory: Any, host: str, port: int, **how: Any) -> Any:  # type: ignore[override]
        if how.get("ssl"):
            how["server_hostname"] = host
        try:
            addresses = trio.from_thread.run(allowed_addresses.resolve, self.machine, self.settings, host, port)
        except Failed as failure:
            self.last_error = Failed(str(failure), unavailable=True)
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
                self.last_error = (
                    allowed_addresses.failure_of(server, error)
                    if is_connected
                    else Failed(dialer.why_unreachable(server, error), unavailable=True)
                )
            else:
                self.transports.append(transport)
                self.last_error = None
                return transport, protocol
        raise ConnectionError

    def _socket(self, address: str) -> _Socket:
        if len(self.sockets) >= MAX_CONNECTIONS:
            self.refusal = (
                self.refusal
                or self.last_error
                or Failed("the server keeps closing the connection; see its log", unavailable=True)
            )
            raise ConnectionError
        self.sockets.append(made := dialer.new_socket(address, _Socket))
        made.count = self._count
        made.setblocking(False)
        return made

    def _count(self, size: int) -> None:
        self.received += size
        if self.received > MAX_RECEIVED_BYTES:
            self.refusal = Failed(
                f"the server sent more than {MAX_RECEIVED_BYTES >> 20} MiB; check its name and port", unavailable=True
            )
            raise ConnectionError

    def has_input(self) -> bool:
        """Whether a server has closed a connection, or has sent something unasked."""
        poll = select.poll()
        for made in self.sockets:
            if made.fileno() >= 0:
                poll.register(made, select.POLLIN)
        return bool(poll.poll(0))

    async def supervise(self, operation: Operation, is_over: threading.Event) -> None:
        self.received = 0
        self.last_error = None
        self.uses = self.uses + 1
        task = self.create_task(operation(self.session))
        while not (task.done() or self.refusal or is_over.is_set()):
            await asyncio.wait([task], timeout=LOOK_EVERY_S)
        if not task.done():
            self.session.goodbye = None
            raise asyncio.CancelledError
        task.result()

    def end(self) -> None:
        """Says goodbye, and closes the connections and the loop. Errors cannot affect a message any more."""
        try:
            self.run_until_complete(self._end())
        finally:
            self.close()
            for made in self.sockets:
                made.close()
            if self.limit:
                self.limit.release()

    async def _end(self) -> None:
        if self.session.goodbye:
            await asyncio.wait([asyncio.ensure_future(self.session.goodbye())], timeout=MAX_END_S)
        for transport in self.transports:
            if not transport.is_closing():
                transport.abort()
        for other in (others := asyncio.all_tasks() - {asyncio.current_task()}):
            other.cancel()
        if others:
            await asyncio.wait(others, timeout=MAX_END_S)


@dataclass(slots=True)
class IdleLoops:
    """The kept loops of a node, with their keys, and the events that are set when they are taken."""

    idle_s: float = keep_alive.IDLE_S
    loops: dict[_Loop, tuple[Hashable, trio.Event]] = field(default_factory=dict)
    limits: WeakValueDictionary[Hashable, threading.Semaphore] = field(default_factory=WeakValueDictionary)

    def take(self, key: Hashable) -> _Loop | None:
        """Removes and returns the loop that was used last, so that surplus ones expire. `key` can be its limit."""
        if loop := next((one for one in reversed(self.loops) if key in (self.loops[one][0], one.limit)), None):
            self.loops.pop(loop)[1].set()
        return loop

    def keep(self, loop: _Loop, key: Hashable) -> bool:
        """Returns whether the loop is kept. If so, it is ended unless it is taken in time."""
        if not loop.session.client or loop.refusal or loop.uses >= MAX_USES or len(self.loops) >= MAX_IDLE:
            return False
        trio.lowlevel.spawn_system_task(self._expire, loop, taken := trio.Event())
        self.loops[loop] = key, taken
        return True

    async def _expire(self, loop: _Loop, taken: trio.Event) -> None:
        try:
            with trio.move_on_after(self.idle_s):
                await taken.wait()
        finally:
            if not taken.is_set():
                del self.loops[loop]
                with trio.CancelScope(shield=True), suppress(Exception):
                    await trio.to_thread.run_sync(loop.end, limiter=_THREADS)


_IDLE = trio.lowlevel.RunVar[IdleLoops | None]("idle asyncio loops", None)


def idle_loops() -> IdleLoops:
    """Returns this node's kept loops."""
    if (idle := _IDLE.get()) is None:
        _IDLE.set(idle := IdleLoops())
    return idle


def not_installed(library: str, settings: Settings) -> Failed:
    """Returns the error for an optional library that this host lacks."""
    return Failed(
        f"{library} is not installed on {settings.name}; install raftmft there with the extra [queues]", is_local=True
    )


async def run(
    machine: Machine,
    settings: Settings,
    library: str,
    where: str,
    operation: Operation,
    login: Hashable,
    account: Hashable = None,
    max_sessions: int = 0,
) -> None:
    """Runs the operation. `login` has all that its session depends on. With `max_sessions`, this node has no more
    sessions of the `account`, including those that are idle or are being closed.

    Raises Failed for every error. If this is cancelled, the thread ends shortly afterwards.
    """

    def work() -> None:
        logging.getLogger(library).setLevel(logging.CRITICAL + 1)  # The event reports the failure, without secrets.
        if kept := trio.from_thread.run_sync(idle.take, key):
            with suppress(Stale):
                return work_on(kept)
        work_on(_Loop(machine, settings))

    def admit(loop: _Loop) -> None:
        while limit and not loop.limit:
            if is_over.is_set():
                raise asyncio.CancelledError
            if limit.acquire(timeout=LOOK_EVERY_S):
                loop.limit = limit
            elif other := trio.from_thread.run_sync(idle.take, limit):
                other.end()

    def work_on(loop: _Loop) -> None:
        is_kept = False
        try:
            admit(loop)
            if loop.has_input():
                loop.session.goodbye = None
                raise Stale("the session has ended")
            loop.run_until_complete(loop.supervise(operation, is_over))
            is_kept = trio.from_thread.run_sync(idle.keep, loop, key)
        except Failed:
            raise
        except ImportError:
            raise not_installed(library, settings) from None
        except (Exception, asyncio.CancelledError) as error:  # A server's response can make a library raise anything.
            raise loop.refusal or loop.last_error or allowed_addresses.failure_of(where, error) from None
        finally:
            if not is_kept:
                loop.end()

    idle = idle_loops()
    key = (library, login, tuple(machine.options.get(HOSTS_KEY)))
    limit = idle.limits.setdefault(account, threading.Semaphore(max_sessions)) if max_sessions else None
    is_over = threading.Event()
    try:
        await trio.to_thread.run_sync(work, limiter=_THREADS, abandon_on_cancel=True)
    except OSError as error:
        raise Failed(f"{where} cannot be reached: {error.strerror}") from None
    finally:
        is_over.set()

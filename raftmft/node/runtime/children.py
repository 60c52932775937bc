"""Starts the node's child processes, exchanges messages with them, and kills them.

A child does work that must not hold up Raft or take the node down with it. raftmft/child/link.py describes its side.
`spawn` starts an interpreter, which costs up to a CPU second and suits long work. `fork` costs milliseconds, and suits
the clients of other servers, which may run hundreds of times a minute. Either way, a child serves one job, or
consecutive pushes with one login. A crash, and any message that cannot be decoded, is a ChildFailed for that job only.

Programs that are not part of raftmft are run by node/egress/running.py.
"""

from __future__ import annotations

import array
import io
import os
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import trio

from raftmft.child import fork_server, link
from raftmft.errors import RaftmftError
from raftmft.interpreter import python_command

INHERITED = (
    "PATH",
    "LANG",
    "TMPDIR",
    "SQLITE_TMPDIR",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "OPENSSL_CONF",
    "LD_LIBRARY_PATH",
)
"""No other variables are passed on, so that no library finds credentials or a proxy there."""
REUSE_BUFFERS = {
    "MALLOC_ARENA_MAX": "1",
    "MALLOC_MMAP_THRESHOLD_": str(8 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(32 << 20),
}
"""For a child that copies files. glibc would return its buffers to the kernel, and page faults would slow it down."""
MAX_MESSAGE_BYTES = 64 << 20
MAX_FORK_MESSAGE_BYTES = 16 << 20
MAX_EXIT_S = 2.0
"""A killed process that waits for a mount cannot exit. It is then left to the kernel."""
MAX_FORK_S = 120.0
"""A fork server that has not answered after this time is replaced. The time includes its start on a saturated host."""
MAX_IDLE_S = 20 * 60.0
"""The fork server exits after this time without a child, which returns its memory."""
READ_BYTES = 1 << 20


class ChildFailed(RaftmftError):
    """A child process could not be started, or has ended unexpectedly."""


class Child(trio.abc.AsyncResource):
    """A running child process. `aclose` must follow, and works in a cancelled task.

    One task at a time may send, and one may receive. After either has been cancelled, the child can only be closed.
    """

    def __init__(
        self,
        name: str,
        stream: socket.socket,
        tether: io.FileIO,
        kill: Callable[[], Awaitable[None]],
        max_message_bytes: int,
    ) -> None:
        self._name = name
        self._kill = kill
        self._max_message_bytes = max_message_bytes
        self._stream = trio.SocketStream(trio.socket.from_stdlib_socket(stream))
        self._tether = tether
        self.answers: Mapping[str, Callable[..., Awaitable[Any]]] = {}
        """They answer the child's `link.ask` during `receive`, and may raise RaftmftError."""
        self.on_wait: Callable[[], None] = lambda: None
        """Called whenever the wait for a message begins."""

    async def send(self, *message: Any) -> None:
        """Sends a message. If the child has ended, `receive` reports that after its last messages."""
        with suppress(trio.BrokenResourceError):
            await self._stream.send_all(link.encode(message))

    async def receive(self) -> list[Any]:
        """Returns the child's next message. Raises ChildFailed."""
        while (message := await self._receive())[:1] in ([link.ASK], [link.HEARTBEAT]):
            if message == [link.HEARTBEAT]:
                continue
            try:
                await self.send(link.ASK, await self.answers[message[1]](*message[2:]), "")
            except RaftmftError as error:
                await self.send(link.ASK, None, str(error))
        return message

    async def _receive(self) -> list[Any]:
        self.on_wait()
        try:
            (length,) = link.LENGTH.unpack(await self._exactly(link.LENGTH.size))
            if length <= self._max_message_bytes and isinstance(
                message := link.decode(await self._exactly(length)), list
            ):
                return message
        except EOFError, OSError:
            raise ChildFailed(
                f"the {self._name} process ended unexpectedly; see the node's standard error and the system log"
            ) from None
        except ValueError:
            pass
        raise ChildFailed(f"internal error: the {self._name} process sent an invalid message of {length} bytes")

    async def ask(self, *message: Any) -> list[Any]:
        """Sends a message, and returns the child's next one. Raises ChildFailed."""
        await self.send(*message)
        return await self.receive()

    async def aclose(self) -> None:
        """Kills the child, and waits at most MAX_EXIT_S for its end."""
        self._stream.socket.close()
        self._tether.close()
        with trio.move_on_after(MAX_EXIT_S, shield=True):
            await self._kill()

    async def _exactly(self, size: int) -> bytearray:
        data = bytearray(size)
        filled = 0
        while filled < size:
            if not (count := await self._stream.socket.recv_into(memoryview(data)[filled : filled + READ_BYTES])):
                raise EOFError
            filled += count
        return data


async def spawn(name: str, module: str, variables: Mapping[str, str] | None = None) -> Child:
    """Runs a module in a new interpreter, with `variables` added to its environment. Raises ChildFailed.

    `name` is for messages, as in "the backup process".
    """
    try:
        with ExitStack() as ours, ExitStack() as theirs:
            tether, its_tether = _tether(ours, theirs)
            variables = {**(variables or {}), link.TETHER_VARIABLE: str(its_tether.fileno())}
            process, stream = await _open([module], socket.SOCK_STREAM, variables, [its_tether.fileno()])
            ours.pop_all()
    except OSError as error:
        raise _not_started(name, error.strerror) from None
    return Child(name, stream, tether, partial(_kill, process), MAX_MESSAGE_BYTES)


async def fork(
    name: str, module: str, preload: Sequence[str] = (), sockets: Sequence[socket.socket] = (), *, mount: str = ""
) -> Child:
    """Runs a module's `main` in a fork of the fork server, which is started if necessary. Raises ChildFailed.

    `preload` names the modules that the child would otherwise import each time. It gets copies of the `sockets`.
    `mount` names the file system that it uses, for `is_stuck_on`.
    """
    if (server := _SERVER.get()) is None:
        _SERVER.set(server := _ForkServer())
    request = link.encode(fork_server.ForkRequest(f"raftmft-{name}", [module, *preload]))
    try:
        # A server may exit, because it was idle or was killed, before it has seen the request.
        for _ in range(2):
            with ExitStack() as ours:
                with ExitStack() as theirs:
                    lifeline, its_lifeline = _pair(ours, theirs)
                    stream, its_stream = _pair(ours, theirs)
                    tether, its_tether = _tether(ours, theirs)
                    process = await server.send(request, [its_lifeline, its_tether, its_stream, *sockets])
                watched = ours.enter_context(trio.socket.from_stdlib_socket(lifeline))
                answer = b""
                with trio.move_on_after(MAX_FORK_S), suppress(ConnectionError):
                    answer = await watched.recv(fork_server.MAX_PACKET_BYTES)
                if answer == fork_server.STARTED:
                    ours.pop_all()
                    return Child(name, stream, tether, partial(server.cut, watched, mount), MAX_FORK_MESSAGE_BYTES)
            if answer:
                raise _not_started(name, answer.decode(errors="replace"))
            server.discard(process)
    except OSError as error:
        raise _not_started(name, error.strerror) from None
    raise _not_started(name, "the fork server does not answer; see the node's standard error and the system log")


def is_stuck_on(mount: str) -> bool:
    """Returns whether a fork that uses this mount was killed more than MAX_EXIT_S ago, and has not exited."""
    return (server := _SERVER.get()) is not None and server.stuck[mount] > 0


class _ForkServer:
    """The node's side of child/fork_server.py. The process ends at the latest with the event loop."""

    def __init__(self, max_idle_s: float = MAX_IDLE_S) -> None:
        self._max_idle_s = max_idle_s
        self._lock = trio.Lock()
        self._running: tuple[trio.Process, trio.socket.SocketType] | None = None
        self.stuck: Counter[str] = Counter()

    async def send(self, request: bytes, files: Sequence[socket.socket | io.FileIO]) -> trio.Process:
        """Returns the process that was sent the request, which may have ended. Raises OSError."""
        rights = array.array("i", [one.fileno() for one in files]).tobytes()
        async with self._lock:
            if self._running is None:
                started, packets = await _open(
                    [fork_server.__name__, str(self._max_idle_s)],
                    socket.SOCK_SEQPACKET,
                    {"LANG": "C.UTF-8", **REUSE_BUFFERS},
                )
                self._running = started, trio.socket.from_stdlib_socket(packets)
                trio.lowlevel.spawn_system_task(self._reap, *self._running)
            process, requests = self._running
            with trio.move_on_after(MAX_FORK_S), suppress(ConnectionError, trio.ClosedResourceError):
                await requests.sendmsg([request], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, rights)])
        return process

    async def cut(self, lifeline: trio.socket.SocketType, mount: str) -> None:
        """Has a child killed, and waits for its end. If that is cancelled, the child counts as stuck until it ends."""
        try:
            with suppress(OSError):
                lifeline.shutdown(socket.SHUT_WR)
                await lifeline.recv(1)
        except trio.Cancelled:
            self.stuck[mount] += 1
            trio.lowlevel.spawn_system_task(self._await_end, lifeline, mount)
            raise
        lifeline.close()

    async def _await_end(self, lifeline: trio.socket.SocketType, mount: str) -> None:
        with lifeline, suppress(OSError):
            await lifeline.recv(1)
        self.stuck[mount] -= 1

    def discard(self, process: trio.Process) -> None:
        """Kills a server. Its children go on until they are closed."""
        process.kill()
        if self._running and self._running[0] is process:
            self._running = None

    async def _reap(self, process: trio.Process, requests: trio.socket.SocketType) -> None:
        try:
            await process.wait()
        finally:
            self.discard(process)
            with trio.move_on_after(MAX_EXIT_S, shield=True):
                await process.wait()
                async with self._lock:  # a sender may be about to use the socket
                    requests.close()


_SERVER = trio.lowlevel.RunVar[_ForkServer | None]("fork server", None)


async def _open(
    arguments: Sequence[str], kind: socket.SocketKind, variables: Mapping[str, str], inherited: Sequence[int] = ()
) -> tuple[trio.Process, socket.socket]:
    """Returns a new process, and the other end of its standard input. Raises OSError."""
    # asyncssh needs the local user's name, and a container may have none.
    environment = {name: os.environ[name] for name in INHERITED if name in os.environ} | {
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        "USER": "raftmft",
        **variables,
    }
    with ExitStack() as ours, ExitStack() as theirs:
        here, there = _pair(ours, theirs, kind)
        process = await trio.lowlevel.open_process(
            python_command("-W", "ignore", "-m", *arguments),
            pass_fds=inherited,
            stdin=there.fileno(),
            stdout=subprocess.DEVNULL,
            env=environment,
        )
        ours.pop_all()
    return process, here


def _pair(
    ours: ExitStack, theirs: ExitStack, kind: socket.SocketKind = socket.SOCK_STREAM
) -> tuple[socket.socket, socket.socket]:
    here, there = socket.socketpair(type=kind)
    return ours.enter_context(here), theirs.enter_context(there)


def _tether(ours: ExitStack, theirs: ExitStack) -> tuple[io.FileIO, io.FileIO]:
    there, here = os.pipe()
    return ours.enter_context(io.FileIO(here, "w")), theirs.enter_context(io.FileIO(there))


async def _kill(process: trio.Process) -> None:
    process.kill()
    await process.wait()


def _not_started(name: str, reason: str | None) -> ChildFailed:
    return ChildFailed(f"the {name} process cannot be started: {reason}")

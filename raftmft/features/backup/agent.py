"""The node's side of a backup process (features/backup/tasks/main.py): starts it, calls its functions and answers its
questions.
"""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import trio

from raftmft.errors import RaftmftError
from raftmft.features.backup.tasks import messages
from raftmft.interpreter import python_command

Callbacks = Mapping[str, Callable[..., Awaitable[Any]]]
COMMAND = python_command("-W", "ignore", "-m", "raftmft.features.backup.tasks.main")
INHERITED = ("PATH", "LANG", "SSL_CERT_FILE", "SSL_CERT_DIR", "OPENSSL_CONF", "LD_LIBRARY_PATH")
"""No other variables are passed on, so that no library finds credentials or a proxy there."""
MAX_EXIT_S = 2.0
"""A killed process that waits for a mount cannot exit. It is then left to the kernel."""
READ_BYTES = 1 << 20


@contextmanager
def first_error() -> Iterator[None]:
    """Raises the first error of a nursery instead of the group, if all of its errors are operational."""
    try:
        yield
    except ExceptionGroup as group:
        if group.split((RaftmftError, OSError))[1] is not None:
            raise
        error: Exception = group
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        raise error from None


@dataclass(slots=True)
class _Call:
    callbacks: Callbacks
    done: trio.Event = field(default_factory=trio.Event)
    value: Any = None
    error: str = ""


class Agent:
    """A running backup process. Use `started` to get one."""

    def __init__(self, link: trio.SocketStream, nursery: trio.Nursery, callbacks: Callbacks) -> None:
        self._link, self._nursery, self._sending = link, nursery, trio.StrictFIFOLock()
        self._numbers = itertools.count(1)
        self._calls = {0: _Call(callbacks)}
        self.failure = ""
        """Why the process has ended, or "" while it is running."""

    async def call(self, function: str, arguments: Mapping[str, Any] | None = None, callbacks: Callbacks | None = None,
                   *, background: bool = True) -> Any:
        """Runs "module:function" in the process, and returns its result. Raises RaftmftError.

        `callbacks` answer the function's `task.ask`, and a RaftmftError from one of them is raised there. With
        `background`, the function runs at a low priority. If this call is cancelled, the function continues until its
        next question fails or the process ends.
        """
        if self.failure:
            raise RaftmftError(self.failure)
        number, call = next(self._numbers), _Call(callbacks or {})
        self._calls[number] = call
        try:
            self._post([messages.CALL, number, function, arguments or {}, background])
            await call.done.wait()
        finally:
            del self._calls[number]
        if call.error:
            raise RaftmftError(call.error)
        return call.value

    def _post(self, message: Any) -> None:
        """Sends a message in a task of its own, so that no cancellation of the caller leaves half of it."""
        self._nursery.start_soon(self._send, messages.encode(message))

    async def _send(self, data: bytes) -> None:
        async with self._sending:
            with suppress(trio.BrokenResourceError):  # `_receive` reports that the process has ended
                await self._link.send_all(data)

    async def begin(self, setup: Mapping[str, Any]) -> None:
        """Sends the setup, and starts to receive."""
        await self._send(messages.encode(setup))
        self._nursery.start_soon(self._receive)

    async def _receive(self) -> None:
        """Handles the process's messages until it ends, and then fails all calls."""
        with suppress(EOFError, OSError):
            while not self.failure:
                (length,) = messages.LENGTH.unpack(await self._exactly(messages.LENGTH.size))
                if length > messages.MAX_MESSAGE_BYTES:
                    self.failure = f"internal error: the backup process sent a message of {length} bytes"
                else:
                    self._handle(*messages.decode(await self._exactly(length)))
        self.failure = self.failure or "the backup process ended unexpectedly; see the node's log and the system log"
        for call in self._calls.values():
            if not call.done.is_set():
                call.error = self.failure
                call.done.set()

    async def _exactly(self, size: int) -> bytearray:
        data, filled = bytearray(size), 0
        while filled < size:
            if not (count := await self._link.socket.recv_into(memoryview(data)[filled : filled + READ_BYTES])):
                raise EOFError
            filled += count
        return data

    def _handle(self, kind: int, number: int, *rest: Any) -> None:
        if kind == messages.ASK:
            self._nursery.start_soon(self._answer, number, *rest)
        elif not number:
            self.failure = rest[0]
        elif (call := self._calls.get(number)) is not None:
            if kind == messages.RESULT:
                call.value = rest[0]
            else:
                call.error = rest[0] or "the backup process failed"
            call.done.set()

    async def _answer(self, question: int, number: int, name: str, values: list[Any]) -> None:
        try:
            if (call := self._calls.get(number)) is None:
                raise RaftmftError("the node has abandoned this work")
            reply = [messages.RESULT, question, await call.callbacks[name](*values)]
        except (RaftmftError, OSError) as error:
            reply = [messages.ERROR, question, str(error)]
        await self._send(messages.encode(reply))


@asynccontextmanager
async def started(setup: Mapping[str, Any], callbacks: Callbacks,
                  variables: Mapping[str, str] | None = None) -> AsyncIterator[Agent]:
    """Starts a backup process, and kills it when the block ends. Raises RaftmftError.

    `callbacks` answer the questions that belong to no call. `variables` are added to its environment.
    """
    # asyncssh needs the local user's name, and a container may have none.
    environment = {name: os.environ[name] for name in INHERITED if name in os.environ} | {
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), "USER": "raftmft", **(variables or {})}
    here, there = trio.socket.socketpair()
    with here:
        try:
            with there:
                os.set_blocking(there.fileno(), True)
                process = await trio.lowlevel.open_process(COMMAND, stdin=there.fileno(), stdout=subprocess.DEVNULL,
                                                           env=environment)
        except OSError as error:
            raise RaftmftError(f"the backup process cannot be started: {error.strerror}") from None
        failure: Exception | None = None
        try:
            with first_error():
                async with trio.open_nursery() as nursery:
                    agent = Agent(trio.SocketStream(here), nursery, callbacks)
                    await agent.begin(setup)
                    try:
                        yield agent
                    except Exception as error:  # The caller gets its own exception, not a group.
                        failure = error
                    finally:
                        agent.failure = agent.failure or "the backup process has been stopped"
                    nursery.cancel_scope.cancel()
        finally:
            process.kill()
            with trio.move_on_after(MAX_EXIT_S, shield=True):
                await process.wait()
        if failure is not None:
            raise failure

"""The node's side of a backup process (features/backup/tasks/main.py): starts it, calls its functions and answers its
questions.
"""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from typing import Any

import trio

from raftmft.errors import FailureCondition, RaftmftError, first_exception
from raftmft.features.backup.tasks import messages
from raftmft.node.runtime import children

Callbacks = Mapping[str, Callable[..., Awaitable[Any]]]
MODULE = "raftmft.features.backup.tasks.main"


@contextmanager
def first_error() -> Iterator[None]:
    """Raises the first error of a nursery instead of the group, if all of its errors are operational."""
    try:
        yield
    except ExceptionGroup as group:
        if group.split((RaftmftError, OSError))[1] is not None:
            raise
        raise first_exception(group) from None


@dataclass(slots=True)
class _Call:
    callbacks: Callbacks
    done: trio.Event = field(default_factory=trio.Event)
    value: Any = None
    error: str = ""
    condition: FailureCondition = FailureCondition.NONE


class Agent:
    """A running backup process. Use `started` to get one."""

    def __init__(self, child: children.Child, nursery: trio.Nursery, callbacks: Callbacks) -> None:
        self._child = child
        self._nursery = nursery
        self._sending = trio.StrictFIFOLock()
        self._numbers = itertools.count(1)
        self._calls = {0: _Call(callbacks)}
        self.failure = ""
        """Why the process has ended, or "" while it is running."""

    async def call(
        self,
        function: str,
        arguments: Mapping[str, Any] | None = None,
        callbacks: Callbacks | None = None,
        *,
        background: bool = True,
    ) -> Any:
        """Runs "module:function" in the process, and returns its result. Raises RaftmftError.

        `callbacks` answer the function's `task.ask`, and a RaftmftError from one of them is raised there. With
        `background`, the function runs at a low priority. If this call is cancelled, the function continues until its
        next question fails or the process ends.
        """
        if self.failure:
            raise RaftmftError(self.failure)
        number = next(self._numbers)
        call = _Call(callbacks or {})
        self._calls[number] = call
        try:
            # A task of its own sends it, so that no cancellation of the caller leaves half of the message.
            self._nursery.start_soon(self._send, messages.CALL, number, function, arguments or {}, background)
            await call.done.wait()
        finally:
            del self._calls[number]
        if call.error:
            raise RaftmftError(call.error).due_to(call.condition)
        return call.value

    async def _send(self, *message: Any) -> None:
        async with self._sending:
            await self._child.send(*message)

    async def begin(self, setup: Mapping[str, Any]) -> None:
        """Sends the setup, and starts to receive."""
        await self._send(setup)
        self._nursery.start_soon(self._receive)

    async def _receive(self) -> None:
        """Handles the process's messages until it ends, and then fails all calls."""
        try:
            while not self.failure:
                self._handle(*await self._child.receive())
        except children.ChildFailed as error:
            self.failure = self.failure or str(error)
        for call in self._calls.values():
            if not call.done.is_set():
                call.error = self.failure
                call.done.set()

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
                if len(rest) > 1:
                    call.condition = FailureCondition(rest[1])
            call.done.set()

    async def _answer(self, question: int, number: int, name: str, values: list[Any]) -> None:
        try:
            if (call := self._calls.get(number)) is None:
                raise RaftmftError("the node has abandoned this work")
            reply = [messages.RESULT, question, await call.callbacks[name](*values)]
        except (RaftmftError, OSError) as error:
            reply = [messages.ERROR, question, str(error)]
        await self._send(*reply)


@asynccontextmanager
async def started(
    setup: Mapping[str, Any], callbacks: Callbacks, variables: Mapping[str, str] | None = None
) -> AsyncIterator[Agent]:
    """Starts a backup process, and kills it when the block ends. Raises RaftmftError.

    `callbacks` answer the questions that belong to no call. `variables` are added to its environment.
    """
    failure: Exception | None = None
    async with await children.spawn("backup", MODULE, variables) as child:
        with first_error():
            async with trio.open_nursery() as nursery:
                agent = Agent(child, nursery, callbacks)
                await agent.begin(setup)
                try:
                    yield agent
                except Exception as error:  # The caller gets its own exception, not a group.
                    failure = error
                finally:
                    agent.failure = agent.failure or "the backup process has been stopped"
                nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure

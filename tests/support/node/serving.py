"""Calls the node's handlers without a link. All steps run in the caller's task, under trio or asyncio."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any

import trio

from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import RaftmftError
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.ordering import RequestPosition
from raftmft.node.workers.responder import Responder
from raftmft.wire.link import Call
from raftmft.wire.worker.message import WorkerMessage
from raftmft.wire.worker.routing import Routes


class _Steps:
    """The owner of one responder."""

    def __init__(self) -> None:
        self.waiting: deque[Callable[[], Awaitable[None]]] = deque()
        self.changed = trio.lowlevel.ParkingLot()

    def start_task(self, work: Callable[[], Awaitable[None]]) -> None:
        self.waiting.append(work)
        self.changed.unpark()

    def answer(self, responder: Responder[Any]) -> None:
        """`responded` reads the result."""
        self.changed.unpark()


_STEPS: ContextVar[_Steps] = ContextVar("steps")


async def responded(begin: Callable[[Responder[Any]], object], message: Any = None) -> Any:
    """Calls `begin` with a responder, and returns or raises its result."""
    steps = _Steps()
    _STEPS.set(steps)
    reply: Responder[Any] = Responder(steps, Call(1, "test", None, "", {}))
    reply.message = message
    try:
        begin(reply)
        while not reply.is_over:
            await (steps.waiting.popleft()() if steps.waiting else steps.changed.park())
    finally:
        reply.fail(RaftmftError("abandoned"))
    if reply.error is not None:
        raise reply.error
    return reply.value


async def served(
    routes: Routes, worker: object, message: WorkerMessage, position: RequestPosition | None = None
) -> Any:
    """Returns or raises the result of the message's handler."""

    def begin(reply: Responder[Any]) -> None:
        reply.position = position
        reply.serve(routes.route_of(message), worker)

    return await responded(begin, message)


class CallbackReplicator:
    """Adds `begin_put` to a fake replicator that has an async `replicate`."""

    def begin_put(
        self: Any, chunk: Any, owners: Any, need: Any, reply: Responder[Any], then: Callable[[], None]
    ) -> None:
        reply.in_task(self.replicate, chunk, owners, need, then=lambda _: then())


class CallbackEpoch:
    """Adds the callback forms to a fake epoch that has an async `value` and `barrier`. Use it within `responded`."""

    def start_step(self, step: Callable[[], Awaitable[None]]) -> None:
        _STEPS.get().start_task(step)

    def submit(self: Any, command: Any, done: Callable[[Any], None], **_: object) -> None:
        async def step() -> None:
            try:
                done(Outcome(1, await self.value(command)))
            except Rejected as refusal:
                done(Outcome(1, rejection=Rejection(Code(refusal.code), str(refusal))))
            except RaftmftError as error:
                done(error)

        self.start_step(step)

    def read_then(self: Any, done: Callable[[Any], None], **_: object) -> None:
        async def step() -> None:
            await self.barrier()
            done(1)

        self.start_step(step)

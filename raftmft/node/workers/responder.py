"""Follows one request of a worker from its arrival to its reply, without a task.

A handler that takes a `Responder` is a chain of plain functions, called *steps*. Each step ends by sending the reply,
by raising an error, which becomes the reply, or by naming the next step in `after_barrier`, `after_commit` or
`in_task`. A step runs in the callback in which its barrier or command has ended, so it must not block.

When the link ends, its requests are abandoned and their remaining steps are skipped. Anything that must be released in
every case is therefore registered with `on_end`.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Protocol

from raftmft import traces
from raftmft.core.command import TypedCommand
from raftmft.core.outcome import OUT_OF_ORDER, Outcome
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime import oplog
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S, Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.ordering import RequestPosition
from raftmft.wire.link import Call
from raftmft.wire.worker.message import WorkerMessage
from raftmft.wire.worker.routing import HandlerRoute

log = logging.getLogger(__name__)


class ResponderLink(Protocol):
    """What a Responder needs from its link."""

    def answer(self, responder: Responder[Any]) -> None:
        """Sends the responder's `value` or `error`. Called once, and never raises."""

    def start_task(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs `work` in a task that is cancelled when the link ends."""


class Responder[Reply]:
    """Answers one request or notification. Only the first result counts, and no method raises."""

    __slots__ = ("call", "message", "value", "error", "index", "span", "position", "is_over", "_owner", "_at_end")
    message: WorkerMessage

    def __init__(self, owner: ResponderLink, call: Call) -> None:
        self._owner = owner
        self.call = call
        self.value: object = None
        self.error: Exception | None = None
        self.index = 0
        """The Raft index of the request's latest command, for the operation log."""
        self.span: traces.Span | None = None
        self.position: RequestPosition | None = None
        self.is_over = False
        self._at_end: tuple[Callable[[], object], ...] = ()

    def serve(self, route: HandlerRoute, worker: object) -> None:
        """Calls the handler of `message` in the way that its form requires."""
        if route.is_async:
            return self.in_task(route.handler, worker, self.message)
        try:
            if route.takes_responder:
                route.handler(worker, self.message, self)
            else:
                self._end(route.handler(worker, self.message), None)
        except Exception as error:
            self.fail(error)

    def start_at(self, handler: Callable[[Responder[Any]], object], position: RequestPosition) -> None:
        """Calls the handler of an ordered request (runtime/ordering.py), unless its predecessor has failed."""
        self.position = position
        self.on_end(lambda: position.ended(self.error))
        if position.after is None:
            self.fail(Rejected(OUT_OF_ORDER.code, OUT_OF_ORDER.text))
        self.resume(lambda: handler(self))

    def send(self, value: Reply) -> None:
        """Ends the request with this reply."""
        self._end(value, None)

    def fail(self, error: Exception) -> None:
        """Ends the request with an error, as if a step had raised it."""
        if self.is_over and not isinstance(error, RaftmftError):
            log.error(
                "request %s from a worker failed after it had ended",
                self.call.name,
                exc_info=error,
                extra=fields(request=self.call.name, op=self.call.operation_id),
            )
        self._end(None, error)

    def on_end(self, release: Callable[[], object]) -> None:
        """Calls `release` before the reply is sent, or when the request is abandoned. It must not raise."""
        self._at_end += (release,)

    def resume(self, step: Callable[[], object]) -> None:
        """Calls `step` from a callback, unless the request has ended meanwhile."""
        if not self.is_over:
            try:
                step()
            except Exception as error:
                self.fail(error)

    def after_barrier(self, epoch: Epoch, step: Callable[[], object]) -> None:
        """Calls `step` after a read barrier, or ends the request with the barrier's error."""

        def passed(result: int | RaftmftError) -> None:
            if isinstance(result, RaftmftError):
                self.fail(result)
            else:
                self.resume(step)

        epoch.read_then(passed, parent=self.span)

    def after_commit[V: Mapping[str, object]](
        self,
        epoch: Epoch,
        command: TypedCommand[V],
        step: Callable[[V], object] | None = None,
        *,
        rejected: Callable[[Rejected], object] | None = None,
        waited_s: float = 0.0,
    ) -> None:
        """Executes the command, and calls `step` with its value. Without a step, the reply is None.

        A rejection is passed to the step `rejected`, if given. Otherwise it ends the request, as any other error does.
        `waited_s` is the part of the deadline that the client's request has already used.
        """

        def committed(result: Outcome | RaftmftError) -> None:
            if self.is_over:
                return
            if not isinstance(result, Outcome):
                return self.fail(result)
            self.index = result.index
            try:
                if result.rejection is not None:
                    (rejected or self.fail)(Rejected(result.rejection.code, result.rejection.text))
                elif step is None:
                    self._end(None, None)
                else:
                    value: Any = result.value  # the command declares its type
                    step(value)
            except Exception as error:
                self.fail(error)

        epoch.submit(
            command, committed, timeout_s=OPERATION_LIMIT_S - waited_s, parent=self.span, position=self.position
        )

    def in_task(
        self, work: Callable[..., Awaitable[Any]], *args: object, then: Callable[[Any], object] | None = None
    ) -> None:
        """Awaits `work(*args)` in a task, and calls the step `then` with its result, which is otherwise the reply."""
        if not self.is_over:
            self._owner.start_task(partial(self._work, partial(work, *args), then or self.send))

    async def _work(self, work: Callable[[], Awaitable[object]], then: Callable[[Any], object]) -> None:
        oplog.CURRENT.set(self)
        try:
            with traces.within(self.span):
                result = await work()
            if not self.is_over:
                then(result)
        except Exception as error:
            self.fail(error)

    def _end(self, value: object, error: Exception | None) -> None:
        if self.is_over:
            return
        self.is_over = True
        self.value = value
        self.error = error
        at_end = self._at_end
        self._at_end = ()  # they may refer to this object
        for release in at_end:
            try:
                release()
            except Exception as bug:  # it is logged, and must not prevent the other releases or the reply
                self.fail(bug)
        if self.span is not None:
            traces.end(self.span, error)
        self._owner.answer(self)

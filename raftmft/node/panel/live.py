"""What an open panel is told without asking (server-sent events): the status, and what is new for the charts.

Nothing here waits for a quorum: this is how people learn that there is none.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import Any

import trio
from starlette.responses import StreamingResponse
from starlette.types import Receive, Scope, Send

from raftmft.core.members.certificates import LISTED
from raftmft.node.admin.api import MANAGER, TOO_OFTEN, Call, Operation, error
from raftmft.node.admin.audit import iso
from raftmft.node.admin.context import NodeContext
from raftmft.node.admin.status import status_of
from raftmft.node.host.clock import now_ms
from raftmft.node.panel.history import LoadHistory
from raftmft.node.panel.tickets import Tickets

EVERY_S = 2.0
MAX_STREAMS = 64
"""A quarter of the admin port's connections."""
LONGEST_S = 600.0
"""Then the browser connects again. One that has vanished, or does not read, holds its place no longer."""


class Live:
    """Serves signed-in browsers; a stream ends with its sign-in."""

    def __init__(self, node: NodeContext, history: LoadHistory, tickets: Tickets) -> None:
        self._node, self._history, self._tickets = node, history, tickets
        self._open: set[_Stream] = set()

    def operations(self) -> list[Operation]:
        """The routes."""
        return [Operation("GET", "/panel/events", "The status, again and again", self._events)]

    async def _events(self, call: Call) -> Any:
        return _Stream(_Events(self, call.caller.ticket), self._open)

    async def event(self, ticket: str, after: int | None) -> dict[str, Any] | None:
        """With the samples after that second, or all; None if the sign-in is over, or is a manager's by now."""
        if after is None:
            await self._history.fetch_past()
        if (person := self._tickets.find(ticket)) is None or person.role == MANAGER:
            return None
        node = self._node
        ends: dict[str, int] = {}
        for row in node.state.machine.certificates.list():
            if row.state == LISTED and row.not_after_ms:
                ends[row.member] = max(row.not_after_ms, ends.get(row.member, 0))
        return {
            "status": status_of(node), "here": node.settings.name, "role": person.role, "now_ms": now_ms(),
            "members": {m.name: {"id": m.id, "weight": m.weight, "panel": self._history.panels.get(m.id, ""),
                                 "certificate_end": iso(ends[m.id]) if m.id in ends else None}
                        for m in node.view.members()},
            "is_first": after is None, "samples": [one for one in self._history.samples if one[0] > (after or 0)]}


class _Events(AsyncIterator[str]):
    """No generator: one that is left at a yield would be ended by the garbage collector."""

    def __init__(self, live: Live, ticket: str) -> None:
        self._live, self._ticket = live, ticket
        self._after: int | None = None

    async def __anext__(self) -> str:
        await trio.sleep(0 if self._after is None else EVERY_S)
        event = await self._live.event(self._ticket, self._after)
        if event is None:
            raise StopAsyncIteration
        self._after = event["samples"][-1][0] if event["samples"] else self._after or 0
        return f"data: {json.dumps(event, separators=(',', ':'))}\n\n"


class _Stream(StreamingResponse):
    def __init__(self, events: _Events, all_open: set[_Stream]) -> None:
        super().__init__(events, media_type="text/event-stream", headers={"x-accel-buffering": "no"})
        self._open = all_open

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if len(self._open) >= MAX_STREAMS:
            await error(429, "too many panels are open at this node; close some", TOO_OFTEN)(scope, receive, send)
            return
        self._open.add(self)
        try:
            with trio.move_on_after(LONGEST_S):
                await super().__call__(scope, receive, send)
        finally:
            self._open.discard(self)

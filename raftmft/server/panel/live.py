"""Pushes the cluster status and new chart samples to open panels as server-sent events.

Nothing here waits for a quorum, because the panel must be able to report that there is none.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import Any

import trio
from starlette.responses import StreamingResponse
from starlette.types import Receive, Scope, Send

from raftmft.core.audit.formats import iso
from raftmft.core.members.certificates import LISTED
from raftmft.node.api.operations import MANAGER, TOO_OFTEN, ApiOperation, Call, error
from raftmft.node.host.clock import now_ms
from raftmft.server.admin.status import status_of
from raftmft.server.components import Components
from raftmft.server.panel.history import LoadHistory
from raftmft.server.panel.tickets import Tickets

EVERY_S = 2.0
MAX_STREAMS = 64
"""A quarter of the admin port's connections."""
LONGEST_S = 600.0
"""The browser reconnects after this time. The limit frees the slot of a client that has vanished or stopped reading."""


class Live:
    """Serves event streams to signed-in browsers. A stream ends when its sign-in does."""

    def __init__(self, node: Components, history: LoadHistory, tickets: Tickets) -> None:
        self._node = node
        self._history = history
        self._tickets = tickets
        self._open: set[_Stream] = set()

    def operations(self) -> list[ApiOperation]:
        """Returns the route of the event stream."""
        return [ApiOperation("GET", "/panel/events", "Stream the cluster status", self._events)]

    async def _events(self, call: Call) -> Any:
        return _Stream(_Events(self, call.caller.ticket), self._open)

    async def event(self, ticket: str, after: int | None) -> dict[str, Any] | None:
        """Returns the next event, with the samples after the second `after`, or with all samples if that is None.

        Returns None if the sign-in has ended or its role has changed to manager.
        """
        if after is None:
            await self._history.fetch_past()
        of_features: dict[str, Any] = {}
        for feature in self._node.features.all():
            of_features |= await feature.live_status()
        if (person := self._tickets.find(ticket)) is None or person.role == MANAGER:
            return None
        node = self._node
        ends: dict[str, int] = {}
        for row in node.state.machine.certificates.list():
            if row.state == LISTED and row.not_after_ms:
                ends[row.member] = max(row.not_after_ms, ends.get(row.member, 0))
        return {
            "status": status_of(node),
            "here": node.settings.name,
            "role": person.role,
            "now_ms": now_ms(),
            "members": {
                m.name: {
                    "id": m.id,
                    "weight": m.weight,
                    "panel": self._history.panels.get(m.id, ""),
                    "certificate_end": iso(ends[m.id]) if m.id in ends else None,
                }
                for m in node.view.members()
            },
            **of_features,
            "is_first": after is None,
            "samples": [one for one in self._history.samples if one[0] > (after or 0)],
        }


class _Events(AsyncIterator[str]):
    """Not an async generator, because one that is abandoned at a yield would be finalized by the garbage collector."""

    def __init__(self, live: Live, ticket: str) -> None:
        self._live = live
        self._ticket = ticket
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
            refusal = error(429, "too many panels are open on this node; close some browser tabs", TOO_OFTEN)
            await refusal(scope, receive, send)
            return
        self._open.add(self)
        try:
            with trio.move_on_after(LONGEST_S):
                await super().__call__(scope, receive, send)
        finally:
            self._open.discard(self)

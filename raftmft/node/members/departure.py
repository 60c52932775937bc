"""Frees a leaving member of its clients without interrupting a transfer. The preStop hook calls this repeatedly.

Idle connections are ended rather than ignored, because one of them could begin a transfer just before the removal. A
member cannot tell whether a connection that it relays is idle, so it asks the member that serves the connection.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.errors import RaftmftError
from raftmft.node.runtime.asking import MemberRequest
from raftmft.node.workers.workers import Workers
from raftmft.wire.worker.control import EndIdle

OPERATION = "sessions.end-idle"
ASK_LIMIT_S = 3.0
MAX_ADDRESSES = 500
"""The number of clients in one request."""


class Departure:
    """Ends idle connections. `relayed()` returns the addresses of the clients that this node relays, by member."""

    def __init__(
        self, me: str, links: PeerLinks, workers: Workers, relayed: Callable[[], Mapping[str, list[str]]]
    ) -> None:
        self._workers = workers
        self._relayed = relayed
        self._request = MemberRequest(me, links, OPERATION, self._answer)

    async def end_idle(self) -> int:
        """Ends the idle connections that this node serves or relays, and returns how many connections remain.

        An unreachable member ends none, so the connections that are relayed to it remain.
        """
        async with trio.open_nursery() as nursery:
            for member, addresses in self._relayed().items():
                for start in range(0, len(addresses), MAX_ADDRESSES):
                    args = {"addresses": addresses[start : start + MAX_ADDRESSES]}
                    nursery.start_soon(partial(self._request.ask, member, args, ASK_LIMIT_S))
        served = await self._ask_workers(EndIdle(is_for_all=True, addresses=[]))
        return served + sum(map(len, self._relayed().values()))

    async def _answer(self, _: str, args: dict[str, Any]) -> int:
        addresses = [str(address) for address in args["addresses"][:MAX_ADDRESSES]]
        return await self._ask_workers(EndIdle(is_for_all=False, addresses=addresses))

    async def _ask_workers(self, request: EndIdle) -> int:
        remaining = 0
        for worker in list(self._workers.live.values()):
            try:
                with trio.fail_after(ASK_LIMIT_S):
                    remaining += await worker.link.request(request)
            except RaftmftError, trio.TooSlowError, trio.BrokenResourceError, trio.ClosedResourceError:
                remaining += worker.load
        return remaining

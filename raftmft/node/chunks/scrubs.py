"""Queries and starts the scrubs of all members over the control links, and answers those requests for this member."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.errors import RaftmftError
from raftmft.node.chunks.scrubber import Scrubber

STANDING, BEGIN = "scrub.standing", "scrub.begin"
ASK_LIMIT_S = 3.0


class Scrubs:
    """Sends scrub requests to members, and answers them for this member."""

    def __init__(self, me: str, links: PeerLinks, scrubber: Scrubber) -> None:
        self._me, self._links, self._scrubber = me, links, scrubber
        links.handle(STANDING, self._standing)
        links.handle(BEGIN, self._begin)

    async def standing(self, members: Collection[str]) -> dict[str, Any]:
        """Returns each member's Scrubber.standing() by id, or None if it does not answer or has no scrub support."""
        return await self._ask_all(STANDING, members)

    async def begin(self, members: Collection[str]) -> dict[str, Any]:
        """Starts a full-speed round on these members, and returns the same as `standing`."""
        return await self._ask_all(BEGIN, members)

    async def _ask_all(self, operation: str, members: Collection[str]) -> dict[str, Any]:
        found: dict[str, Any] = dict.fromkeys(members)

        async def ask(member: str) -> None:
            if member == self._me:
                found[member] = await (self._begin if operation == BEGIN else self._standing)(member, {})
                return
            try:
                answer = await self._links.request(member, operation, timeout_s=ASK_LIMIT_S)
            except RaftmftError:
                return
            found[member] = answer if isinstance(answer, dict) else None

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
        return found

    async def _standing(self, _: str, __: dict[str, Any]) -> dict[str, Any]:
        return self._scrubber.standing()

    async def _begin(self, _: str, __: dict[str, Any]) -> dict[str, Any]:
        self._scrubber.begin()
        return self._scrubber.standing()

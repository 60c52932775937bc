"""Queries and starts the scrubs of all members over the control links, and answers those requests for this member."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from raftmft.cluster.links import PeerLinks
from raftmft.node.chunks.scrubber import Scrubber
from raftmft.node.runtime.asking import MemberRequest

STANDING = "scrub.standing"
BEGIN = "scrub.begin"
ASK_LIMIT_S = 3.0


class Scrubs:
    """Sends scrub requests to members, and answers them for this member."""

    def __init__(self, me: str, links: PeerLinks, scrubber: Scrubber) -> None:
        self._scrubber = scrubber
        self._standing_request = MemberRequest(me, links, STANDING, self._standing)
        self._begin_request = MemberRequest(me, links, BEGIN, self._begin)

    async def standing(self, members: Collection[str]) -> dict[str, Any]:
        """Returns each member's Scrubber.standing() by id, or None if it does not answer or has no scrub support."""
        return await self._ask_all(self._standing_request, members)

    async def begin(self, members: Collection[str]) -> dict[str, Any]:
        """Starts a full-speed round on these members, and returns the same as `standing`."""
        return await self._ask_all(self._begin_request, members)

    async def _ask_all(self, request: MemberRequest, members: Collection[str]) -> dict[str, Any]:
        answers = await request.ask_all(members, {}, ASK_LIMIT_S)
        return {member: answers[member] if isinstance(answers[member], dict) else None for member in members}

    async def _standing(self, _: str, __: object) -> dict[str, Any]:
        return self._scrubber.standing()

    async def _begin(self, _: str, __: object) -> dict[str, Any]:
        self._scrubber.begin()
        return self._scrubber.standing()

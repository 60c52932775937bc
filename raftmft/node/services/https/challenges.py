"""Remembers the uploads that got a Basic challenge, for protocols/https/challenges.py.

The client may repeat its request on any member. An anonymous request only changes this node's memory, and the other
members are asked only about an authenticated upload that turns out to be empty.
"""

from __future__ import annotations

from collections import OrderedDict
from contextlib import suppress
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.errors import RaftmftError
from raftmft.node.workers.workers import Worker
from raftmft.wire.frames import NONSENSE
from raftmft.wire.worker.https_clients import NoteChallenge, TakeChallenge
from raftmft.wire.worker.routing import handles

OPERATION = "https.take_challenge"
ASK_LIMIT_S = 2.0
MAX_CHALLENGES = 50_000
REMEMBERED_S = 3700.0
"""A little longer than a worker waits for the challenged body."""


class Challenges:
    """The latest challenge for each key, the oldest first."""

    def __init__(self, links: PeerLinks) -> None:
        self._links = links
        self._latest: OrderedDict[bytes, tuple[float, bool]] = OrderedDict()
        links.handle(OPERATION, self._answer)

    @handles
    async def _note(self, _: Worker, request: NoteChallenge) -> None:
        self._latest[request.key] = trio.current_time(), request.has_content
        self._latest.move_to_end(request.key)
        if len(self._latest) > MAX_CHALLENGES:
            self._latest.popitem(last=False)

    @handles
    async def _take(self, _: Worker, request: TakeChallenge) -> bool:
        answers = [self._take_own(request.key)]

        async def ask(member: str) -> None:
            with suppress(RaftmftError, *NONSENSE):
                age_s, had_content = await self._links.request(
                    member, OPERATION, {"key": request.key}, timeout_s=ASK_LIMIT_S
                )
                answers.append((float(age_s), bool(had_content)))

        async with trio.open_nursery() as nursery:
            for member in self._links.connected():
                nursery.start_soon(ask, member)
        age_s, had_content = min(answers)
        return had_content and age_s < REMEMBERED_S

    def _take_own(self, key: bytes) -> tuple[float, bool]:
        """Forgets a challenge, and returns its age in seconds and whether its request had content."""
        if key not in self._latest:
            return REMEMBERED_S, False
        time_s, had_content = self._latest.pop(key)
        return trio.current_time() - time_s, had_content

    async def _answer(self, _: str, arguments: dict[str, Any]) -> tuple[float, bool]:
        return self._take_own(arguments["key"])

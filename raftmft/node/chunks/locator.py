"""Finds out which members store which chunks, by asking them over the control links.

A member reports a chunk if it is in its chunk index. It does not read the data, which only the scrub verifies.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import ChunkLocation
from raftmft.core.manifest import ID_SIZE
from raftmft.errors import RaftmftError

OPERATION = "chunks.held"
MAX_IDS = 2048
"""The maximum number of ids in one request."""
ASK_LIMIT_S = 3.0


class ChunkLocator:
    """Asks other members, and answers their requests. `find_many` is that of LocalChunks."""

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        find_many: Callable[[Sequence[bytes]], Awaitable[Sequence[ChunkLocation | None]]],
    ) -> None:
        self._me = me
        self._links = links
        self._find_many = find_many
        links.handle(OPERATION, self._answer)

    async def who_holds(self, ids: Sequence[bytes], members: Collection[str]) -> dict[str, list[bool] | None]:
        """Returns, by member id, whether the member stores each of `ids`, or None if it did not answer in time."""
        assert len(ids) <= MAX_IDS
        found: dict[str, list[bool] | None] = dict.fromkeys(members)

        async def ask(member: str) -> None:
            if member == self._me:
                found[member] = await self._are_here(ids)
                return
            try:
                answer = await self._links.request(member, OPERATION, {"ids": list(ids)}, timeout_s=ASK_LIMIT_S)
            except RaftmftError:
                return
            if isinstance(answer, list) and len(answer) == len(ids):
                found[member] = [held is True for held in answer]

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
        return found

    async def copies(self, ids: Sequence[bytes], members: Collection[str], presumed: Collection[str] = ()) -> list[int]:
        """Returns, for each of `ids`, how many of the members report a copy or are `presumed` to have one."""
        asked = [member for member in members if member not in presumed]
        answers = [answer for answer in (await self.who_holds(ids, asked)).values() if answer is not None]
        presumed_copies = [len(members) - len(asked)] * len(ids)
        return [sum(copies) for copies in zip(presumed_copies, *answers, strict=True)]

    async def _answer(self, _: str, args: Mapping[str, object]) -> list[bool]:
        return await self._are_here(ids_in(args, MAX_IDS))

    async def _are_here(self, ids: Sequence[bytes]) -> list[bool]:
        return [place is not None for place in await self._find_many(ids)]


def ids_in(args: Mapping[str, object], max_ids: int) -> list[bytes]:
    """Returns the chunk ids in another member's request. Raises ValueError."""
    ids = args.get("ids")
    if (
        not isinstance(ids, list)
        or len(ids) > max_ids
        or not all(isinstance(chunk_id, bytes) and len(chunk_id) == ID_SIZE for chunk_id in ids)
    ):
        raise ValueError(f"ids must be at most {max_ids} chunk ids")
    return ids

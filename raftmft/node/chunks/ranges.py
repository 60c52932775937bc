"""Lets a member that was offline compare its chunks with those of the others, using digests of ranges of chunk ids.

The repairer checks only what was published since the member went offline. This comparison verifies that the older
copies are still present, because segments may have been deleted or the disk restored from an older image.

Two members compare the chunks that both own. A *range* consists of all ids with the same first two bytes, and its
digest is the XOR of eight further bytes of each id. This member sends its digests, and the other returns its ids in the
ranges that differ, so identical stores exchange no ids. A chunk that only the other member has is often garbage that it
has not deleted yet. The repairer therefore walks through all files only if the state references such a chunk.
"""

from __future__ import annotations

import logging
import struct
from collections.abc import Awaitable, Callable, Iterable, Iterator
from itertools import groupby, takewhile
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.repairer import Repairer
from raftmft.cluster.walks import Walk
from raftmft.core.manifest import ID_SIZE
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.node.chunks.cpu_throttle import CpuThrottle
from raftmft.store.table import ChunkTable

log = logging.getLogger(__name__)

OPERATION = "chunks.ranges"
ASK_LIMIT_S = 30.0
CHUNKS_A_QUESTION = 1 << 15
MAX_DIFFERENT = 1 << 14
"""Limits the ids in one response and the missing chunks. Beyond it, walking through all files is faster."""
FIRST_BYTES = 256
_DIGEST = struct.Struct(">2sQ")


class Ranges:
    """Compares ranges with other members, and answers their requests.

    `placed` is the same as in Surplus. `is_any_named` returns whether the state references any of the given chunks.
    """

    def __init__(self, me: str, links: PeerLinks, index: ChunkTable, repairer: Repairer,
                 placed: Callable[[], tuple[int, placement.Members, int]],
                 is_any_named: Callable[[set[bytes]], Awaitable[bool]]) -> None:
        self._me, self._links, self._index, self._repairer = me, links, index, repairer
        self._placed, self._is_any_named = placed, is_any_named
        self._was_here = repairer.repaired_through > 0  # otherwise the repairer walks through all files anyway
        links.handle(OPERATION, self._answer)

    async def run(self) -> None:
        """Compares once, after the repairer has caught up. Falls back to a full walk if the comparison fails."""
        if not self._was_here:
            return
        await self._repairer.owed()
        try:
            missed = await self.missed()
            if not missed or not await self._is_any_named(missed):
                return
            log.info("other members store chunks that this member should also have: checking all files")
        except (RaftmftError, OSError) as error:
            log.info("cannot compare chunks with the other members (%s): checking all files", error)
        await self._repairer.check_all()

    async def missed(self) -> set[bytes]:
        """Returns this member's chunks that only other owners store. Raises RaftmftError if it cannot compare."""
        epoch, storing, replicas = self._placed()
        if all(member != self._me for member, _, _ in storing):
            return set()
        if replicas < 2:
            raise RaftmftError("each chunk has only one owner")
        missed: set[bytes] = set()
        step = max(1, FIRST_BYTES * CHUNKS_A_QUESTION // max(CHUNKS_A_QUESTION, len(self._index)))
        for other in [member for member, _, _ in storing if member != self._me]:
            for first in range(0, FIRST_BYTES, step):
                end = min(FIRST_BYTES, first + step)
                digests = await trio.to_thread.run_sync(_digests, self._shared(other, first, end, storing, replicas))
                ids = await self._links.request(other, OPERATION, {
                    "first": first, "end": end, "placement": epoch, "digests": digests}, timeout_s=ASK_LIMIT_S)
                if not isinstance(ids, bytes) or len(ids) % ID_SIZE:
                    raise RaftmftError(f"{other} answered with an invalid list of chunk ids")
                async for some in Walk().chunk_ids(ids):
                    missed.update(chunk_id for chunk_id in some if self._index.get(chunk_id) is None)
                if len(missed) > MAX_DIFFERENT:
                    raise RaftmftError("too many chunks differ")
        return missed

    async def _answer(self, member: str, args: dict[str, Any]) -> bytes:
        first, end, digests = args.get("first"), args.get("end"), args.get("digests")
        if not (isinstance(first, int) and isinstance(end, int) and 0 <= first < end <= FIRST_BYTES
                and isinstance(digests, bytes) and len(digests) % _DIGEST.size == 0):
            raise ValueError("the range digests are malformed")
        epoch, storing, replicas = self._placed()
        if epoch != args.get("placement"):
            raise RaftmftError("the members have changed")
        return await trio.to_thread.run_sync(_different, self._shared(member, first, end, storing, replicas), digests)

    def _shared(self, other: str, first: int, end: int, storing: placement.Members,
                replicas: int) -> Iterator[tuple[bytes, list[bytes]]]:
        """Yields each range whose first byte is in [first, end), with the local chunks that both members own.

        Iterate over the result in a thread.
        """
        both, throttle = {self._me, other}, CpuThrottle()
        within = takewhile(lambda chunk_id: first <= chunk_id[0] < end, self._index.ids(first))
        for _, some in groupby(within, lambda chunk_id: chunk_id[0]):
            for name, ids in groupby(sorted(some), lambda chunk_id: chunk_id[:2]):
                if shared := [chunk_id for chunk_id in ids if len(storing) <= replicas
                              or both.issubset(placement.owners(chunk_id, storing, replicas))]:
                    yield name, shared
                throttle.rest()


def _digest(ids: Iterable[bytes]) -> int:
    digest = 0
    for chunk_id in ids:
        digest ^= int.from_bytes(chunk_id[-8:], "big")
    return digest


def _digests(ranges: Iterable[tuple[bytes, list[bytes]]]) -> bytes:
    return b"".join(_DIGEST.pack(name, _digest(ids)) for name, ids in ranges)


def _different(ranges: Iterable[tuple[bytes, list[bytes]]], digests: bytes) -> bytes:
    theirs, found = dict(_DIGEST.iter_unpack(digests)), list[bytes]()
    for name, ids in ranges:
        if theirs.get(name) != _digest(ids):
            found += ids
            if len(found) > MAX_DIFFERENT:
                raise RaftmftError("too many chunks differ")
    return b"".join(found)

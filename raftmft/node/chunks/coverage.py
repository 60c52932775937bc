"""Confirms the copies of content again under the current placement.

All chunks of a file must be acknowledged under a single placement epoch (docs/contract.md, promise 1). After a
membership change, the chunks of a running upload, or of the version that it continues, were acknowledged by the owners
of an earlier placement. This module asks the current owners, in batches of ids, which of the chunks they store durably.
Only chunks with too few copies are sent again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.replicator import Replicator
from raftmft.cluster.walks import Walk
from raftmft.core.manifest import Manifest, distinct_ids
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.node.chunks.locator import ids_in
from raftmft.node.chunks.reserve_copies import ReserveCopies
from raftmft.node.chunks.write_policy import WritePolicy
from raftmft.store.errors import StoreFull

OPERATION = "chunks.durable"
MAX_IDS = 1024
"""The maximum number of ids in one request."""
ASK_LIMIT_S = 2.0
MAX_CONCURRENT_COPIES = 4
"""The number of chunks that are copied concurrently."""


class Coverage:
    """Confirms copies with their owners, and answers the same requests from other members.

    `storing` returns the storing members, `replicas` the number of copies, and `epoch` the placement epoch to which
    both belong.
    """

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        local_chunks: LocalChunks,
        fetcher: ChunkFetcher,
        replicator: Replicator,
        storing: Callable[[], placement.Members],
        replicas: Callable[[], int],
        epoch: Callable[[], int],
        policy: WritePolicy,
        reserve: ReserveCopies | None = None,
    ) -> None:
        self._reserve = reserve
        self.policy = policy
        self._me = me
        self._links = links
        self._local_chunks = local_chunks
        self._fetcher = fetcher
        self._replicator = replicator
        self._storing = storing
        self._replicas = replicas
        self._epoch = epoch
        links.handle(OPERATION, self._answer)

    def epoch(self) -> int:
        """Returns the current placement epoch."""
        return self._epoch()

    async def ensure(self, manifest: Manifest) -> int:
        """Ensures that all chunks of `manifest`, including index chunks, are durable on a write quorum.

        Returns the placement epoch whose owners or stand-ins store them. Raises RaftmftError on failure. Cancellation
        may leave additional copies behind.
        """
        epoch = self._epoch()
        storing = self._storing()
        replicas = self._replicas()
        # A sparse file references the same few chunks many times.
        index_ids = list(dict.fromkeys(manifest.index_ids()))
        if index_ids:
            await self._ensure_all(index_ids, storing, len(storing))
        for index_id in index_ids:
            for some in distinct_ids(bytes(await self._fetcher.read(index_id)), MAX_IDS):
                await self._ensure_all(some, storing, replicas)
        await self._ensure_all(list(dict.fromkeys(manifest.data_ids())), storing, replicas)
        return epoch

    async def ensure_chunks(self, ids: Sequence[bytes]) -> None:
        """Like `ensure`, for distinct data chunks."""
        replicas = self._replicas()
        await self._ensure_all(ids, self._storing(), replicas)

    async def put(self, chunk_id: bytes, data: bytes, *, is_index: bool, upload: object = None) -> None:
        """Stores a new chunk on its owners or stand-ins. `upload` is from WritePolicy.writing. Raises RaftmftError."""
        storing = self._storing()
        replicas = self._replicas()
        owners = placement.owners(chunk_id, storing, len(storing) if is_index else replicas)
        has_own_copy = False
        if self._me in owners:
            with suppress(StoreFull):
                await self._local_chunks.put(chunk_id, data)
                has_own_copy = True
        demand = self.policy.demand(has_own_copy=has_own_copy, upload=lambda: upload)
        await self._replicator.put(chunk_id, lambda: data, owners, demand)

    async def put_pack(self, chunk_id: bytes, data: bytes) -> None:
        """Like `put`, for a pack of audit records, which may use its owners' disk reserve."""
        if not self._fetcher.has_space() and await self._put_in_reserve(chunk_id, data):
            return  # `put` would first wait for members with space
        try:
            await self.put(chunk_id, data, is_index=False)
        except RaftmftError:
            if not await self._put_in_reserve(chunk_id, data):
                raise

    async def _put_in_reserve(self, chunk_id: bytes, data: bytes) -> bool:
        replicas = self._replicas()
        owners = placement.owners(chunk_id, self._storing(), replicas)
        return self._reserve is not None and self._are_enough(await self._reserve.put(data, owners))

    def _are_enough(self, holders: Collection[str]) -> bool:
        return len(holders) >= self.policy.write_quorum() and not self.policy.second_zone(holders)

    async def _ensure_all(self, ids: Sequence[bytes], storing: placement.Members, copies: int) -> None:
        """Asks the `copies` owners of each chunk for it, and sends it again if too few of them store it durably."""
        owners: dict[bytes, tuple[str, ...]] = {}
        asked: dict[str, list[bytes]] = {}
        holders: dict[bytes, set[str]] = {}
        async for chunk_id in Walk().over(ids):
            holders[chunk_id] = set()
            owners[chunk_id] = placement.owners(chunk_id, storing, copies)
            for member in owners[chunk_id]:
                asked.setdefault(member, []).append(chunk_id)
        async with trio.open_nursery() as nursery:
            for member, wanted in asked.items():
                nursery.start_soon(self._ask, member, wanted, holders)
        limit = trio.CapacityLimiter(MAX_CONCURRENT_COPIES)
        failures: list[RaftmftError] = []
        async with trio.open_nursery() as nursery:
            async for chunk_id, stored_by in Walk().over(holders.items()):
                if not self._are_enough(stored_by):
                    await limit.acquire_on_behalf_of(chunk_id)
                    if failures:
                        limit.release_on_behalf_of(chunk_id)
                        break
                    nursery.start_soon(self._copy, chunk_id, owners[chunk_id], limit, failures)
        if failures:
            raise failures[0]

    async def _copy(
        self,
        chunk_id: bytes,
        owners: tuple[str, ...],
        limit: trio.CapacityLimiter,
        failures: list[RaftmftError],
    ) -> None:
        try:
            data = await self._fetcher.read(chunk_id)
            if (place := self._local_chunks.find(chunk_id)) is not None:  # None if this node has no space for it
                await self._local_chunks.durable(place)
            demand = self.policy.demand(has_own_copy=place is not None and self._me in owners)
            await self._replicator.put(chunk_id, lambda: data, owners, demand)
        except RaftmftError as error:
            # the caller raises it; raising it here would produce an unexpected exception group
            failures.append(error)
        finally:
            limit.release_on_behalf_of(chunk_id)

    async def _ask(self, member: str, ids: list[bytes], holders: dict[bytes, set[str]]) -> None:
        for some in _batches(ids):
            try:
                held = (
                    await self._durable(some)
                    if member == self._me
                    else await self._links.request(member, OPERATION, {"ids": some}, timeout_s=ASK_LIMIT_S)
                )
            except RaftmftError:
                return  # the member counts as having no copies, and a stand-in may be used
            if isinstance(held, list) and len(held) == len(some):
                for chunk_id, is_held in zip(some, held, strict=True):
                    if is_held is True:
                        holders[chunk_id].add(member)

    async def _durable(self, ids: Sequence[bytes]) -> list[bool]:
        places = await self._local_chunks.find_many(ids)
        await self._local_chunks.durable(*[place for place in places if place is not None])
        return [place is not None for place in places]

    async def _answer(self, _: str, args: Mapping[str, object]) -> list[bool]:
        return await self._durable(ids_in(args, MAX_IDS))


def _batches(ids: Sequence[bytes]) -> Iterator[list[bytes]]:
    for start in range(0, len(ids), MAX_IDS):
        yield list(ids[start : start + MAX_IDS])

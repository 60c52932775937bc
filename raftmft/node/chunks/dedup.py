"""Deduplication: finds the chunks of an upload that are already stored, so that they are neither appended nor sent.

A worker offers each chunk (`chunk.offer`) before it appends it. The offer is a *hit* if the user is allowed to know
that the chunk exists, and a write quorum of its owners confirms a durable copy. Each owner answers after a sync that
began after the request (LocalChunks.touch), so a hit needs the same syncs and as many answers as a real write.
Otherwise the offer is a miss, and the worker stores and replicates the chunk as usual. A hit therefore never relies on
a lost copy.

With `dedup.scope` set to home, a user may know about a chunk only if a published file in the user's own home currently
contains it (home_index.py). For other chunks, no owner is asked, so timing reveals nothing about other homes. Disk
usage reveals nothing either, because a replicated chunk is appended even if it is already stored
(cluster/bulk_server.py). With `dedup.scope` set to cluster, every user may know about every chunk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.errors import RaftmftError
from raftmft.node.chunks.health import ReadIndex
from raftmft.node.chunks.home_index import HomeIndex
from raftmft.node.chunks.locator import ids_in
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.runtime.state import ReplicatedState

OPERATION = "chunks.touch"
MAX_IDS = 1024
"""The maximum number of ids in one request."""
ASK_LIMIT_S = 2.0


class Deduplicator:
    """Checks offered chunks with their owners, and answers the same requests from other members.

    `run` must be running for homes to be indexed. `read_index` returns the content of an index chunk.
    """

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        local_chunks: LocalChunks,
        read_index: ReadIndex,
        state: ReplicatedState,
        references: ReferenceCounts | None = None,
    ) -> None:
        self._me = me
        self._links = links
        self._local_chunks = local_chunks
        self._state = state
        self._homes = HomeIndex(lambda: state.machine.references, state.machine.path, read_index, references)
        self.run = self._homes.run
        self.counts: Counter[str] = Counter()
        links.handle(OPERATION, self._answer)

    def shares(self) -> bool:
        """Returns whether deduplication applies across all users."""
        machine = self._state.machine
        return machine.is_bootstrapped and machine.options.get("dedup.scope") == "cluster"

    async def begin(self, upload: int, staged_by: int = 0) -> int:
        """Refreshes the index of the home that an upload goes to. Returns its uid, or 0 if the upload has ended.

        `staged_by` is the uid of a staged upload, which the state does not list.
        """
        live = self._state.machine.uploads.get(upload)
        uid = staged_by if live is None else live.uid
        if uid:
            await self._homes.refresh(uid)
        return uid

    async def hit(
        self,
        uid: int,
        chunk_id: bytes,
        owners: Collection[str],
        quorum: int,
        second_zone: Callable[[Collection[str]], Collection[str]] = lambda holders: (),
    ) -> bool:
        """Returns whether the user may know about the chunk and `quorum` of its owners store it durably.

        `second_zone` is that of a replicator's Demand. If cancelled, some owners may already have touched the chunk.
        """
        if self._me in owners and self._local_chunks.find(chunk_id) is None:
            return False  # a hit is unlikely, so the others are not asked
        if not (self._homes.refers(uid, chunk_id) or self.shares()):
            return False  # no owner is asked, so that the timing reveals nothing about other homes
        held: set[str] = set()
        async with trio.open_nursery() as nursery:

            async def ask(member: str) -> None:
                if await self._is_stored(member, chunk_id):
                    held.add(member)
                    if len(held) >= quorum and not second_zone(held):
                        nursery.cancel_scope.cancel()

            for member in owners:
                nursery.start_soon(ask, member)
        is_hit = len(held) >= quorum and not second_zone(held)
        self.counts["hits" if is_hit else "lacking"] += 1
        return is_hit

    async def _is_stored(self, member: str, chunk_id: bytes) -> bool:
        try:
            answer = (
                await self.touch([chunk_id])
                if member == self._me
                else await self._links.request(member, OPERATION, {"ids": [chunk_id]}, timeout_s=ASK_LIMIT_S)
            )
        except RaftmftError:
            return False
        return answer == [True]

    async def touch(self, ids: list[bytes]) -> list[bool]:
        """Returns which of the chunks are durable on this node, after a sync that begins after this call."""
        pending = 1  # for the loop below, because a callback may run before the loop has ended
        failure = ""
        done = trio.Event()

        def on_synced(error: str) -> None:
            nonlocal pending, failure
            pending -= 1
            failure = failure or error
            if not pending:
                done.set()

        held = []
        for chunk_id in ids:
            pending += 1
            is_stored = self._local_chunks.touch(chunk_id, on_synced)
            if not is_stored:
                pending -= 1  # there will be no callback
            held.append(is_stored)
        on_synced("")
        await done.wait()
        if failure:
            raise RaftmftError(failure)
        return held

    async def _answer(self, _: str, args: Mapping[str, object]) -> list[bool]:
        return await self.touch(ids_in(args, MAX_IDS))

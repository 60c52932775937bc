"""Stores packs of audit records in the disk reserve of their owners, when too few members accept content.

A pack is far smaller than its records are in the state and its checkpoint, so refusing it would cost more space.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

import trio
from blake3 import blake3

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core.audit import packs
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.errors import RaftmftError
from raftmft.store.disk import SegmentStore

OPERATION = "chunks.reserve"
ASK_LIMIT_S = 10.0


class ReserveCopies:
    """Sends such packs, and stores those of other members."""

    def __init__(self, me: str, links: PeerLinks, storage: SegmentStore, local_chunks: LocalChunks) -> None:
        self._me = me
        self._links = links
        self._storage = storage
        self._local_chunks = local_chunks
        links.handle(OPERATION, self._store)

    async def put(self, data: bytes, owners: Sequence[str]) -> list[str]:
        """Returns the owners that have stored the pack durably."""
        stored_by = []

        async def ask(owner: str) -> None:
            with suppress(RaftmftError):
                if owner == self._me:
                    await self._store(owner, {"data": data})
                else:
                    await self._links.request(owner, OPERATION, {"data": data}, timeout_s=ASK_LIMIT_S)
                stored_by.append(owner)

        async with trio.open_nursery() as nursery:
            for owner in owners:
                nursery.start_soon(ask, owner)
        return stored_by

    async def _store(self, _: str, args: Mapping[str, object]) -> bool:
        data = args.get("data")
        if not isinstance(data, bytes) or not data.startswith(packs.MAGIC) or len(data) > CHUNK_SIZE:
            raise ValueError("only a pack of audit records may use the disk reserve")
        chunk_id = blake3(data).digest()
        try:
            place = self._local_chunks.find(chunk_id) or await trio.to_thread.run_sync(
                self._storage.append_in_reserve, chunk_id, data
            )
        except OSError as error:
            raise RaftmftError(f"a pack of audit records cannot be stored: {error}") from error
        await self._local_chunks.durable(place)
        return True

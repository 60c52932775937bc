"""What only one member is left with is copied first: its loss would cost content, that of others a copy.

Before the repairer goes through all files in their order (members were lost, or came, or copies were), this goes
through them for what is missing here, asks the others who has it, and has only that fetched at once of which a single
copy is left.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import trio

from raftmft.cluster.time_slices import LOOK_SLICE, TimeSlices
from raftmft.core.manifest import Manifest, distinct_ids
from raftmft.errors import RaftmftError

PAGE = 64
"""Manifests per look at the namespace."""
MAX_ASKED = 2048
"""Missing chunks about which the others are asked at once."""

ManifestsSince = Callable[[int, int], Sequence[tuple[int, Manifest]]]
"""(after, limit) -> the next page of a walk; see ContentIndex.manifests_since in core/fs/content_registry.py."""
Copies = Callable[[list[bytes]], Awaitable[Sequence[int]]]
"""How many other members hold each of these chunks, of which there are MAX_ASKED at most."""


class LastCopyRepair:
    """`manifests_since` as in Repairer; `is_missing`: whether a chunk should be held here and is not; `read` gives the
    content of an index chunk; `fetch` has these chunks here as far as they can be had.
    """

    def __init__(self, manifests_since: ManifestsSince, is_missing: Callable[[bytes], bool],
                 read: Callable[[bytes], Awaitable[bytes | bytearray]], copies: Copies,
                 fetch: Callable[[list[bytes]], Awaitable[object]]) -> None:
        self._manifests_since, self._is_missing, self._read = manifests_since, is_missing, read
        self._copies, self._fetch = copies, fetch
        self._missing: dict[bytes, None] = {}
        self._slices = TimeSlices()

    async def run(self, through: int) -> None:
        """Goes through what was published up to this Raft index. Cancelled, what was fetched stays."""
        self._missing.clear()
        after = 0
        while after < through and (page := self._manifests_since(after, PAGE)):
            after = page[-1][0]
            for _, manifest in page:
                for index_id in dict.fromkeys(manifest.index_ids()):
                    try:
                        ids = bytes(await self._read(index_id))
                    except (RaftmftError, OSError):
                        continue  # the repairer tells of it
                    for some in distinct_ids(ids, LOOK_SLICE):
                        await self._look_at(some)
                await self._look_at(manifest.data_ids())
        await self._decide()

    async def _look_at(self, ids: Sequence[bytes]) -> None:
        self._missing.update(dict.fromkeys(filter(self._is_missing, ids)))
        if len(self._missing) > MAX_ASKED - LOOK_SLICE:
            await self._decide()
        if self._slices.is_over_after(len(ids)):
            await trio.lowlevel.checkpoint()

    async def _decide(self) -> None:
        ids = list(self._missing)
        self._missing.clear()
        if ids:
            copies = await self._copies(ids)
            await self._fetch([chunk_id for chunk_id, count in zip(ids, copies, strict=True) if count == 1])

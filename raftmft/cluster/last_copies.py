"""Repairs the chunks that have only one copy left before all others, because losing that copy would lose content.

This pass runs before the repairer walks through all files in order, which it does after a membership change or a loss
of copies. It finds the chunks that are missing on this node, asks the other members which of them they store, and
fetches only those with a single remaining copy.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from raftmft.cluster.walks import SLICE, Walk
from raftmft.core.manifest import Manifest
from raftmft.errors import RaftmftError

PAGE = 64
"""Manifests read per query."""
MAX_ASKED = 2048
"""Missing chunks per request to the other members."""

ManifestsSince = Callable[[int, int], Sequence[tuple[int, Manifest]]]
"""(after, limit) -> the next page of a walk; see ContentIndex.manifests_since in core/fs/content_registry.py."""
Copies = Callable[[list[bytes]], Awaitable[Sequence[int]]]
"""Returns how many other members store each of the given chunks (at most MAX_ASKED)."""


class LastCopyRepair:
    """Fetches the missing chunks that have a single remaining copy.

    `manifests_since` is the same as in Repairer. `is_missing` returns whether a chunk belongs on this node but is not
    stored here. `read` returns the content of an index chunk. `fetch` stores those of the given chunks that are
    available.
    """

    def __init__(self, manifests_since: ManifestsSince, is_missing: Callable[[bytes], bool],
                 read: Callable[[bytes], Awaitable[bytes | bytearray]], copies: Copies,
                 fetch: Callable[[list[bytes]], Awaitable[object]]) -> None:
        self._manifests_since, self._is_missing, self._read = manifests_since, is_missing, read
        self._copies, self._fetch = copies, fetch
        self._missing: dict[bytes, None] = {}

    async def run(self, walk: Walk, through: int) -> None:
        """Checks the content published up to the Raft index `through`, as part of `walk`.

        Raises WalkObsolete. The fetched chunks are kept in that case, and after cancellation.
        """
        self._missing.clear()
        after = 0
        while after < through and (page := self._manifests_since(after, PAGE)):
            after = page[-1][0]
            async for _, manifest in walk.manifests(page):
                for index_id in dict.fromkeys(manifest.index_ids()):
                    try:
                        ids = bytes(await self._read(index_id))
                    except (RaftmftError, OSError):
                        continue  # the repairer reports this error
                    async for some in walk.chunk_ids(ids):
                        await self._look_at(some)
                await self._look_at(manifest.data_ids())
        await self._decide()

    async def _look_at(self, ids: Sequence[bytes]) -> None:
        self._missing.update(dict.fromkeys(filter(self._is_missing, ids)))
        if len(self._missing) > MAX_ASKED - SLICE:
            await self._decide()

    async def _decide(self) -> None:
        ids = list(self._missing)
        self._missing.clear()
        if ids:
            copies = await self._copies(ids)
            await self._fetch([chunk_id for chunk_id, count in zip(ids, copies, strict=True) if count == 1])

"""Fetches the next chunks of a file from the backup while the current one is being read.

A worker requests one chunk at a time, which would make a download wait for a round trip to the backup for each MiB. But
it first asks for the places of a file's chunks in order, and then again for each chunk that had none. The first
request reveals the order, and the later ones how far the reader has come.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.errors import RaftmftError

AHEAD = 8
"""The number of chunks that are fetched beyond the one that is being read."""
MAX_FETCHES = 8
"""For all readers together. It is below the ChunkFetcher's limit, so that the chunks that they wait for have
priority.
"""
NOTED_AT_ONCE = 64
MAX_NOTED = 4096


class ReadAhead:
    """Reads ahead while `is_wanted()` is true. `run` must be running. `is_here` returns whether a chunk is stored."""

    def __init__(self, fetcher: ChunkFetcher, is_here: Callable[[bytes], bool], is_wanted: Callable[[], bool]) -> None:
        self._fetcher = fetcher
        self._is_here = is_here
        self._is_wanted = is_wanted
        self._following: dict[bytes, Sequence[bytes]] = {}
        self._fetching: set[bytes] = set()
        self._nursery: trio.Nursery | None = None
        fetcher.expect = self._expect

    async def run(self) -> None:
        """Runs the fetches, until cancelled."""
        async with trio.open_nursery() as self._nursery:
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    def _expect(self, ids: Sequence[bytes]) -> None:
        if self._nursery is None or not self._is_wanted():
            return
        if len(ids) != 1:
            for at, chunk_id in enumerate(ids[:NOTED_AT_ONCE]):
                self._following[chunk_id] = ids[at + 1 : at + 1 + AHEAD]
            while len(self._following) > MAX_NOTED:
                del self._following[next(iter(self._following))]
            return
        for chunk_id in self._following.pop(ids[0], ()):
            if len(self._fetching) < MAX_FETCHES and chunk_id not in self._fetching and not self._is_here(chunk_id):
                self._fetching.add(chunk_id)
                self._nursery.start_soon(self._fetch, chunk_id)

    async def _fetch(self, chunk_id: bytes) -> None:
        try:
            with suppress(RaftmftError, OSError):  # the reader gets the error when it reaches the chunk
                await self._fetcher.fetch(chunk_id)
        finally:
            self._fetching.discard(chunk_id)

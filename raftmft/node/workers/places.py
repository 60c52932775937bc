"""Maintains the cache of chunk locations that a node shares with its workers (store/shared_places.py).

It is created when a worker first needs it, either to answer opens or to send chunks to other members.
"""

from __future__ import annotations

import os
from itertools import islice

import trio

from raftmft.errors import RaftmftError
from raftmft.memory_file import create_memory_file
from raftmft.node.workers.workers import Worker
from raftmft.store.shared_places import CAPACITY, SIZE_BYTES, SharedPlaces
from raftmft.store.table import ChunkTable
from raftmft.wire.worker.chunks import SharePlaces
from raftmft.wire.worker.handover import PlacesFile
from raftmft.wire.worker.routing import handles

MAX_PRELOADED = CAPACITY // 2
"""How many of the chunks that are already stored are added to a new cache."""
PRELOADED_AT_ONCE = 256
"""How many of them are added before other tasks may run."""


class PlaceCache:
    """The node's side of the cache."""

    def __init__(self, index: ChunkTable) -> None:
        self._index = index
        self._fd = -1
        self._is_created = trio.Event()

    async def run(self) -> None:
        """Fills the cache once it exists, and closes it when cancelled."""
        try:
            await self._is_created.wait()
            for count, chunk_id in enumerate(islice(self._index.ids(), MAX_PRELOADED), 1):
                if (place := self._index.get(chunk_id)) is not None:
                    self._places.put(chunk_id, *place)
                if not count % PRELOADED_AT_ONCE:
                    await trio.lowlevel.checkpoint()
            await trio.sleep_forever()
        finally:
            self._index.on_added = None
            if self._fd >= 0:
                os.close(self._fd)
                self._fd = -1

    async def share(self, worker: Worker) -> None:
        """Passes the cache to the worker. Raises OSError or trio.ClosedResourceError."""
        if self._fd < 0:
            fd = create_memory_file("places")
            try:
                os.ftruncate(fd, SIZE_BYTES)
                self._places = SharedPlaces(fd)
            except OSError:
                os.close(fd)
                raise
            self._fd = fd
            self._index.on_added = self._places.put
            self._is_created.set()
        await worker.pass_file(PlacesFile(), self._fd)

    @handles
    async def _share_request(self, worker: Worker, _: SharePlaces) -> None:
        try:
            await self.share(worker)
        except (OSError, trio.ClosedResourceError) as error:
            raise RaftmftError(f"the locations of chunks cannot be shared: {error}") from error

"""Counts the chunks that this member still has to fetch. The repairer itself finds them only as it reaches each file.

Whenever the repairer walks through all files (after a placement change, a loss of copies or downtime), this module runs
ahead of it in the same order and counts the missing chunks. Files that the repairer has passed are subtracted again.
`chunks` and `bytes` are therefore the remaining work, as far as it has been counted. A chunk that several files share
is counted once per file.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import trio

from raftmft.cluster.last_copies import ManifestsSince
from raftmft.cluster.walks import Walk
from raftmft.core.manifest import Manifest
from raftmft.errors import RaftmftError

PAGE = 64
"""Manifests read per query."""
GROUP_CHUNKS = 1000
"""This many missing chunks are recorded as one sum, so that millions of them need little memory."""
WORK_SHARE = 0.25
"""The maximum fraction of time spent on counting. It is low because the count is only informational."""


@dataclass(slots=True)
class _Group:
    """The missing chunks of consecutive files, the last of which was published at the Raft index `last`."""

    last: int = 0
    chunks: int = 0
    bytes: int = 0


class RepairBacklog:
    """The repairer's remaining work. `run` must be running.

    `manifests_since`, `owned` and `stores` are the same as in Repairer. `is_held` returns whether a chunk is stored on
    this node. `read` returns the content of an index chunk, which it fetches and stores if necessary.
    """

    def __init__(self, manifests_since: ManifestsSince, owned: Callable[[bytes], bool], stores: Callable[[], bool],
                 is_held: Callable[[bytes], bool], read: Callable[[bytes], Awaitable[bytes | bytearray]]) -> None:
        self._manifests_since, self._owned, self._stores = manifests_since, owned, stores
        self._is_stored, self._read = is_held, read
        self._walk, self._worked_s = Walk(pause=self._rest), 0.0
        self._groups: deque[_Group] = deque()
        self._at = self._through = 0
        self._begun = trio.Event()
        self._scope = trio.CancelScope()
        self.chunks = self.bytes = 0

    def begin(self, index: int, through: int) -> None:
        """Restarts the count for a walk through the content published after `index`, up to `through`."""
        self._groups.clear()
        self._at, self._through, self.chunks, self.bytes = index + 1, through, 0, 0
        self._scope.cancel()
        self._begun.set()

    def reach(self, index: int) -> None:
        """Records that the repairer has finished all content published before `index`."""
        self._at = index
        while self._groups and self._groups[0].last < index:
            group = self._groups.popleft()
            self.chunks -= group.chunks
            self.bytes -= group.bytes

    def fetched(self) -> None:
        """Records that the repairer fetched a chunk at its current position."""
        if self._groups and self._groups[0].chunks:
            group = self._groups[0]
            self._add(group, -1, -group.bytes // group.chunks)

    async def run(self) -> None:
        """Counts after each `begin`, until cancelled."""
        while True:
            await self._begun.wait()
            self._begun = trio.Event()
            with trio.CancelScope() as self._scope:
                await self._count_all()

    # --- counting --------------------------------------------------------------------------------------------------
    async def _count_all(self) -> None:
        after = 0
        while page := self._manifests_since(max(after, self._at - 1), PAGE):  # the repairer may overtake the count
            async for index, manifest in self._walk.manifests(page):
                after = index
                if index > self._through or not self._stores():
                    return
                if index >= self._at:
                    await self._count(index, manifest)

    async def _count(self, index: int, manifest: Manifest) -> None:
        chunk_bytes = -(-manifest.size // max(1, manifest.chunk_count))
        for index_id in dict.fromkeys(manifest.index_ids()):
            try:
                ids = bytes(await self._read(index_id))
            except (RaftmftError, OSError):
                continue  # the repairer reports this error
            async for some in self._walk.chunk_ids(ids):
                self._look_at(index, some, chunk_bytes)
        self._look_at(index, list(dict.fromkeys(manifest.data_ids())), chunk_bytes)

    def _look_at(self, index: int, ids: Sequence[bytes], chunk_bytes: int) -> None:
        began = trio.current_time()
        missing = sum(self._owned(chunk_id) and not self._is_stored(chunk_id) for chunk_id in ids)
        if missing and index >= self._at:
            if not self._groups or self._groups[-1].chunks >= GROUP_CHUNKS:
                self._groups.append(_Group())
            self._groups[-1].last = index
            self._add(self._groups[-1], missing, missing * chunk_bytes)
        self._worked_s += trio.current_time() - began

    async def _rest(self) -> None:
        worked_s, self._worked_s = self._worked_s, 0.0
        await trio.sleep(worked_s * (1 / WORK_SHARE - 1))

    def _add(self, group: _Group, chunks: int, size: int) -> None:
        group.chunks += chunks
        group.bytes += size
        self.chunks += chunks
        self.bytes += size

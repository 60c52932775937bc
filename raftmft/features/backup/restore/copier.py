"""Copies this member's share of all referenced content from the backup, or from members that already have it.

The copier walks through all references (core/fs/content_registry.py) and collects the chunks that this member owns and
lacks in a *window*. The child process reads each window in the order of the packs. The walk reads the current state, so
content that was deleted before its window is skipped. Nothing is saved: after a restart or a change of the placement,
the walk starts again and finds what is already stored.

Members start at different positions, and then walk once more from the beginning to the end. They therefore read
different parts of the backup, and get the rest from each other.

A chunk counts as *missing* only if two walks in a row found it neither on a member nor intact in the backup.

A share is complete only after the repairer has checked the content again. Until its next pass, the repairer still
counts the chunks that an earlier, incomplete restore left missing, and the member would report them after this one.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from math import inf

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.repair_intake import MAX_ASKED, Copies
from raftmft.cluster.repair_marker import Marker
from raftmft.cluster.walks import Walk, WalkObsolete
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.features.backup.restore.source import Advance, BackupSource
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreBroken, StoreFull

log = logging.getLogger(__name__)

PAGE = 512
"""References per query."""
WINDOW_CHUNKS = 1 << 16
WINDOW_BYTES = 1 << 30
FETCHES_PER_STEP = 32
"""The number of chunks that are fetched from other members between two chances to yield to clients."""
MAX_NAMED = 1024
"""The number of missing chunks whose ids are remembered."""
FIRST_RETRY_S = 1.0
LAST_RETRY_S = 15.0
LOOK_EVERY_S = 1.0
MAX_FETCHES = 4
BUSY_REST = 5.0
"""While clients are busy, the copy rests this many times as long as it has worked."""
LONGEST_REST_S = 2.0


@dataclass(slots=True)
class CopyProgress:
    """The progress of one member under the placement epoch `placement`.

    `copied_bytes` is the part of the snapshot's content of which the member stores its share. `missing` counts the
    chunks that nobody could supply, and `missing_ids` has some of them. `error` says why the copy is not advancing.
    """

    placement: int = 0
    is_done: bool = False
    copied_bytes: int = 0
    missing: int = 0
    missing_ids: list[bytes] = field(default_factory=list)
    error: str = ""


@dataclass(slots=True)
class _Pass:
    """`wanted` is the current window. `passed_bytes` of progress precede it, and `window_bytes` are in it."""

    wanted: dict[bytes, None] = field(default_factory=dict)
    wanted_bytes: int = 0
    passed_bytes: int = 0
    window_bytes: int = 0
    missing: int = 0
    missing_ids: dict[bytes, None] = field(default_factory=dict)
    error: str = ""
    """Why some chunks were left out that a later walk may get."""


class Copier:
    """Copies this member's share. `run` must be running.

    `is_here` returns whether a chunk is stored on this node, and `copies` counts its copies on other members.
    `recheck` waits for a new pass of the repairer.
    """

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        view: ClusterView,
        source: BackupSource,
        storage: SegmentStore,
        fetcher: ChunkFetcher,
        marker: Marker,
        *,
        is_here: Callable[[bytes], bool],
        copies: Copies,
        has_space: Callable[[], bool],
        recheck: Callable[[], Awaitable[None]],
    ) -> None:
        self._me = me
        self._state = state
        self._view = view
        self._source = source
        self._storage = storage
        self._fetcher = fetcher
        self._marker = marker
        self._is_here = is_here
        self._copies = copies
        self._has_space = has_space
        self._recheck = recheck
        self.next_done = trio.Event()
        """Is set, and replaced, when the share has become complete."""
        self._share = CopyProgress()
        self._begun_with = (0, 0)
        self._loops = Walk(lambda: self._begun_with != self._conditions())

    @property
    def share(self) -> CopyProgress:
        """This member's progress under the current placement."""
        return self._share if self._begun_with == self._conditions() else CopyProgress(self._conditions()[0])

    async def run(self) -> None:
        """Copies whenever a restore is in progress, until cancelled. Raises StoreBroken, which must stop the node."""
        self._begun_with = 0, 0  # after a restart of the task, the copy begins again
        while True:
            await self._source.wait_until_active()
            if self._begun_with == self._conditions() or self._source.is_deferred:
                await trio.sleep(LOOK_EVERY_S)
                continue
            self._begun_with = self._conditions()
            self._share = CopyProgress(self._begun_with[0])
            try:
                await self._copy_share()
            except WalkObsolete:  # the placement has changed, or copies were lost
                continue
            self._share.is_done = True
            self.next_done.set()
            self.next_done = trio.Event()
            note_run()

    def _conditions(self) -> tuple[int, int]:
        return self._state.machine.settings.placement, self._marker.losses

    async def _copy_share(self) -> None:
        restore = self._source.restore
        members = sorted(member.id for member in self._view.storing())
        if restore is None or self._me not in members:
            return
        start = restore.through * members.index(self._me) // len(members)
        walk = _Pass()
        if start:
            await self._walk(walk, start, restore.through, counts_through=restore.through)
        later_bytes = walk.passed_bytes
        missing_before = 0
        pause_s = FIRST_RETRY_S
        while True:
            walk = _Pass(passed_bytes=later_bytes)
            await self._walk(walk, 0, inf, counts_through=start or restore.through)
            if not walk.error and walk.missing <= missing_before:
                break
            missing_before = walk.missing
            self._report(walk.error)
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LAST_RETRY_S)
        await trio.to_thread.run_sync(self._storage.sync)  # for the chunks that were fetched one by one
        self._report("")
        await self._recheck()
        self._share.missing = walk.missing
        self._share.missing_ids = list(walk.missing_ids)

    # --- walking ---------------------------------------------------------------------------------------------------
    async def _walk(self, walk: _Pass, after: int, until: float, *, counts_through: int) -> None:
        """Copies the content above the position `after`. Positions up to `counts_through` count as progress."""
        while after < until and (page := self._state.manifests_since(after, PAGE)):
            self._loops.check()
            after = page[-1][0]
            is_last = not self._state.manifests_since(after, 1)
            index_ids = {index_id: None for _, manifest in page if manifest.depth for index_id in manifest.index_ids()}
            await self._obtain(walk, list(index_ids))
            async for position, manifest in self._loops.manifests(page):
                await self._add(walk, manifest, counts=position <= counts_through)
            if is_last:
                break
        await self._flush(walk)

    async def _add(self, walk: _Pass, manifest: Manifest, *, counts: bool) -> None:
        left_bytes = manifest.size if counts else 0
        for index_id in dict.fromkeys(manifest.index_ids()) if manifest.depth else ():
            if not self._is_here(index_id):
                continue  # `_obtain` has accounted for it
            try:
                index = bytes(await self._fetcher.read(index_id))
            except (RaftmftError, OSError) as error:
                walk.error = str(error)
                continue
            async for ids in self._loops.chunk_ids(index):
                covered_bytes = min(left_bytes, len(ids) * CHUNK_SIZE)
                left_bytes -= covered_bytes
                await self._want(walk, ids, CHUNK_SIZE, covered_bytes)
        await self._want(walk, manifest.data_ids(), min(manifest.size, CHUNK_SIZE), left_bytes)

    async def _want(self, walk: _Pass, ids: Sequence[bytes], chunk_bytes: int, covered_bytes: int) -> None:
        for chunk_id in ids:
            if not self._is_here(chunk_id) and self._view.owns(chunk_id):
                walk.wanted[chunk_id] = None
                walk.wanted_bytes += chunk_bytes
        walk.window_bytes += covered_bytes
        if not walk.wanted or len(walk.wanted) >= WINDOW_CHUNKS or walk.wanted_bytes >= WINDOW_BYTES:
            await self._flush(walk)

    async def _flush(self, walk: _Pass) -> None:
        if walk.wanted:
            await self._obtain(walk, list(walk.wanted), walk.window_bytes)
            walk.wanted.clear()
        walk.passed_bytes += walk.window_bytes
        walk.wanted_bytes = walk.window_bytes = 0
        self._share.copied_bytes = max(self._share.copied_bytes, walk.passed_bytes)

    # --- copying ---------------------------------------------------------------------------------------------------
    async def _obtain(self, walk: _Pass, ids: list[bytes], progress_bytes: int = 0) -> None:
        """Stores the chunks, or records in `walk` why not.

        Waits while the backup is unreachable or the disk is full.
        """
        total = len(ids)
        done = 0
        rested_at = 0.0
        pause_s = FIRST_RETRY_S

        async def advance(chunks: int) -> None:
            nonlocal done, rested_at
            done += chunks
            self._share.copied_bytes = max(
                self._share.copied_bytes, walk.passed_bytes + progress_bytes * min(done, total) // total
            )
            self._report(walk.error)
            if self._view.is_busy():
                await trio.sleep(min(LONGEST_REST_S, BUSY_REST * (trio.current_time() - rested_at)))
            rested_at = trio.current_time()

        while ids := await self._lacking(ids):
            self._loops.check()
            done = total - len(ids)
            rested_at = trio.current_time()
            try:
                if not self._has_space():
                    raise StoreFull("the disk is full; free space or add members")
                if rest := await self._from_members(ids, advance):
                    missing, error = await self._source.copy(rest, advance)
                    walk.error = walk.error or error
                    self._note_missing(walk, missing)
                return
            except StoreBroken:
                raise
            except (RaftmftError, OSError) as error:
                self._loops.check()
                self._report(str(error))
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LAST_RETRY_S)

    async def _lacking(self, ids: list[bytes]) -> list[bytes]:
        lacking: list[bytes] = []
        for start in range(0, len(ids), MAX_ASKED):
            lacking += [chunk_id for chunk_id in ids[start : start + MAX_ASKED] if not self._is_here(chunk_id)]
            await trio.lowlevel.checkpoint()
        return lacking

    async def _from_members(self, ids: list[bytes], advance: Advance) -> list[bytes]:
        """Fetches the chunks that other members store, and returns the rest."""
        if len(self._view.members()) == 1:
            return ids
        rest: list[bytes] = []

        async def fetch(queue: list[bytes]) -> None:
            while queue:
                chunk_id = queue.pop()
                try:
                    await self._fetcher.fetch(chunk_id)
                except RaftmftError, OSError:
                    rest.append(chunk_id)

        for start in range(0, len(ids), MAX_ASKED):
            asked = ids[start : start + MAX_ASKED]
            stored = list[bytes]()
            for chunk_id, copies in zip(asked, await self._copies(asked), strict=True):
                (stored if copies else rest).append(chunk_id)
            async for first in self._loops.over(range(0, len(stored), FETCHES_PER_STEP)):
                queue = stored[first : first + FETCHES_PER_STEP]
                count = len(queue)
                async with trio.open_nursery() as nursery:
                    for _ in range(MAX_FETCHES):
                        nursery.start_soon(fetch, queue)
                await advance(count)
        return rest

    def _note_missing(self, walk: _Pass, ids: list[bytes]) -> None:
        for chunk_id in ids:
            if chunk_id not in walk.missing_ids:
                walk.missing += 1
                if len(walk.missing_ids) < MAX_NAMED:
                    walk.missing_ids[chunk_id] = None

    def _report(self, error: str) -> None:
        if error and error != self._share.error:
            log.error("the restore of content is waiting, and will be retried: %s", error)
        elif self._share.error and not error:
            log.warning("the restore of content continues")
        self._share.error = error

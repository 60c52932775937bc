"""Fetches the chunks that this member should store: those that it owns, and all index chunks, of all referenced
content.

The repairer walks through references of every kind in the order of their position, which is a Raft index
(core/fs/content_registry.py). The *marker*, a small file, records the position up to which everything is stored
durably, and under which placement. After downtime, the walk continues from there. It starts over when the placement has
changed or the store has lost copies.

A pass first walks, and queues the missing chunks (repair_queue.py). It then drains the queue, fewest copies first
(repair_pipeline.py). A long pass saves the queue and its own progress every SAVE_EVERY_S, and resumes after a restart.

A pass normally ends at a *horizon*, the index that had been applied SETTLE_S earlier, because newer copies are still on
their way from the node that received the upload. But old content can move beyond the horizon before the walk has
reached it, as when a rule copies the file of an event. A walk that catches up therefore continues to the last
reference, and only then advances the marker, for which the removal of a member waits.

A pass is abandoned when the placement changes. It keeps what it has fetched, but does not advance the marker or count
as a completed check. A loss of copies does not end a pass, since everything that it fetches is still needed.

A chunk that is currently unavailable does not block the queue. Its position is kept in `_owed` and retried. A pass
ends early only when MAX_OWED positions are owed. The marker stays below the first owed or queued position.

Copies that were found to be damaged are fetched first. If no member can supply one, it may simply be unreferenced by
now, so the walk starts over and only what a manifest references is owed. A full walk also runs once per scrub round,
because nothing else would notice a copy that has disappeared.

The chunks of inline uploads are stored when their entries are applied (node/chunks/logged.py). Once a walk has reached
the last reference after all other content, passes therefore only sync and advance the marker, until other content
arrives.

A huge file that grows or is partly overwritten keeps nearly all of its index chunks. Index chunks that reference no
missing chunk are remembered and skipped, until the placement changes or a copy is dropped.
"""

from __future__ import annotations

import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.repair_intake import Copies, RepairIntake
from raftmft.cluster.repair_marker import Marker
from raftmft.cluster.repair_pipeline import RateBudget, RepairPipeline
from raftmft.cluster.repair_queue import QueueDamaged, RepairProgress, RepairQueue, Wanted
from raftmft.cluster.walks import QUERY_COST, SLICE, Walk, WalkObsolete
from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.text.display import counted

PERIOD_S = 30.0
SETTLE_S = 2.0
RETRY_S = 5.0
"""The pause before owed manifests are retried."""
PAGE = 256
"""References per query."""
MAX_TAIL_PAGES = 16
"""Pages beyond the horizon in one pass. If there are more, the next pass continues."""
SAVE_EVERY_S = 5.0
MAX_UNSAVED_BYTES = 16 << 20
"""A queue with more content than this is saved before it is drained."""

# The check at startup reads this many references at this many evenly spaced positions, and at some recent ones.
SAMPLE_REFERENCES = 8
SAMPLES = 32

MAX_OWED = 10_000
MAX_DAMAGED = 10_000
"""The number of damaged copies that are tracked individually. Beyond it, a full walk finds the missing chunks."""
POLL_S = 0.05
MAX_COMPLETE_INDEXES = 4096
"""The number of index chunks that are remembered as referencing no missing chunk."""

log = logging.getLogger(__name__)

Page = Sequence[tuple[int, Manifest]]
ManifestsSince = Callable[[int, int], Page]
"""(after, limit) -> the next page of a walk; see ContentIndex.manifests_since in core/fs/content_registry.py."""


class LoggedChunkStatus(Protocol):
    """What the repairer needs to know about the chunks that arrive in the log (node/chunks/logged.py)."""

    last_gap: int
    """The index of the latest entry whose content this member may own without having stored it at that moment."""

    async def sync(self) -> None:
        """Makes the chunks durable that were stored when their entries were applied."""


class _RepairTotals(NamedTuple):
    chunks: int
    size: int


class Repairer:
    """Fetches missing chunks. `run` must be running.

    - `owned(id)` returns whether this member currently owns a data chunk.
    - `applied()` returns the Raft index of the local state.
    - `placement()` returns the placement epoch, which changes whenever the result of `owned` may change.
    - `stores()` returns whether this member stores chunks at all.
    - Without `copies`, chunks are fetched in the order of their positions.
    - `is_busy()` returns whether clients need the disks and the network.
    - Without `logged`, every reference is checked.
    - `left_to_restore(ids)` returns those of the missing chunks that the copy from a backup will store. They are not
      fetched. That copy ends with a new placement epoch, so they are checked again.
    """

    def __init__(
        self,
        manifests_since: ManifestsSince,
        owned: Callable[[bytes], bool],
        applied: Callable[[], int],
        local_chunks: LocalChunks,
        fetcher: ChunkFetcher,
        marker: Marker,
        *,
        placement: Callable[[], int] = lambda: 0,
        stores: Callable[[], bool] = lambda: True,
        copies: Copies | None = None,
        is_busy: Callable[[], bool] = lambda: False,
        period_s: float = PERIOD_S,
        settle_s: float = SETTLE_S,
        retry_s: float = RETRY_S,
        logged: LoggedChunkStatus | None = None,
        queue: RepairQueue | None = None,
        budget: RateBudget | None = None,
        left_to_restore: Callable[[list[bytes]], Awaitable[Collection[bytes]]] | None = None,
        save_every_s: float = SAVE_EVERY_S,
    ) -> None:
        self._left_to_restore = left_to_restore
        self.save_every_s = save_every_s
        self.on_pass: Callable[[], None] = lambda: None
        self._manifests_since = manifests_since
        self._owned = owned
        self._applied = applied
        self._placement = placement
        self._local_chunks = local_chunks
        self._fetcher = fetcher
        self._marker = marker
        self._stores = stores
        self._queue = queue or RepairQueue()
        self._pipeline = RepairPipeline(local_chunks, fetcher, budget or RateBudget(), is_busy)
        self._intake = RepairIntake(self._queue, copies)
        self._fetched_before: _RepairTotals | None = None
        """While blocks of the queue are being fetched, `repaired` and `repaired_bytes` at their start."""
        self._saved_at = 0.0
        self._owed_since_s = 0.0
        self._period_s = period_s
        self._settle_s = settle_s
        self._retry_s = retry_s
        self._position = self._marker.index
        self._walked_placement = self._marker.placement
        self._owed: dict[int, int] = {}
        """The number of chunks that could not be fetched, by position."""
        self._damaged: dict[bytes, None] = {}
        self._unavailable: dict[bytes, None] = {}
        """The damaged chunks that could not be replaced, and have been logged."""
        self._must_start_over = False
        self._has_resumed = False
        self._must_reach_end = True
        """Whether content that is missing on this node may have moved beyond the horizon."""
        self._logged = logged
        self._walked_gap = -1
        """The latest `last_gap` after which a walk has reached the last reference."""
        self._check_requests: list[trio.Event] = []
        self._complete_indexes: dict[bytes, None] = {}
        self._seen_drops = 0
        self._seen_losses = marker.losses
        self._wake = trio.Event()
        self._still_missing = 0
        self.lacks_space = False
        """Whether the last pass could not store a chunk. `missing` then says nothing about other members' copies."""
        self._walk = Walk()
        self._checked: tuple[int, int] | None = None
        """The placement epoch and the `losses` of the last complete check."""
        self._found_losses = 0
        self.looking_since = math.inf
        """The trio time at which the current pass began, or infinity between passes."""
        self.complete_at = -math.inf
        """The trio time of the horizon of the last pass that left nothing queued."""
        self.caught_up = False
        """Whether any pass since startup has reached the index that was applied when that pass began."""

    @property
    def repaired(self) -> int:
        """The number of chunks that were fetched since startup."""
        return self._pipeline.fetched

    @property
    def repaired_bytes(self) -> int:
        """The size of the `repaired` chunks."""
        return self._pipeline.fetched_bytes

    @property
    def repaired_through(self) -> int:
        """The marker's Raft index. This member durably stores its share of everything published up to it."""
        return self._marker.index

    @property
    def repaired_placement(self) -> int:
        """The placement epoch to which `repaired_through` applies."""
        return self._marker.placement

    @property
    def missing(self) -> int:
        """The number of chunks that this member should store but could not obtain at the last attempt."""
        return sum(self._owed.values()) + len(self._damaged)

    @property
    def lacking(self) -> int:
        """The number of chunks that this member is known to lack: those that are queued or `missing`."""
        fetched = 0 if self._fetched_before is None else self.repaired - self._fetched_before.chunks
        return self.missing + self._intake.chunks + self._queue.chunks - fetched

    @property
    def lacking_bytes(self) -> int:
        """An estimate of the size of the `lacking` chunks."""
        queue = self._queue
        fetched = 0 if self._fetched_before is None else self.repaired_bytes - self._fetched_before.size
        average = queue.bytes // queue.chunks if queue.chunks else CHUNK_SIZE
        return max(0, queue.bytes - fetched) + (self.missing + self._intake.chunks) * average

    @property
    def has_queue(self) -> bool:
        """Whether any chunks are queued. Otherwise, `lacking_bytes` is only an upper bound."""
        return bool(self._queue.chunks)

    @property
    def age_s(self) -> float:
        """How long the oldest chunk has been queued, or how long chunks have been owed without interruption."""
        queued_s = self._queue.age_s()
        owed_s = time.time() - self._owed_since_s if self._owed else 0.0
        return max(queued_s, owed_s)

    @property
    def overdue(self) -> int:
        """The number of chunks that stayed `missing` in two or more passes, for any reason."""
        return min(self._still_missing, self.missing)

    @property
    def given_up(self) -> int:
        """The number of `overdue` chunks for which there was space, but which no member could supply."""
        return 0 if self.lacks_space else self.overdue

    @property
    def is_checked(self) -> bool:
        """Whether a pass has checked all content since startup, the last change of placement and the last loss."""
        return self._checked == (self._placement(), self.losses)

    @property
    def losses(self) -> int:
        """A number that grows whenever a copy that this member had turns out to be damaged or gone."""
        return self._marker.losses + self._found_losses

    def kick(self) -> None:
        """Schedules a pass, for example because content was published or a member came back."""
        self._wake.set()

    def damaged(self, chunk_id: bytes) -> None:
        """Schedules the repair of a local copy that was found to be damaged and was dropped from the index."""
        self._found_losses += 1
        if len(self._damaged) < MAX_DAMAGED:
            self._damaged[chunk_id] = None
        else:
            self._must_start_over = True
        self._complete_indexes.clear()
        self.kick()

    def lacks(self, chunk_id: bytes) -> None:
        """Schedules the repair of a chunk that, according to another member, this member should store but lacks."""
        if chunk_id in self._unavailable:
            self.kick()
        else:
            self.damaged(chunk_id)

    async def owed(self) -> list[int]:
        """Returns the positions of content with chunks that are missing here and that no member could provide.

        Waits for a pass under the current placement to end, and until damaged copies are traced to their references.
        """
        while (
            self._damaged
            or self.looking_since < math.inf
            or not self.caught_up
            or self._walked_placement != self._placement()
        ):
            await trio.sleep(POLL_S)
        return sorted(self._owed)

    async def check_all(self) -> None:
        """Requests a full walk that ignores the marker, and waits until such a walk has been completed."""
        done = trio.Event()
        self._check_requests.append(done)
        self.kick()
        await done.wait()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs a pass after each `kick`, and periodically in the absence of one, until cancelled."""
        task_status.started()
        while True:
            horizon = self._applied()
            horizon_at = trio.current_time()
            if self.caught_up:
                await trio.sleep(self._settle_s)
            await self.look(horizon)
            if self._position >= horizon and not self.has_queue:
                self.complete_at = horizon_at
            self.on_pass()
            with trio.move_on_after(self._retry_s if self.missing else self._period_s):
                await self._wake.wait()
            self._wake = trio.Event()

    async def look(self, horizon: int, is_obsolete: Callable[[], bool] | None = None) -> None:
        """Runs one pass: retries the owed manifests, and walks through new content up to the Raft index `horizon`.

        The pass is abandoned when the placement changes. `is_obsolete` can restrict that to some of those changes. If
        the pass is abandoned or cancelled, the marker does not advance.
        """
        placement = self._placement()
        self._walk = Walk(is_obsolete or (lambda: self._placement() != placement), pause=self._pipeline.rest)
        self._pipeline.begin()
        self._saved_at = self.looking_since = trio.current_time()
        try:
            async with self._intake.running():
                await self._try_pass(horizon)
        finally:
            self.looking_since = math.inf

    async def _try_pass(self, horizon: int) -> None:
        try:
            try:
                await self._run_pass(horizon)
            except WalkObsolete:
                await self._pipeline.sync()
                self.kick()
        except QueueDamaged as error:
            log.warning("%s: checking all content from the start", error)
            self._must_start_over = True
            self.kick()
        except RaftmftError as error:
            log.error("chunks were not made durable: %s", error)
            self._position = self._marker.index
            self._must_reach_end = True

    async def _run_pass(self, horizon: int) -> None:
        if not self._has_resumed:
            self._has_resumed = True
            await self._resume()
        placement = self._placement()
        losses = self._marker.losses
        missing_before = self.missing
        self._pipeline.lacked_space = False
        check_requests = list(self._check_requests)
        if placement != self._walked_placement or losses != self._seen_losses:
            self._walked_placement = placement
            self._seen_losses = losses
            self._owed.clear()
            self._start_over()
        if self._seen_drops != self._local_chunks.dropped:  # a copy was damaged or deleted
            self._seen_drops = self._local_chunks.dropped
            self._complete_indexes.clear()
        not_replaced = await self._replace_damaged()
        if not_replaced or check_requests or self._must_start_over:
            self._must_start_over = False
            self._start_over()

        await self._retry_owed()
        await self._walk_and_fetch(horizon)
        is_complete = self._position >= horizon and not self._queue.chunks
        if is_complete:
            for chunk_id in not_replaced:
                self._damaged.pop(chunk_id, None)  # if any file references the chunk, that file is owed
        if not self._owed:
            self._unavailable.clear()
        is_valid = await self._record_progress(placement, losses)

        self._still_missing = min(missing_before, self.missing)
        self.lacks_space = self._pipeline.lacked_space
        if is_complete:
            self.caught_up = True
            if is_valid and not self._must_start_over:
                self._checked = placement, losses + self._found_losses
        for done in check_requests:
            self._check_requests.remove(done)
            done.set()

    async def _walk_and_fetch(self, horizon: int) -> None:
        """Fetches the missing chunks up to the horizon, and up to the last reference if content may have moved."""
        if self._position == 0:
            self._must_reach_end = True
        gap = self._skip_logged(horizon)
        while self._position < horizon and len(self._owed) < MAX_OWED:
            references = self._page(self._position, PAGE)
            page = [(position, manifest) for position, manifest in references if position <= horizon]
            await self._scan(page)
            if not page:
                self._position = horizon
        await self._drain()
        if self._must_reach_end:
            await self._walk_to_end()
            await self._drain()
        if self._must_reach_end and len(self._owed) < MAX_OWED:
            self.kick()  # the next pass continues
        if gap <= horizon and not self._must_reach_end and not self._owed:
            self._walked_gap = gap

    async def _record_progress(self, placement: int, losses: int) -> bool:
        """Moves the marker, and saves or deletes the queue. Returns whether the pass was valid for the marker.

        `placement` and `losses` are the values from the start of the pass.
        """
        # Sync before the marker moves: the removal of another member relies on these copies being durable.
        await self._sync()
        self._walk.check()
        through = min([self._position + 1, *self._owed, *self._queue.positions()]) - 1
        # If the placement changed during the pass, its earlier part is invalid and the marker must not advance. Nor
        # may it while missing content may have moved beyond the walk, unless an owed position holds it back anyway.
        is_valid = self._placement() == placement and (bool(self._owed) or not self._must_reach_end)
        if is_valid and (through, placement) != (self._marker.index, self._marker.placement):
            try:
                await trio.to_thread.run_sync(self._marker.move, through, placement, losses)
            except OSError as error:  # most likely a full disk; the next pass tries again
                log.warning("cannot save the repair marker: %s", error)
        if self._owed:
            await self._save()
        elif is_valid:
            await self._queue.delete()
        return is_valid

    def _start_over(self) -> None:
        self._position = 0
        self._complete_indexes.clear()
        self._intake.clear()
        self._queue.clear()

    async def _resume(self) -> None:
        """Continues from the saved progress if that still applies, and otherwise from the marker."""
        saved = await self._queue.load()
        if saved is not None and (saved.stamp, saved.placement) == (self._marker.stamp(), self._placement()):
            self._walked_placement = saved.placement
            self._position = saved.position
            self._owe(saved.owed)
        else:
            await self._queue.delete()
        if self._walked_placement == self._placement() and await self._has_lost_sample():
            log.warning("chunks have disappeared from this member's disk: checking all content from the start")
            with suppress(OSError):  # the loss is still recorded in memory
                await trio.to_thread.run_sync(self._marker.reset)

    async def _has_lost_sample(self) -> bool:
        """Checks a sample of the content that counts as stored, because the disk may have been replaced by an older
        image, which is consistent in itself. The sample is densest among the newest content.
        """
        through = min([self._position + 1, *self._queue.positions()]) - 1
        starts = {through * number // SAMPLES for number in range(SAMPLES)}
        starts.update(through - (1 << power) for power in range(through.bit_length()))
        async for start in self._walk.over(starts if through else (), QUERY_COST):
            async for position, manifest in self._walk.manifests(self._page(start, SAMPLE_REFERENCES)):
                if position > through or position in self._owed:
                    continue
                if await self._pipeline.absent([*manifest.index_ids(), *filter(self._owned, manifest.data_ids())]):
                    return True
        return False

    def _page(self, after: int, limit: int) -> Page:
        """Returns the next references to check. There are none for a witness, which stores no index chunks either."""
        return self._manifests_since(after, limit) if self._stores() else ()

    def _skip_logged(self, horizon: int) -> int:
        """Moves to the horizon if all content since the last complete walk came in the log. Returns `last_gap`."""
        if self._logged is None:
            return horizon + 1
        gap = self._logged.last_gap
        if gap != self._walked_gap:
            if gap <= horizon:
                self._must_reach_end = True
        elif not self._must_reach_end and not self._owed:
            self._position = max(self._position, horizon)
        return gap

    async def _walk_to_end(self) -> None:
        """Continues until it has scanned a page that was the last one when it was read, or for MAX_TAIL_PAGES."""
        for _ in range(MAX_TAIL_PAGES):
            if len(self._owed) >= MAX_OWED:
                return
            page = self._page(self._position, PAGE)
            is_last = not page or not self._page(_last_position(page), limit=1)
            self._must_reach_end = not is_last
            try:
                await self._scan(page)
            except BaseException:
                self._must_reach_end = True
                raise
            if is_last:
                return

    async def _replace_damaged(self) -> list[bytes]:
        """Fetches damaged chunks again, and returns those that no member can currently supply."""
        not_replaced: list[bytes] = []
        damaged = list(self._damaged)
        async for start in self._walk.over(range(0, len(damaged), SLICE), cost=SLICE):
            some = damaged[start : start + SLICE]
            absent = await self._fetch(dict.fromkeys(some, CHUNK_SIZE))
            for chunk_id in some:
                if chunk_id in absent:
                    not_replaced.append(chunk_id)
                else:
                    del self._damaged[chunk_id]
        new = [chunk_id for chunk_id in not_replaced if chunk_id not in self._unavailable]
        if new:
            self._unavailable.update(dict.fromkeys(new[: MAX_DAMAGED - len(self._unavailable)]))
            cause = "currently not available from any member; see raftmft file list --damaged"
            if self._pipeline.lacked_space:
                cause = "cannot be copied because the disk is full; free space or add a member"
            log.error(
                "%s missing here and %s",
                counted(len(new), "chunk is", "chunks are"),
                cause,
                extra=fields(count=len(new)),
            )
        return not_replaced

    # --- finding missing chunks ------------------------------------------------------------------------------------
    async def _scan(self, page: Page) -> None:
        """Queues the missing chunks of the walk's next page. Owed positions are left to `_retry_owed`."""
        if page:
            not_owed = [(position, manifest) for position, manifest in page if position not in self._owed]
            self._owe(await self._examine(not_owed, self._enqueue))
            self._position = _last_position(page)
            await self._save_if_due()

    async def _examine(self, page: Page, take: Callable[[list[Wanted]], Awaitable[None]]) -> Counter[int]:
        """Fetches the index chunks of the manifests, and passes the missing data chunks to `take` in slices.

        Returns the number of unavailable index chunks by position.
        """
        unavailable: Counter[int] = Counter()
        listed: list[Wanted] = []
        for position, manifest in page:
            if manifest.depth:
                for index_id in dict.fromkeys(manifest.index_ids()):
                    if not await self._examine_index(position, index_id, take):
                        unavailable[position] += 1
            if not manifest.depth and len(manifest.ids) == ID_SIZE:  # most files, so it avoids all calls
                listed.append((position, manifest.ids, manifest.size))
            else:
                listed += [
                    (position, chunk_id, manifest.size // manifest.chunk_count)
                    for chunk_id in dict.fromkeys(manifest.data_ids())
                ]
            if len(listed) >= SLICE:
                await self._walk.charge(SLICE)
                await take(await self._absent(listed))
                listed = []
        await self._walk.charge(SLICE + QUERY_COST)
        await take(await self._absent(listed))
        return unavailable

    async def _examine_index(
        self, position: int, index_id: bytes, take: Callable[[list[Wanted]], Awaitable[None]]
    ) -> bool:
        """Passes the missing data chunks of an index chunk to `take`. Returns False if the index is unavailable."""
        await self._walk.charge(QUERY_COST)
        if await self._pipeline.absent([index_id]):
            still_absent = await self._fetch({index_id: CHUNK_SIZE})
            if still_absent:
                return False
        if index_id in self._complete_indexes:
            return True
        try:
            ids = bytes(await self._fetcher.read(index_id))
        except (RaftmftError, OSError) as error:
            log.error("index chunk %s cannot be read: %s", index_id.hex()[:16], error, extra=fields(chunk=index_id))
            return False
        is_all_stored = True
        async for some in self._walk.chunk_ids(ids):
            if wanted := await self._absent([(position, chunk_id, CHUNK_SIZE) for chunk_id in some]):
                is_all_stored = False
                await take(wanted)
        if is_all_stored:
            self._complete_indexes[index_id] = None
            if len(self._complete_indexes) > MAX_COMPLETE_INDEXES:
                del self._complete_indexes[next(iter(self._complete_indexes))]
        return True

    async def _absent(self, listed: list[Wanted]) -> list[Wanted]:
        """Returns those of the data chunks that this member has to fetch."""
        owned = [chunk_id for _, chunk_id, _ in listed if self._owned(chunk_id)]
        absent = set(await self._pipeline.absent(owned))
        if absent and self._left_to_restore is not None:
            absent.difference_update(await self._left_to_restore(list(absent)))
        return [(position, chunk_id, size) for position, chunk_id, size in listed if chunk_id in absent]

    # --- the queue -------------------------------------------------------------------------------------------------
    async def _enqueue(self, wanted: list[Wanted]) -> None:
        if wanted:
            first_position, _, _ = wanted[0]
            if first_position <= self._marker.index and self._walked_placement == self._marker.placement:
                self._found_losses += 1  # according to the marker, this chunk was stored
        await self._intake.add(wanted)
        if self._queue.is_full:
            await self._save()
        while self._queue.is_full:  # it cannot be saved
            await self._fetch_blocks()

    async def _drain(self) -> None:
        await self._intake.flush()
        if self._queue.bytes > MAX_UNSAVED_BYTES:
            await self._save()
        while self._queue.chunks and len(self._owed) < MAX_OWED:
            await self._fetch_blocks()
            await self._save_if_due()

    async def _fetch_blocks(self) -> None:
        blocks = await self._queue.peek()
        self._fetched_before = _RepairTotals(self.repaired, self.repaired_bytes)
        try:
            absent = await self._fetch({chunk_id: size for wanted in blocks.values() for _, chunk_id, size in wanted})
        finally:
            self._fetched_before = None
        for block, wanted in blocks.items():
            failed = Counter(position for position, chunk_id, _ in wanted if chunk_id in absent)
            async for position in self._walk.over(list(failed), QUERY_COST):
                if not self._references_at(position):
                    del failed[position]
                    self._must_reach_end = True  # the content was removed, or it has moved
            self._owe(failed)
            self._queue.remove(block)
            if len(self._owed) >= MAX_OWED:
                break
        await self._pipeline.sync()

    async def _retry_owed(self) -> None:
        failed: Counter[int] = Counter()

        async def fetch(wanted: list[Wanted]) -> None:
            absent = await self._fetch({chunk_id: size for _, chunk_id, size in wanted})
            failed.update(position for position, chunk_id, _ in wanted if chunk_id in absent)

        owed = sorted(self._owed)
        for start in range(0, len(owed), PAGE):
            some = owed[start : start + PAGE]
            page = [
                found async for position in self._walk.over(some, QUERY_COST) for found in self._references_at(position)
            ]
            failed.update(await self._examine(page, fetch))
            for position in some:
                self._owed[position] = failed[position]
                if not failed[position]:
                    del self._owed[position]
                    self._must_reach_end = True  # the content may have moved instead of arriving

    def _references_at(self, position: int) -> Page:
        return [(at, manifest) for at, manifest in self._page(position - 1, limit=1) if at == position]

    def _owe(self, chunks_by_position: dict[int, int]) -> None:
        if not self._owed:
            self._owed_since_s = time.time() - self._queue.age_s()
        for position, chunks in chunks_by_position.items():
            self._owed[position] = self._owed.get(position, 0) + chunks

    async def _fetch(self, sizes: dict[bytes, int]) -> set[bytes]:
        """Fetches chunks, given their approximate sizes, and returns those that remain absent. Raises WalkObsolete."""
        absent = await self._pipeline.fetch(sizes, self._walk.is_obsolete)
        self._walk.check()
        return absent

    async def _save_if_due(self) -> None:
        if trio.current_time() - self._saved_at >= self.save_every_s:
            await self._save()

    async def _save(self) -> None:
        """Saves the queue and the progress, unless the disk is full or the walk has to start over anyway."""
        await self._intake.flush()
        await self._sync()  # after a restart, the saved progress is trusted to describe durable chunks
        stamp = self._marker.stamp()  # before the check, so that a concurrent reset invalidates one or the other
        is_current = (self._walked_placement, self._seen_losses) == (self._placement(), self._marker.losses)
        if is_current and self._fetcher.has_space():
            await self._queue.save(RepairProgress(stamp, self._walked_placement, self._position, self._owed))
        self._saved_at = trio.current_time()

    async def _sync(self) -> None:
        await self._pipeline.sync()
        if self._logged is not None:
            await self._logged.sync()


def _last_position(page: Page) -> int:
    position, _ = page[-1]
    return position

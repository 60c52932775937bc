"""Fetches the chunks that this member should store: those that it owns, and all index chunks, of all referenced
content.

The repairer walks through references of every kind in the order of their position, which is a Raft index
(core/fs/content_registry.py). The *marker*, a small file, records the position up to which everything is stored
durably, and under which placement. After downtime, the walk continues from there. It starts over when the placement has
changed or the store has lost copies. In that case, chunks with a single remaining copy are fetched first
(last_copies.py).

A pass normally ends at a *horizon*, the index that had been applied SETTLE_S earlier, because newer copies are still on
their way from the node that received the upload. But old content can move beyond the horizon before the walk has
reached it, as when a rule copies the file of an event. A walk that catches up therefore continues to the last
reference, and only then advances the marker, for which the removal of a member waits.

A pass is abandoned when the placement changes. It keeps what it has fetched, but does not advance the marker or count
as a completed check. A loss of copies does not end a pass, since everything that it fetches is still needed.

A chunk that is currently unavailable does not block the walk. Its manifest is kept in `_owed` and retried. The walk
waits only when MAX_OWED manifests are owed. The marker stays below the first owed manifest.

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
import struct
import threading
from collections.abc import Awaitable, Callable, Collection, Sequence
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Protocol
from zlib import crc32

import trio

from raftmft.cluster.certificates import write_file
from raftmft.cluster.fetcher import Fetcher
from raftmft.cluster.last_copies import Copies, LastCopyRepair, ManifestsSince
from raftmft.cluster.local_chunks import LocalChunks, Place
from raftmft.cluster.repair_backlog import RepairBacklog
from raftmft.cluster.walks import QUERY_COST, SLICE, Walk, WalkObsolete
from raftmft.core.manifest import Manifest
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.text.display import counted

PERIOD_S = 30.0
SETTLE_S = 2.0
RETRY_S = 5.0
"""The pause before owed manifests are retried."""
PAGE = 64
"""References per query."""
MAX_TAIL_PAGES = 64
"""Pages beyond the horizon in one pass. If there are more, the next pass continues."""
MAX_FETCHES = 4
"""Concurrent fetches for repair. This is below the Fetcher's limit, so that downloads can still fetch chunks."""
BUSY_REST, LONGEST_REST_S = 5.0, 0.5
"""While clients are busy, each fetch is followed by a pause of BUSY_REST times its duration. Clients then keep three
quarters of their throughput when everything shares two cores (bench/cluster/repair.py).
"""
MAX_OWED = 10_000
MAX_DAMAGED = 10_000
"""The number of damaged copies that are tracked individually. Beyond it, a full walk finds the missing chunks."""
POLL_S = 0.05
MAX_UNSYNCED = 4096
"""The number of chunks that share one sync. A sync per file would take longer than all the other work."""
MAX_WHOLE = 4096
"""The number of index chunks that are remembered as referencing no missing chunk."""

log = logging.getLogger(__name__)


class Marker:
    """Records the Raft index through which this member durably stores its share, and the placement epoch for it.

    The file contains a magic number, a version, the index, the placement epoch and a CRC-32, all big-endian. Any thread
    may use the marker.
    """

    _LAYOUT = struct.Struct(">8sHQQ")
    _MAGIC, _VERSION = b"RMFTHELD", 1

    def __init__(self, path: Path) -> None:
        self._path, self._lock = path, threading.Lock()
        self.index, self.placement = self._load()
        self.losses = 0
        """The number of calls to `reset`."""

    def move(self, index: int, placement: int, losses: int = 0) -> None:
        """Writes both values durably. Blocks.

        Does nothing if `reset` was called after the caller read `losses`, because the caller's walk may already have
        passed the lost copies.
        """
        with self._lock:
            if losses == self.losses:
                self._write(index, placement)

    def reset(self) -> None:
        """Durably resets the marker to the start, because an unknown set of copies was lost."""
        with self._lock:
            self.losses += 1
            self._write(0, 0)

    def _write(self, index: int, placement: int) -> None:
        body = self._LAYOUT.pack(self._MAGIC, self._VERSION, index, placement)
        write_file(self._path, body + struct.pack(">I", crc32(body)))
        self.index, self.placement = index, placement

    def _load(self) -> tuple[int, int]:
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return 0, 0
        size = self._LAYOUT.size
        if len(data) == size + 4 and crc32(data[:size]) == int.from_bytes(data[size:], "big"):
            magic, version, index, placement = self._LAYOUT.unpack(data[:size])
            if (magic, version) == (self._MAGIC, self._VERSION):
                return int(index), int(placement)
        # Losing the marker only causes a full walk. No chunk is lost.
        log.warning("%s is not a repair marker that this version can read: checking all content from the start",
                    self._path,
                    extra=fields(file=self._path))
        return 0, 0


class Logged(Protocol):
    """What the repairer needs to know about the chunks that arrive in the log (node/chunks/logged.py)."""

    last_gap: int
    """The index of the latest entry whose content this member may own without having stored it at that moment."""

    async def sync(self) -> None:
        """Makes the chunks durable that were stored when their entries were applied."""


class Repairer:
    """Fetches missing chunks. `run` must be running.

    - `owned(id)` returns whether this member currently owns a data chunk.
    - `applied()` returns the Raft index of the local state.
    - `placement()` returns the placement epoch, which changes whenever the result of `owned` may change.
    - `stores()` returns whether this member stores chunks at all.
    - `copies` is passed to LastCopyRepair, which is skipped without it.
    - `is_busy()` returns whether clients need the disks and the network.
    - Without `logged`, every reference is checked.
    - `left_to_restore(ids)` returns those of the missing chunks that the copy from a backup will store. They are not
      fetched. That copy ends with a new placement epoch, so they are checked again.
    """

    def __init__(self, manifests_since: ManifestsSince, owned: Callable[[bytes], bool], applied: Callable[[], int],
                 local_chunks: LocalChunks, fetcher: Fetcher, marker: Marker, *,
                 placement: Callable[[], int] = lambda: 0,
                 stores: Callable[[], bool] = lambda: True, copies: Copies | None = None,
                 is_busy: Callable[[], bool] = lambda: False, period_s: float = PERIOD_S, settle_s: float = SETTLE_S,
                 retry_s: float = RETRY_S, logged: Logged | None = None,
                 left_to_restore: Callable[[list[bytes]], Awaitable[Collection[bytes]]] | None = None) -> None:
        self._left_to_restore = left_to_restore
        self._manifests_since, self._owned = manifests_since, owned
        self._applied, self._placement = applied, placement
        self._local_chunks, self._fetcher, self._marker = local_chunks, fetcher, marker
        self._stores, self._is_busy = stores, is_busy
        self._period_s, self._settle_s, self._retry_s = period_s, settle_s, retry_s
        self._position, self._walked = self._marker.index, self._marker.placement
        self._owed: dict[int, int] = {}
        self._damaged: dict[bytes, None] = {}
        self._nowhere: dict[bytes, None] = {}
        self._is_from_start = self._is_looking = False
        self._must_reach_end = True
        """Whether content that is missing on this node may have moved beyond the horizon."""
        self._logged, self._walked_gap = logged, -1
        """`_walked_gap` is the latest `last_gap` after which a walk has reached the last reference."""
        self._unsynced: list[Place] = []
        self._asked: list[trio.Event] = []
        self._whole: dict[bytes, None] = {}
        self._dropped, self._losses = 0, marker.losses
        self._limit = trio.CapacityLimiter(MAX_FETCHES)
        self._wake = trio.Event()
        self._stayed = self._coming = 0
        self._walk = Walk()
        self.repaired = 0
        self.shortfall = RepairBacklog(manifests_since, owned, stores,
                                       lambda chunk_id: local_chunks.find(chunk_id) is not None, fetcher.read)
        """The chunks that the walk still has to fetch. They are counted only while the backlog's `run` is running."""
        self._last_copies = None if copies is None else LastCopyRepair(
            manifests_since, lambda chunk_id: owned(chunk_id) and local_chunks.find(chunk_id) is None, fetcher.read,
            copies, self._hold)
        self.caught_up = False
        """Whether any pass since startup has reached the index that was applied when that pass began."""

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
        """The number of chunks that this member is known to lack.

        This is `missing` plus the backlog, or the number of chunks being fetched if that is greater. The two are not
        added, because missing chunks are among those being fetched whenever they are retried.
        """
        return max(self.missing + self.shortfall.chunks, self._coming)

    @property
    def given_up(self) -> int:
        """The number of `missing` chunks that no member could supply in two or more passes."""
        return min(self._stayed, self.missing)

    def kick(self) -> None:
        """Schedules a pass, for example because content was published or a member came back."""
        self._wake.set()

    def damaged(self, chunk_id: bytes) -> None:
        """Schedules the repair of a local copy that was found to be damaged and was dropped from the index."""
        if len(self._damaged) < MAX_DAMAGED:
            self._damaged[chunk_id] = None
        else:
            self._is_from_start = True
        self._whole.clear()
        self.kick()

    def lacks(self, chunk_id: bytes) -> None:
        """Schedules the repair of a chunk that, according to another member, this member should store but lacks."""
        if chunk_id in self._nowhere:
            self.kick()
        else:
            self.damaged(chunk_id)

    async def owed(self) -> list[int]:
        """The positions of content that lacks chunks here which no member could provide. Waits for the end of a pass
        under the current placement, and until damaged copies have been traced to their references.
        """
        while self._damaged or self._is_looking or not self.caught_up or self._walked != self._placement():
            await trio.sleep(POLL_S)
        return sorted(self._owed)

    async def check_all(self) -> None:
        """Requests a full walk that ignores the marker, and waits until such a walk has been completed."""
        over = trio.Event()
        self._asked.append(over)
        self.kick()
        await over.wait()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs a pass after each `kick`, and periodically in the absence of one, until cancelled."""
        task_status.started()
        while True:
            horizon = self._applied()
            if self.caught_up:
                await trio.sleep(self._settle_s)
            await self.look(horizon)
            with trio.move_on_after(self._retry_s if self.missing else self._period_s):
                await self._wake.wait()
            self._wake = trio.Event()

    async def look(self, horizon: int, is_obsolete: Callable[[], bool] | None = None) -> None:
        """Runs one pass: retries the owed manifests, and walks through new content up to the Raft index `horizon`.

        The pass is abandoned when the placement changes. `is_obsolete` can restrict that to some of those changes. If
        the pass is abandoned or cancelled, the marker does not advance.
        """
        placement = self._placement()
        self._walk = Walk(is_obsolete or (lambda: self._placement() != placement))
        self._is_looking = True
        try:
            try:
                await self._look(horizon)
            except WalkObsolete:
                await self._sync()
                self.kick()
        except RaftmftError as error:
            log.error("chunks were not made durable: %s", error)
            self._position, self._must_reach_end = self._marker.index, True
        finally:
            self._is_looking = False

    async def _look(self, horizon: int) -> None:
        placement, losses, before = self._placement(), self._marker.losses, self.missing
        asked = list(self._asked)
        if placement != self._walked or losses != self._losses:
            self._position, self._walked, self._losses = 0, placement, losses
            self._owed.clear()
            self._whole.clear()
        if self._dropped != self._local_chunks.dropped:  # a copy was damaged or deleted
            self._dropped = self._local_chunks.dropped
            self._whole.clear()
        nowhere = await self._replace_damaged()
        if nowhere or asked or self._is_from_start:
            self._is_from_start = False
            self._position = 0
            self._whole.clear()
        async for index in self._walk.over(sorted(self._owed), QUERY_COST):
            # If the file has been removed or replaced in the meantime, nothing is owed at that index.
            await self._settle(index, [found for found in self._page(index - 1, 1) if found[0] == index])
        self._must_reach_end |= not self._position
        if not self._position or not self.caught_up:
            self.shortfall.begin(self._position, horizon)
        if not self._position and self._last_copies is not None and self._stores():
            await self._last_copies.run(self._walk, horizon)
        gap = self._skip_logged(horizon)
        while self._position < horizon and len(self._owed) < MAX_OWED:
            page = [found for found in self._page(self._position, PAGE) if found[0] <= horizon]
            await self._settle_page(page)
            if not page:
                self._position = horizon
        if self._must_reach_end:
            await self._walk_to_end()
        if gap <= horizon and not self._must_reach_end and not self._owed:
            self._walked_gap = gap
        self.shortfall.reach(self._position + 1)
        if self._position >= horizon:
            for chunk_id in nowhere:
                self._damaged.pop(chunk_id, None)  # if any file references the chunk, that file is owed
        if not self._owed:
            self._nowhere.clear()
        await self._sync()
        if self._logged is not None:
            await self._logged.sync()
        self._walk.check()
        through = min(self._owed) - 1 if self._owed else self._position
        # If the placement changed during the pass, its earlier part is invalid and the marker must not advance.
        is_valid = self._placement() == placement and (bool(self._owed) or not self._must_reach_end)
        if is_valid and (through, placement) != (self._marker.index, self._marker.placement):
            try:
                await trio.to_thread.run_sync(self._marker.move, through, placement, losses)
            except OSError as error:  # most likely a full disk; the next pass tries again
                log.warning("cannot save the repair marker: %s", error)
        self._stayed = min(before, self.missing)
        self.caught_up = self.caught_up or self._position >= horizon
        for over in asked:
            self._asked.remove(over)
            over.set()

    def _page(self, after: int, limit: int) -> Sequence[tuple[int, Manifest]]:
        """Returns the next references to check. There are none for a witness, which stores no index chunks either."""
        return self._manifests_since(after, limit) if self._stores() else ()

    def _skip_logged(self, horizon: int) -> int:
        """Moves to the horizon if all content since the last complete walk came in the log. Returns `last_gap`."""
        if self._logged is None:
            return horizon + 1
        gap = self._logged.last_gap
        if gap != self._walked_gap:
            self._must_reach_end |= gap <= horizon
        elif not self._must_reach_end and not self._owed:
            self._position = max(self._position, horizon)
        return gap

    async def _walk_to_end(self) -> None:
        """Continues until a page has been the last one at the moment when it was read."""
        for _ in range(MAX_TAIL_PAGES):
            if len(self._owed) >= MAX_OWED:
                return
            page = self._page(self._position, PAGE)
            is_last = not page or not self._page(page[-1][0], 1)
            await self._settle_page(page)
            if is_last:
                self._must_reach_end = False
                return
        self.kick()

    async def _settle_page(self, page: Sequence[tuple[int, Manifest]]) -> None:
        for position, found in groupby(page, itemgetter(0)):
            self.shortfall.reach(position)
            await self._settle(position, list(found))
            self._position = position

    async def _replace_damaged(self) -> list[bytes]:
        """Fetches damaged chunks again, and returns those that no member can currently supply."""
        nowhere: list[bytes] = []
        damaged = list(self._damaged)
        async for at in self._walk.over(range(0, len(damaged), SLICE), SLICE):
            some = damaged[at : at + SLICE]
            await self._hold(some)
            for chunk_id in some:
                if self._local_chunks.find(chunk_id) is None:
                    nowhere.append(chunk_id)
                else:
                    del self._damaged[chunk_id]
        new = [chunk_id for chunk_id in nowhere if chunk_id not in self._nowhere]
        if new:
            self._nowhere.update(dict.fromkeys(new[: MAX_DAMAGED - len(self._nowhere)]))
            log.error("%s missing here and currently not available from any member; see raftmft file list --damaged",
                      counted(len(new), "chunk is", "chunks are"), extra=fields(count=len(new)))
        return nowhere

    async def _settle(self, index: int, found: list[tuple[int, Manifest]]) -> None:
        """Fetches this member's share of all manifests at one position. If a chunk is missing, the position is owed."""
        lacking = 0
        async for _, manifest in self._walk.manifests(found):
            lacking += await self._hold_all(manifest)
        if lacking:
            self._owed[index] = lacking
        elif self._owed.pop(index, None):
            self._must_reach_end = True  # the content may have moved instead of arriving

    async def _hold_all(self, manifest: Manifest) -> int:
        """Fetches this member's share of a manifest, and returns the number of chunks that are still missing."""
        lacking = await self._hold([i for i in manifest.data_ids() if self._owned(i)], may_leave=True)
        if not manifest.depth:
            return lacking
        lacking += await self._hold(manifest.index_ids())
        for index_id in dict.fromkeys(manifest.index_ids()):
            if self._local_chunks.find(index_id) is None or index_id in self._whole:
                continue
            try:
                ids = bytes(await self._fetcher.read(index_id))
            except (RaftmftError, OSError) as error:
                log.error("index chunk %s cannot be read: %s", index_id.hex()[:16], error, extra=fields(chunk=index_id))
                lacking += 1
                continue
            lacking_before = lacking
            async for some in self._walk.chunk_ids(ids):
                lacking += await self._hold([i for i in some if self._owned(i)], may_leave=True)
            if lacking == lacking_before:
                self._whole[index_id] = None
                if len(self._whole) > MAX_WHOLE:
                    del self._whole[next(iter(self._whole))]
        return lacking

    async def _hold(self, ids: list[bytes], *, may_leave: bool = False) -> int:
        """Fetches the missing `ids` and returns the number that failed. The next `_sync` makes the rest durable."""
        places: list[Place] = []
        wanted: list[bytes] = []
        for chunk_id in dict.fromkeys(ids):
            place = self._local_chunks.find(chunk_id)
            if place is None:
                wanted.append(chunk_id)
            else:
                places.append(place)
        if wanted and may_leave and self._left_to_restore is not None:
            left = await self._left_to_restore(wanted)
            wanted = [chunk_id for chunk_id in wanted if chunk_id not in left]
        lacking = await self._fetch(wanted, places) if wanted else 0
        self._unsynced += places
        if len(self._unsynced) >= MAX_UNSYNCED:
            await self._sync()
        return lacking

    async def _fetch(self, wanted: list[bytes], places: list[Place]) -> int:
        """Fetches the chunks, appends their locations to `places`, and returns the number that failed."""
        lacking = 0

        async def one(chunk_id: bytes) -> None:
            nonlocal lacking
            async with self._limit:
                if self._walk.is_obsolete():
                    lacking += 1
                    return
                began = trio.current_time()
                try:
                    places.append(await self._fetcher.fetch(chunk_id))
                    self.repaired += 1
                    self.shortfall.fetched()
                except (RaftmftError, OSError) as error:
                    lacking += 1
                    log.debug("chunk %s is missing: %s", chunk_id.hex()[:16], error, extra=fields(chunk=chunk_id))
                if self._is_busy():
                    await trio.sleep(min(LONGEST_REST_S, BUSY_REST * (trio.current_time() - began)))
            self._coming -= 1

        self._coming = len(wanted)
        try:
            async with trio.open_nursery() as nursery:
                for chunk_id in wanted:
                    nursery.start_soon(one, chunk_id)
        finally:
            self._coming = 0
        return lacking

    async def _sync(self) -> None:
        """Makes all found and fetched chunks durable. Raises RaftmftError if that fails, and the node then stops."""
        places, self._unsynced = self._unsynced, []
        await self._local_chunks.durable(*places)

"""Deletes surplus copies of chunks that are still referenced.

*Repeats*: a member that stores a chunk more than once verifies one copy and deletes the rest. With `dedup.scope` set to
home, it keeps one copy for each home that references the chunk. Otherwise, disk usage would reveal other users'
content.

*Strays*: a member can store a chunk that it does not own because it received the upload, stood in for an owner, fetched
the chunk for a reader, or owned it before a membership change. It deletes its copy once all owners confirm, under the
same placement epoch, that they store the chunk durably. An owner answers only a member that is in the same epoch.
Otherwise, a former owner and a new one could each consider the other the owner, and both delete their copies.

A copy becomes surplus when it arrives, when it loses a reference, or when the placement or `dedup.scope` changes. The
sweep passes the first two kinds to `consider`. For the third, `look` walks once through the stored chunks, a part per
call. Strays that an owner has not confirmed are *waiting*, and each `look` asks again. While MAX_WAITING are waiting,
the walk pauses, and further ones are left to another walk. All of this survives a restart (surplus_mark.py).

Without reference counts, the sweep passes nothing on, so each `look` reads all stored ids and all references.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import ChunkDamaged, LocalChunks
from raftmft.cluster.walks import Walk
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.machine.database import open_reader
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.node.chunks.cpu_throttle import CpuThrottle
from raftmft.node.chunks.health import ReadIndex
from raftmft.node.chunks.inuse import key_of, keys_of
from raftmft.node.chunks.locator import ids_in
from raftmft.node.chunks.reference_counts import CountsUnavailable, ReferenceCounts
from raftmft.node.chunks.surplus_mark import SurplusMark, read_mark, write_mark
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreFull
from raftmft.store.format import Location

OPERATION = "chunks.confirm"
ASK_LIMIT_S = 10.0
MAX_AT_ONCE = 1 << 14
"""The number of chunks that one pass without counts handles. The next pass continues with the rest."""
DROPS_PER_STEP = 128
MAX_WAITING = 4096
WALK_SLICES = 64
"""The number of slices of stored ids that one pass walks through."""
SLICE = 1024
"""The number of ids per request to an owner, and per step of a walk."""


class Surplus:
    """Finds and deletes surplus copies.

    - `state_path` is the state's file, which a thread reads.
    - `placed()` returns the placement epoch, the storing members and the number of copies, all from the same state.
    - `shares()` returns whether deduplication applies across all users.
    - `is_coming()` returns whether this member is about to become an owner, because it has rejoined with its chunks.
      Until then, none of them is a stray.
    - Without `mark_path`, the progress is not saved.
    - An owner for which `is_working` returns false is not asked, because each request would wait for its timeout.
    """

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        local_chunks: LocalChunks,
        storage: SegmentStore,
        state_path: str,
        placed: Callable[[], tuple[int, placement.Members, int]],
        shares: Callable[[], bool],
        read_index: ReadIndex,
        counts: ReferenceCounts,
        is_coming: Callable[[], bool] = lambda: False,
        mark_path: Path | None = None,
        is_working: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._is_working = is_working
        self._counts = counts
        self._mark_path = mark_path
        self._mark = self._saved = SurplusMark() if mark_path is None else read_mark(mark_path)
        self._me = me
        self._links = links
        self._local_chunks = local_chunks
        self._storage = storage
        self._state_path = state_path
        self._placed = placed
        self._shares = shares
        self._read_index = read_index
        self._is_coming = is_coming
        links.handle(OPERATION, self._confirm)
        self.dropped_chunks = self.dropped_bytes = 0
        """Totals since this node started."""

    @property
    def is_waiting(self) -> bool:
        """Whether strays were kept because an owner had not confirmed its copy."""
        return bool(self._mark.waiting)

    async def consider(self, ids: Sequence[bytes]) -> None:
        """Deletes the surplus copies of these chunks, or records them as waiting. Raises RaftmftError or OSError."""
        dropped_before = self.dropped_chunks
        self._notice_changes()
        await self._settle(*await self._candidates(ids))
        await self._save(dropped_before)

    async def look(self) -> bool:
        """Retries the waiting strays and continues the walk. Returns whether another call may find more to do.

        Raises RaftmftError or OSError. After an error or a cancellation, the next call repeats the unfinished part.
        """
        dropped_before = self.dropped_chunks
        self._notice_changes()
        if not self._counts.is_active:
            await self._look_without_counts()
            return self.dropped_chunks != dropped_before
        await self._settle(*await self._candidates(sorted(self._mark.waiting)), replaces_waiting=True)
        for _ in range(WALK_SLICES):
            if not self._can_walk():
                break
            ids = await trio.to_thread.run_sync(self._storage.index.ids_after, self._mark.after, SLICE)
            await self._settle(*await self._candidates(ids))
            if len(ids) == SLICE:
                self._mark = self._mark._replace(after=ids[-1])
            else:  # the walk is complete
                self._mark = self._mark._replace(after=b"", walks=self._mark.walks - 1)
        await self._save(dropped_before)
        return self.dropped_chunks != dropped_before or self._can_walk()

    async def _look_without_counts(self) -> None:
        repeats = await trio.to_thread.run_sync(self._repeated)
        strays = list[bytes]()
        after = b""
        while self._may_have_strays() and len(strays) < MAX_AT_ONCE:
            ids = await trio.to_thread.run_sync(self._storage.index.ids_after, after, SLICE)
            if not ids:
                break
            _, new_strays = await self._candidates(ids)
            strays += new_strays
            after = ids[-1]
        await self._settle(repeats, strays, replaces_waiting=True)

    # --- progress --------------------------------------------------------------------------------
    def _placement_epoch(self) -> int:
        epoch, _, _ = self._placed()
        return epoch

    def _notice_changes(self) -> None:
        """Restarts the walk if a change of the placement or of `dedup.scope` may have made copies surplus."""
        mark = self._mark
        epoch = self._placement_epoch()
        shares = self._shares()
        if (epoch != mark.epoch and self._may_have_strays()) or (shares and not mark.shares):
            mark = mark._replace(walks=1, after=b"")
        self._mark = mark._replace(epoch=mark.epoch if self._is_coming() else epoch, shares=shares)

    def _can_walk(self) -> bool:
        return bool(self._mark.walks) and len(self._mark.waiting) + SLICE <= MAX_WAITING

    async def _save(self, dropped_before: int) -> None:
        # Deletions must go on if the disk is full. A copy that a crash then brings back is left to the audit.
        with suppress(StoreFull, OSError):
            if self.dropped_chunks != dropped_before:
                await trio.to_thread.run_sync(self._storage.index.sync)
            if self._mark_path is not None and self._mark != self._saved:
                await trio.to_thread.run_sync(write_mark, self._mark_path, self._mark)
                self._saved = self._mark

    # --- finding surplus copies ------------------------------------------------------------------
    def _may_have_strays(self) -> bool:
        _, storing, replicas = self._placed()
        return not self._is_coming() and (len(storing) > replicas or not self._is_among(storing))

    def _is_among(self, storing: placement.Members) -> bool:
        return any(member.id == self._me for member in storing)

    async def _candidates(self, ids: Sequence[bytes]) -> tuple[list[bytes], list[bytes]]:
        """Returns those of the chunks that are stored more than once, and those that are stored but not owned."""
        _, storing, replicas = self._placed()
        may_have_strays = self._may_have_strays()
        owns = placement.ownership(self._me, storing, replicas)

        def select() -> tuple[list[bytes], list[bytes]]:
            places = dict(zip(ids, map(self._storage.index.all, ids), strict=True))
            return (
                [chunk_id for chunk_id, found in places.items() if len(found) > 1],
                [chunk_id for chunk_id, found in places.items() if may_have_strays and found and not owns(chunk_id)],
            )

        return await trio.to_thread.run_sync(select) if ids else ([], [])

    async def _settle(self, repeats: list[bytes], strays: list[bytes], *, replaces_waiting: bool = False) -> None:
        """Deletes the surplus copies among these candidates, and records the unconfirmed strays as waiting."""
        homes, index_ids = await self._describe([] if self._shares() else repeats, strays)
        await self._drop_repeats(repeats, homes)
        waiting = await self._drop_strays(strays, index_ids)
        mark = self._mark
        if not replaces_waiting:
            waiting = [*mark.waiting, *(chunk_id for chunk_id in waiting if chunk_id not in mark.waiting)]
        if len(waiting) > MAX_WAITING:
            # The excess is left to a walk from the start, which follows the one in progress if there is one.
            mark = mark._replace(walks=2 if mark.after else 1)
        self._mark = mark._replace(waiting=frozenset(waiting[:MAX_WAITING]))

    async def _describe(self, repeats: list[bytes], strays: list[bytes]) -> tuple[dict[bytes, int], set[bytes]]:
        """Returns the number of homes that reference each repeat, and the index chunks among the strays."""
        if not repeats and not strays:
            return {}, set()
        with suppress(CountsUnavailable):
            found = await self._counts.look_up(repeats + strays)
            return (
                {chunk_id: found[chunk_id].homes for chunk_id in repeats if chunk_id in found},
                {chunk_id for chunk_id, referenced in found.items() if referenced.is_index},
            )
        keys = set(map(key_of, repeats))
        homes = dict[int, set[int]]()
        indexed = await trio.to_thread.run_sync(self._scan_state, keys, homes)
        if keys:
            for index_id, uids in indexed.items():
                for key in keys.intersection(keys_of(bytes(await self._read_index(index_id)))):
                    homes.setdefault(key, set()).update(uids)
        return {chunk_id: len(homes.get(key_of(chunk_id), ())) for chunk_id in repeats}, indexed.keys() & strays

    # --- repeats ---------------------------------------------------------------------------------
    async def _drop_repeats(self, repeats: list[bytes], homes: dict[bytes, int]) -> None:
        async for chunk_id in Walk().over(repeats):
            places = self._storage.index.all(chunk_id)
            wanted = max(1, homes.get(chunk_id, 0))
            if len(places) <= wanted:
                continue
            try:
                await trio.to_thread.run_sync(self._storage.read, places[0], chunk_id)
            except ChunkDamaged:
                self._local_chunks.drop(chunk_id, places[0])
                repeats.append(chunk_id)  # checks the copy that has become the first
                continue
            # The other copies are dropped only if those that remain are durable, and still indexed after the sync.
            await self._local_chunks.durable(*places[:wanted])
            if self._storage.index.all(chunk_id)[:wanted] == places[:wanted]:
                self._drop(chunk_id, places[wanted:])

    def _repeated(self) -> list[bytes]:
        found = list[bytes]()
        throttle = CpuThrottle()
        for chunk_id in self._storage.index.repeated():
            found.append(chunk_id)
            throttle.rest()
            if len(found) == MAX_AT_ONCE:
                break
        return found

    def _scan_state(self, keys: set[int], homes: dict[int, set[int]]) -> dict[bytes, set[int]]:
        """Adds the chunks that manifests list directly to `homes`. Runs in a thread.

        Returns the index chunks, each with the homes that reference it.
        """
        indexed: dict[bytes, set[int]] = {}
        with closing(open_reader(self._state_path)) as reader:
            throttle = CpuThrottle()
            for page in all_contents(reader):
                for uid, content in page:
                    for key in keys.intersection(keys_of(content.ids)):
                        homes.setdefault(key, set()).add(uid)
                    if content.depth:
                        for index_id in content.index_ids():
                            indexed.setdefault(index_id, set()).add(uid)
                throttle.rest()
        return indexed

    # --- strays ----------------------------------------------------------------------------------
    async def _drop_strays(self, strays: list[bytes], index_ids: set[bytes]) -> list[bytes]:
        """Deletes the strays that their owners confirm, and returns the others.

        Every storing member keeps all index chunks, so they are strays only if this member stores no content.
        """
        epoch, storing, replicas = self._placed()
        # The placement may have changed since the strays were selected.
        data_strays = [
            chunk_id
            async for chunk_id in Walk().over(strays)
            if chunk_id not in index_ids and self._me not in placement.owners(chunk_id, storing, replicas)
        ]
        index_strays = [] if self._is_among(storing) else sorted(index_ids.intersection(strays))
        waiting = dict.fromkeys(data_strays + index_strays)
        for ids, copies in ((data_strays, replicas), (index_strays, len(storing))):
            for start in range(0, len(ids), SLICE):
                confirmed = await self._confirmed(ids[start : start + SLICE], epoch, storing, copies)
                async for at in Walk().over(range(0, len(confirmed), DROPS_PER_STEP), SLICE):
                    # Under a new placement this member may be an owner, on whose copy the others rely.
                    if self._placement_epoch() != epoch:
                        return list(waiting)
                    for chunk_id in confirmed[at : at + DROPS_PER_STEP]:
                        self._drop(chunk_id, self._storage.index.all(chunk_id))
                        del waiting[chunk_id]
        return list(waiting)

    async def _confirmed(
        self, ids: Sequence[bytes], epoch: int, storing: placement.Members, copies: int
    ) -> list[bytes]:
        """Returns the chunks that all of their owners store durably."""
        asked: dict[str, list[bytes]] = {}
        async for chunk_id in Walk().over(ids):
            for member in placement.owners(chunk_id, storing, copies):
                asked.setdefault(member, []).append(chunk_id)
        lacking: set[bytes] = set()

        async def ask(member: str, wanted: list[bytes]) -> None:
            try:
                held = await self._links.request(
                    member, OPERATION, {"ids": wanted, "placement": epoch}, timeout_s=ASK_LIMIT_S
                )
            except RaftmftError:
                held = None  # the member is down, or does not support this request
            if not isinstance(held, list) or len(held) != len(wanted):
                held = [False] * len(wanted)
            lacking.update(chunk_id for chunk_id, is_held in zip(wanted, held, strict=True) if is_held is not True)

        async with trio.open_nursery() as nursery:
            for member, wanted in asked.items():
                if self._is_working(member):
                    nursery.start_soon(ask, member, wanted)
                else:
                    lacking.update(wanted)
        return [chunk_id for chunk_id in ids if chunk_id not in lacking]

    async def _confirm(self, _: str, args: Mapping[str, object]) -> list[bool]:
        """Reports which chunks this member stores durably, to a member that wants to delete its copies."""
        ids = ids_in(args, SLICE)
        epoch = self._placement_epoch()
        places = await self._local_chunks.find_many(ids)
        await self._local_chunks.durable(*[place for place in places if place is not None])
        remaining = await self._local_chunks.find_many(ids)  # a copy may have been dropped during the sync
        if self._placement_epoch() != epoch or args.get("placement") != epoch:
            raise RaftmftError("the members have changed: try again")
        return [place is not None and now is not None for place, now in zip(places, remaining, strict=True)]

    def _drop(self, chunk_id: bytes, places: Sequence[Location]) -> None:
        for place in places:
            self._storage.drop(chunk_id, place)
            self.dropped_bytes += place.length
        self._local_chunks.dropped += len(places)
        self.dropped_chunks += len(places)

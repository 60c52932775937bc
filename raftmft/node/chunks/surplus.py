"""Deletes surplus copies of chunks that are still referenced.

*Repeats*: a member that stores a chunk more than once verifies one copy and deletes the rest. With `dedup.scope` set to
home, it keeps one copy for each home that references the chunk. Otherwise, disk usage would reveal other users'
content.

*Strays*: a member can store a chunk that it does not own because it received the upload, stood in for an owner, fetched
the chunk for a reader, or owned it before a membership change. It deletes its copy once all owners confirm, under the
same placement epoch, that they store the chunk durably. An owner answers only a member that is in the same epoch.
Otherwise, a former owner and a new one could each consider the other the owner, and both delete their copies.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import ChunkDamaged, LocalChunks
from raftmft.cluster.walks import Walk
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.machine.database import open_reader
from raftmft.core.manifest import ID_SIZE, Manifest
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.node.chunks.cpu_throttle import CpuThrottle
from raftmft.node.chunks.inuse import key_of, keys_of
from raftmft.store.disk import SegmentStore
from raftmft.store.format import Location

OPERATION = "chunks.confirm"
ASK_LIMIT_S = 10.0
MAX_AT_ONCE = 1 << 14
"""The number of chunks that one pass handles. The next pass continues with the rest."""
SLICE = 1024
"""The number of ids per request to an owner, and of chunks that a thread checks before it may pause."""


class Surplus:
    """Finds and deletes surplus copies.

    - `state_path` is the state's file, which a thread reads.
    - `placed()` returns the placement epoch, the storing members and the number of copies, all from the same state.
    - `shares()` returns whether deduplication applies across all users.
    - `is_coming()` returns whether this member is about to become an owner, because it has rejoined with its chunks.
      Until then, none of them is a stray.
    """

    def __init__(self, me: str, links: PeerLinks, local_chunks: LocalChunks, storage: SegmentStore, state_path: str,
                 placed: Callable[[], tuple[int, placement.Members, int]], shares: Callable[[], bool],
                 read_index: Callable[[bytes], Awaitable[bytes | bytearray]],
                 is_coming: Callable[[], bool] = lambda: False) -> None:
        self._me, self._links, self._local_chunks = me, links, local_chunks
        self._storage, self._state_path = storage, state_path
        self._placed, self._shares, self._read_index, self._is_coming = placed, shares, read_index, is_coming
        links.handle(OPERATION, self._confirm)
        self.dropped_chunks = self.dropped_bytes = 0
        """Totals since this node started."""
        self.is_waiting = False
        """Whether the last pass kept strays because an owner had not confirmed its copy."""

    async def look(self) -> int:
        """Deletes surplus copies and returns their number. Raises RaftmftError or OSError."""
        return await self._drop_repeats() + await self._drop_strays()

    # --- repeats ---------------------------------------------------------------------------------
    async def _drop_repeats(self) -> int:
        repeated = await trio.to_thread.run_sync(self._repeated)
        if not repeated:
            return 0
        homes = {} if self._shares() else await self._homes_of({key_of(chunk_id) for chunk_id in repeated})
        dropped = 0
        async for chunk_id in Walk().over(repeated):
            places = self._storage.index.all(chunk_id)
            wanted = max(1, len(homes.get(key_of(chunk_id), ())))
            if len(places) <= wanted:
                continue
            try:
                await trio.to_thread.run_sync(self._storage.read, places[0], chunk_id)
            except ChunkDamaged:
                self._local_chunks.drop(chunk_id, places[0])
                continue  # the next pass checks the copy that has become the first
            await self._local_chunks.durable(*places[:wanted])
            if self._storage.index.all(chunk_id)[:wanted] == places[:wanted]:
                dropped += self._drop(chunk_id, places[wanted:])
        return dropped

    def _repeated(self) -> list[bytes]:
        found, throttle = list[bytes](), CpuThrottle()
        for chunk_id in self._storage.index.repeated():
            found.append(chunk_id)
            throttle.rest()
            if len(found) == MAX_AT_ONCE:
                break
        return found

    async def _homes_of(self, keys: set[int]) -> dict[int, set[int]]:
        """Returns the homes that reference each chunk, by key."""
        homes: dict[int, set[int]] = {}
        indexed = await trio.to_thread.run_sync(self._look_in_state, keys, homes)
        for index_id, uids in indexed.items():
            for key in keys.intersection(keys_of(bytes(await self._read_index(index_id)))):
                homes.setdefault(key, set()).update(uids)
        return homes

    def _look_in_state(self, keys: set[int], homes: dict[int, set[int]]) -> dict[bytes, set[int]]:
        """Adds the chunks that manifests list directly to `homes`. Runs in a thread.

        Returns the index chunks, each with the homes that reference it.
        """
        indexed: dict[bytes, set[int]] = {}
        reader, throttle = open_reader(self._state_path), CpuThrottle()
        try:
            for page in all_contents(reader):
                for uid, content in page:
                    for key in keys.intersection(keys_of(content.ids)):
                        homes.setdefault(key, set()).add(uid)
                    for index_id in _index_ids(content):
                        indexed.setdefault(index_id, set()).add(uid)
                throttle.rest()
        finally:
            reader.close()
        return indexed

    # --- strays ----------------------------------------------------------------------------------
    async def _drop_strays(self) -> int:
        epoch, storing, replicas = self._placed()
        self.is_waiting = False
        if self._is_coming() or len(storing) <= replicas and any(member == self._me for member, _, _ in storing):
            return 0
        strays, everywhere = await trio.to_thread.run_sync(self._strays, storing, replicas)
        dropped = 0
        for ids, copies in ((strays, replicas), (everywhere, len(storing))):
            for start in range(0, len(ids), SLICE):
                confirmed = await self._confirmed(ids[start : start + SLICE], epoch, storing, copies)
                if self._placed()[0] != epoch:
                    return dropped
                self.is_waiting |= len(confirmed) < len(ids[start : start + SLICE])
                for chunk_id in confirmed:
                    dropped += self._drop(chunk_id, self._storage.index.all(chunk_id))
                await trio.lowlevel.checkpoint()
        return dropped

    async def _confirmed(self, ids: Sequence[bytes], epoch: int, storing: placement.Members,
                         copies: int) -> list[bytes]:
        """Returns the chunks that all of their owners store durably."""
        asked: dict[str, list[bytes]] = {}
        for chunk_id in ids:
            for member in placement.owners(chunk_id, storing, copies):
                asked.setdefault(member, []).append(chunk_id)
        lacking: set[bytes] = set()

        async def ask(member: str, wanted: list[bytes]) -> None:
            try:
                held = await self._links.request(
                    member, OPERATION, {"ids": wanted, "placement": epoch}, timeout_s=ASK_LIMIT_S)
            except RaftmftError:
                held = None  # the member is down, or does not support this request
            if not isinstance(held, list) or len(held) != len(wanted):
                held = [False] * len(wanted)
            lacking.update(chunk_id for chunk_id, is_held in zip(wanted, held, strict=True) if is_held is not True)

        async with trio.open_nursery() as nursery:
            for member, wanted in asked.items():
                nursery.start_soon(ask, member, wanted)
        return [chunk_id for chunk_id in ids if chunk_id not in lacking]

    async def _confirm(self, _: str, args: dict[str, Any]) -> list[bool]:
        """Reports which chunks this member stores durably, to a member that wants to delete its copies."""
        ids = args.get("ids")
        if not isinstance(ids, list) or len(ids) > SLICE or not all(
                isinstance(chunk_id, bytes) and len(chunk_id) == ID_SIZE for chunk_id in ids):
            raise ValueError(f"ids must be at most {SLICE} chunk ids")
        places = [self._local_chunks.find(chunk_id) for chunk_id in ids]
        await self._local_chunks.durable(*[place for place in places if place is not None])
        if self._placed()[0] != args.get("placement"):
            raise RaftmftError("the members have changed: try again")
        return [place is not None and self._local_chunks.find(chunk_id) is not None
                for chunk_id, place in zip(ids, places, strict=True)]

    def _strays(self, storing: placement.Members, replicas: int) -> tuple[list[bytes], list[bytes]]:
        """Returns the stray data chunks and the stray index chunks. Runs in a thread.

        Every storing member keeps all index chunks, so they are strays only if this member stores no content.
        """
        index_ids: dict[bytes, None] = {}
        reader, throttle = open_reader(self._state_path), CpuThrottle()
        try:
            for page in all_contents(reader):
                for _, content in page:
                    index_ids.update(dict.fromkeys(_index_ids(content)))
                throttle.rest()
        finally:
            reader.close()
        stores = any(member == self._me for member, _, _ in storing)
        strays: list[bytes] = []
        everywhere: list[bytes] = []
        for number, chunk_id in enumerate(self._storage.index.ids()):
            if chunk_id in index_ids:
                if not stores:
                    everywhere.append(chunk_id)
            elif self._me not in placement.owners(chunk_id, storing, replicas):
                strays.append(chunk_id)
            if number % SLICE == SLICE - 1:
                throttle.rest()
                if len(strays) >= MAX_AT_ONCE:
                    break
        return strays, everywhere

    def _drop(self, chunk_id: bytes, places: Sequence[Location]) -> int:
        for place in places:
            self._storage.drop(chunk_id, place)
            self.dropped_bytes += place.length
        self._local_chunks.dropped += len(places)
        self.dropped_chunks += len(places)
        return len(places)


def _index_ids(content: Manifest) -> list[bytes]:
    return content.index_ids() if content.depth else []

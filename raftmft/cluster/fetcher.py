"""Fetches chunks that are not stored on this node from other members, verifies them, and stores them.

Members are asked one at a time in rendezvous order, so the owners come first and every member is asked before a chunk
is reported as lost. The received data is hashed on this node. Wrong data is logged and treated as no answer.

While a restored cluster copies its content from a backup, that backup is asked after the members (node/restore/).
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Protocol

import trio

from raftmft.cluster.hello import PeerRefused, PeerUnreachable
from raftmft.cluster.local_chunks import ChunkDamaged, LocalChunks, Place, is_intact
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.store.errors import StoreFull

ANSWER_TIMEOUT_S = 5.0
"""The time that one member may take to send one chunk."""
PATIENCE_S = 1.0
"""After this long without a response, the next member is asked too, because the first one's disk may hang."""
MAX_FETCHES = 16
"""The number of concurrent fetches. Each uses up to 1 MiB of memory."""

log = logging.getLogger(__name__)
GetFrom = Callable[[str, bytes], Awaitable[bytearray | None]]


class ChunkUnavailable(RaftmftError):
    """No reachable member has an intact copy of the chunk. A member that has one may return, so a retry is safe."""

    retry_is_safe = True


class Backup(Protocol):
    """The backup from which content is being restored (node/restore/source.py)."""

    @property
    def is_active(self) -> bool:
        """Whether a restore is in progress."""

    async def read(self, chunk_id: bytes) -> bytes:
        """Returns the verified chunk. Raises RaftmftError, which it has logged."""


class Fetcher:
    """Fetches chunks from other members.

    `get_from(member, id)` returns unverified bytes or None (BulkPool.get). `alive` is the same as in Replicator.
    `ranking` returns the members that may have a chunk, in the order in which they are asked. `on_damaged(member, id)`
    is called when a member sends wrong data. While `has_space()` is false, no fetched chunk is stored.
    """

    def __init__(self, me: str, get_from: GetFrom, local_chunks: LocalChunks, alive: Callable[[str], bool],
                 ranking: Callable[[bytes], Sequence[str]], *,
                 on_damaged: Callable[[str, bytes], None] = lambda member, chunk_id: None,
                 has_space: Callable[[], bool] = lambda: True, backup: Backup | None = None) -> None:
        self._me, self._get_from, self._local_chunks = me, get_from, local_chunks
        self._alive, self._ranking, self._on_damaged, self._has_space = alive, ranking, on_damaged, has_space
        self._limit = trio.CapacityLimiter(MAX_FETCHES)
        self._under_way: dict[bytes, _Transfer] = {}
        self._backup = backup
        self.counts: Counter[str] = Counter()
        self.expect: Callable[[Sequence[bytes]], None] = lambda ids: None
        """Announces chunks that will be read in this order, or one that is being read (node/restore/read_ahead.py)."""

    async def fetch(self, chunk_id: bytes) -> Place:
        """Returns the location of the chunk, fetching it if necessary. It may not be durable yet (LocalChunks.durable).

        Raises ChunkUnavailable if no member has it, StoreFull if there is no space, and OSError or RaftmftError if the
        write fails. Concurrent fetches of a chunk share one transfer and its failure. If the caller that started the
        transfer is cancelled, another caller starts it again.
        """
        while (place := self._local_chunks.find(chunk_id)) is None:
            if not self._has_space():
                raise StoreFull("the disk of this member is full")
            transfer = self._under_way.get(chunk_id)
            if transfer is None:
                return await self._begin(chunk_id)
            await transfer.done.wait()
            if transfer.failure:
                raise ChunkUnavailable(transfer.failure)
        return place

    async def read(self, chunk_id: bytes) -> bytes | bytearray:
        """Returns the verified chunk, fetching it if necessary. A fetched chunk is stored if there is space.

        Raises the errors of `fetch`, except StoreFull.
        """
        try:
            data = await self._local_chunks.read(chunk_id)
        except ChunkDamaged:
            data = None  # LocalChunks has dropped the damaged copy
        if data is None:
            try:
                await self.fetch(chunk_id)
            except StoreFull:
                async with self._limit:
                    return await self._obtain(chunk_id)
            data = await self._local_chunks.read(chunk_id)
        if data is None:
            raise ChunkUnavailable(f"chunk {chunk_id.hex()[:16]} was dropped while it was read: try again")
        return data

    async def _begin(self, chunk_id: bytes) -> Place:
        transfer = self._under_way[chunk_id] = _Transfer()
        try:
            async with self._limit:
                logged = self._local_chunks.from_log(chunk_id)
                data = logged or await self._obtain(chunk_id)
                return await self._local_chunks.add(chunk_id, data, is_verified=not logged)
        except ChunkUnavailable as error:
            transfer.failure = str(error)
            raise
        finally:
            del self._under_way[chunk_id]
            transfer.done.set()

    async def _obtain(self, chunk_id: bytes) -> bytes | bytearray:
        backup = self._backup
        if backup is None or not backup.is_active:
            return await self._ask_all(chunk_id)
        try:
            return await self._ask_all(chunk_id)
        except ChunkUnavailable:
            with suppress(RaftmftError):  # It names the backup's location, which clients must not learn.
                return await backup.read(chunk_id)
        # The background copy may have stored the chunk, and ended the restore, since the members were asked.
        if self._local_chunks.find(chunk_id) is not None and (data := await self._local_chunks.read(chunk_id)):
            return data
        if not backup.is_active:
            return await self._ask_all(chunk_id)
        raise ChunkUnavailable(f"chunk {chunk_id.hex()[:16]} has not been restored from the backup yet, and cannot be "
                               "read from there; try again later")

    async def _ask_all(self, chunk_id: bytes) -> bytearray:
        members = [m for m in self._ranking(chunk_id) if m != self._me and self._alive(m)]
        complaints: list[str] = []
        found: list[bytearray] = []
        async with trio.open_nursery() as nursery:

            async def one(member: str, over: trio.Event) -> None:
                if (data := await self._ask(member, chunk_id, complaints)) is not None:
                    found.append(data)
                    nursery.cancel_scope.cancel()
                over.set()

            for member in members:
                over = trio.Event()
                nursery.start_soon(one, member, over)
                with trio.move_on_after(PATIENCE_S):
                    await over.wait()
        if found:
            self.counts["fetched"] += 1
            return found[0]
        self.counts["unavailable"] += 1
        detail = f" ({'; '.join(complaints)})" if complaints else ""
        raise ChunkUnavailable(
            f"none of {len(members)} reachable members has an intact copy of chunk {chunk_id.hex()[:16]}{detail}")

    async def _ask(self, member: str, chunk_id: bytes, complaints: list[str]) -> bytearray | None:
        """Requests the chunk from one member. Returns the verified data, or None."""
        data: bytearray | None = None
        try:
            with trio.fail_after(ANSWER_TIMEOUT_S):
                data = await self._get_from(member, chunk_id)
        except (PeerUnreachable, PeerRefused) as error:
            complaints.append(str(error))
        except trio.TooSlowError:
            complaints.append(f"{member} did not answer in {ANSWER_TIMEOUT_S:g} s")
        if data is None or await is_intact(chunk_id, data):
            return data
        self.counts["wrong"] += 1
        log.error("%s sent data for chunk %s that does not match its hash", member, chunk_id.hex()[:16],
                  extra=fields(member=member, chunk=chunk_id))
        self._on_damaged(member, chunk_id)
        return None


class _Transfer:
    def __init__(self) -> None:
        self.done, self.failure = trio.Event(), ""

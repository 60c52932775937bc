"""Confirms that the chunks in this member's Raft log are in enough chunk stores, so that the log can be compacted.

logged.py lists the chunks that this member has only in its log. A round checks those that have been listed since the
previous round, by which time their owners have normally stored them:

1. Each storing member reports its repair marker, the index through which it durably stores its share
   (cluster/repairer.py). If all markers have passed an entry, its chunk is confirmed without looking at it.
2. Otherwise, some owner is unavailable, full or behind. If this member is a stand-in for the chunk, it stores it.
3. If the markers do not prove a write quorum either, the owners are asked for the chunk itself, and it is sent to them
   or to their stand-ins like the chunk of any other upload (coverage.py).

A cluster in which every member owns every chunk has nothing to confirm, and sends no messages.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

import trio

from raftmft.cluster.walks import Walk
from raftmft.coordination.survival import write_quorum
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.chunks.logged import LoggedChunks
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.text.display import counted
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

ROUND_S = 5.0
"""The pause between rounds. It exceeds the time by which a repair marker normally follows the log."""

Placed = tuple[int, placement.Members, int]
"""The placement epoch, the storing members and the number of copies."""


class ChunkConfirmation:
    """Confirms the chunks of `logged` while `run` is running.

    - `markers(epoch)` returns the repair markers of those members that answer and have one for this placement epoch.
    - `takers(id)` returns the storing members in the order in which they currently receive a chunk.
    - `ensure(ids)` returns when the chunks are durable on a write quorum, or raises RaftmftError.
    """

    def __init__(
        self,
        me: str,
        logged: LoggedChunks,
        applied: Callable[[], int],
        placed: Callable[[], Placed],
        markers: Callable[[int], Awaitable[Mapping[str, int]]],
        takers: Callable[[bytes], Sequence[str]],
        ensure: Callable[[list[bytes]], Awaitable[None]],
    ) -> None:
        self._me = me
        self._logged = logged
        self._applied = applied
        self._placed = placed
        self._markers = markers
        self._takers = takers
        self._ensure = ensure
        self._last_error = ""

    async def run(self) -> None:
        """Runs rounds until cancelled. The first one covers the log that this node was started with."""
        horizon = self._applied()
        while True:
            try:
                await self.confirm(horizon)
                self._last_error = ""
            except RaftmftError as error:
                note_error(error)
                if str(error) != self._last_error:
                    count = len(self._logged.unconfirmed)
                    log.warning(
                        "the Raft log cannot be compacted yet, because it has the only copies of up to %s: %s",
                        counted(count, "small file"),
                        error,
                        extra=fields(count=count),
                    )
                self._last_error = str(error)
            horizon = self._applied()
            note_run()
            await beat(ROUND_S)

    async def confirm(self, horizon: int) -> None:
        """Confirms the chunks of the entries up to the index `horizon`. Raises RaftmftError if some remain."""
        logged = self._logged
        if not logged.unconfirmed and logged.recall_from is None:
            return
        epoch, storing, replicas = self._placed()
        markers = await self._markers(epoch)
        lowest_marker = min((markers.get(member.id, 0) for member in storing), default=0)
        logged.skip_recall(lowest_marker)
        while logged.recall():
            await trio.lowlevel.checkpoint()
        due = {
            chunk_id: index for chunk_id, index in logged.unconfirmed.items() if index <= max(horizon, lowest_marker)
        }
        doubtful: list[bytes] = []
        async for chunk_id, index in Walk().over(due.items(), cost=1 + len(storing)):
            if index <= lowest_marker:
                continue
            owners = placement.owners(chunk_id, storing, replicas)
            stored_by = [owner for owner in owners if markers.get(owner, 0) >= index]
            may_need_copy = self._me not in stored_by and len(stored_by) < len(owners)
            if may_need_copy and self._take(chunk_id, replicas):
                continue
            if len(stored_by) < write_quorum(replicas):
                doubtful.append(chunk_id)
        await logged.sync()  # the chunks that were taken must be durable before the journal may drop them
        self._forget(due, but=set(doubtful))
        if doubtful:
            await self._ensure(doubtful)
            self._forget(due, but=set())

    def _take(self, chunk_id: bytes, replicas: int) -> bool:
        """Stores a chunk if this member is one of those that should have it now. Returns whether it has done so."""
        if self._me not in self._takers(chunk_id)[:replicas]:
            return False
        data = self._logged.read(chunk_id)
        return data is not None and self._logged.store(chunk_id, data)

    def _forget(self, confirmed: Mapping[bytes, int], *, but: set[bytes]) -> None:
        unconfirmed = self._logged.unconfirmed
        for chunk_id, index in confirmed.items():
            # A later entry with the same chunk needs its own confirmation: the first file may have been deleted.
            if chunk_id not in but and unconfirmed.get(chunk_id) == index:
                del unconfirmed[chunk_id]

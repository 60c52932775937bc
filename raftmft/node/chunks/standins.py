"""Restores the number of copies while a member stays dead, so that a further failure does not lose content.

New content goes to stand-ins as soon as a member is dead (cluster/replicator.py). After the member has been dead for
`repair.after_s`, its share of the older content is copied too, to the members that would own it if the dead members
were removed. Each member decides independently which members are dead and fetches its own part. If two members
disagree, the result is an extra copy. When the dead member is back and has its copies, the extra ones are deleted
(surplus.py).

A walk is abandoned once every member for which it began has returned, or when the placement changes. While one of those
members stays dead, the walk continues to its end, and another one follows for any member that died or returned in the
meantime. If each such change restarted the walk, a flapping member could keep it from ever reaching the last files.

The stand-ins have their own marker and queue. In place of a placement epoch, these record a digest of that epoch and of
the dead members with their boot epochs. After a restart, the walk therefore resumes if none of those has returned.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress

import trio
from blake3 import blake3

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.repair_intake import Copies
from raftmft.cluster.repair_marker import Marker
from raftmft.cluster.repair_pipeline import RateBudget
from raftmft.cluster.repair_queue import RepairQueue
from raftmft.cluster.repairer import ManifestsSince, Repairer
from raftmft.core.members import placement
from raftmft.node.runtime.tasks import note_run
from raftmft.wakeups import beat

LOOK_EVERY_S = 5.0
DIGEST_BYTES = 7


class StandIns:
    """Fetches the chunks for which this member stands in. `run` must be running.

    `storing` and `replicas` are the same as in Chunks, and `copies` and `is_busy` as in Repairer. `dead()` returns the
    members that are currently dead. `after_s()` returns the option `repair.after_s`, where 0 means never.
    Whenever `epoch()` grows, all content is checked again. `boot_epoch(member)` returns that member's boot epoch.
    """

    def __init__(
        self,
        me: str,
        storing: Callable[[], placement.Members],
        replicas: Callable[[], int],
        dead: Callable[[], Collection[str]],
        after_s: Callable[[], int],
        manifests_since: ManifestsSince,
        applied: Callable[[], int],
        local_chunks: LocalChunks,
        fetcher: ChunkFetcher,
        marker: Marker,
        copies: Copies | None = None,
        is_busy: Callable[[], bool] = lambda: False,
        epoch: Callable[[], int] = lambda: 0,
        boot_epoch: Callable[[str], int] = lambda member: 0,
        queue: RepairQueue | None = None,
        budget: RateBudget | None = None,
    ) -> None:
        self._me = me
        self._storing = storing
        self._replicas = replicas
        self._dead = dead
        self._after_s = after_s
        self._applied = applied
        self._epoch = epoch
        self._boot_epoch = boot_epoch
        self._marker = marker
        self._queue = queue or RepairQueue()
        self._dead_since: dict[str, float] = {}
        self._gone: frozenset[str] = frozenset()
        """The storing members that have been dead for `after_s()`, and whose share therefore needs stand-ins."""
        self._walking_for: frozenset[str] = frozenset()
        """The members that have been dead ever since the current walk began."""
        self._boot_epochs: list[tuple[str, int]] = []
        self._repairer = Repairer(
            manifests_since,
            self._stands_in,
            applied,
            local_chunks,
            fetcher,
            marker,
            placement=self._digest,
            copies=copies,
            is_busy=is_busy,
            queue=self._queue,
            budget=budget,
        )

    @property
    def copied(self) -> int:
        """The number of chunks fetched as a stand-in since this node started."""
        return self._repairer.repaired

    @property
    def lacking(self) -> int:
        """Like Repairer.lacking."""
        return self._repairer.lacking if self._gone else 0

    @property
    def age_s(self) -> float:
        """Like Repairer.age_s."""
        return self._repairer.age_s if self._gone else 0.0

    async def run(self) -> None:
        """Watches for dead members and fetches their chunks, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch)
            while True:
                if self._gone:
                    await self._look()
                elif self._marker.losses:  # the members have returned
                    await self._queue.delete()
                note_run()
                await beat(LOOK_EVERY_S)

    async def _look(self) -> None:
        self._walking_for = self._gone
        epoch = self._epoch()
        await self._repairer.look(self._applied(), is_obsolete=lambda: not self._walking_for or self._epoch() != epoch)

    async def _watch(self) -> None:
        while True:
            now = trio.current_time()
            dead = self._dead()
            after_s = self._after_s()
            self._dead_since = {member: self._dead_since.get(member, now) for member in dead}
            gone = frozenset(member for member, since in self._dead_since.items() if after_s and now - since >= after_s)
            storing = {member.id for member in self._storing()}
            # If every member owns every chunk, there is nothing to stand in for.
            can_stand_in = self._me in storing and len(storing) > self._replicas()
            gone = gone & storing if can_stand_in else frozenset()
            if gone != self._gone:
                returned = self._gone - gone
                self._gone = gone
                self._boot_epochs = [(member, self._boot_epoch(member)) for member in sorted(gone)]
                self._walking_for &= gone
                if returned:  # the copies for those members are about to be deleted
                    with suppress(OSError):  # the reset still applies until this node restarts
                        await trio.to_thread.run_sync(self._marker.reset)
            await beat(LOOK_EVERY_S)

    def _digest(self) -> int:
        text = repr((self._epoch(), self._boot_epochs))
        return int.from_bytes(blake3(text.encode()).digest(DIGEST_BYTES), "big")

    def _stands_in(self, chunk_id: bytes) -> bool:
        storing = self._storing()
        replicas = self._replicas()
        remaining = [member for member in storing if member.id not in self._gone]
        return self._me in placement.owners(chunk_id, remaining, replicas) and (
            self._me not in placement.owners(chunk_id, storing, replicas)
        )

"""Connects the parts that let copies lag on a distant or slow line (cluster/DESIGN.md, "Distant members and slow
lines") to this node's components, and exchanges their notices with the other members.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

import trio

from raftmft.cluster.gossip import Gossip
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.repair_pipeline import RateBudget
from raftmft.cluster.repairer import Repairer
from raftmft.cluster.replicator import Replicator
from raftmft.cluster.tls import PeerTlsStream
from raftmft.coordination.copy_lag import LagMeter, RepairState
from raftmft.coordination.lines import map_lines
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.tasks import note_run
from raftmft.text.ages import age_text
from raftmft.text.amounts import size_text
from raftmft.wakeups import repeat

log = logging.getLogger(__name__)

NOTICE = "copies.deferred"
LOOK_EVERY_S = 0.5
LATE_COPY_S = 1.0
HOLD_S = 2.0
"""How long repair pauses after a notice that copies are still on their way."""
BUSY_BYTES_PER_S = 64 << 10
"""A member is busy while its clients exceed this rate."""
LATE_LOG_S = 1.0
"""A busy member measures its line to any member that is this late in the log."""
LEADER_LOOKS = 40
"""A busy member measures its line to the leader once in this many looks."""
MAX_ANNOUNCED_BYTES = 1 << 48


class LaggingCopies:
    """Keeps the map of the lines and this member's lag current. `on_change` is called when the map has changed."""

    def __init__(
        self,
        me: str,
        view: ClusterView,
        gossip: Gossip,
        links: PeerLinks,
        dial: Callable[[str], Awaitable[PeerTlsStream]],
        replicator: Replicator,
        repairer: Repairer,
        budget: RateBudget,
        on_change: Callable[[], None],
    ) -> None:
        self._me = me
        self._view = view
        self._gossip = gossip
        self._links = links
        self._dial = dial
        self._replicator = replicator
        self._repairer = repairer
        self._budget = budget
        self._on_change = on_change
        self._meter = view.lines
        self._flows = replicator.flows
        self._notifying: set[str] = set()
        self._busy_looks = 0
        self._reported_slow: frozenset[str] = frozenset()
        self.own = LagMeter()
        self._flows.lag_bytes = self._lag_bytes
        self._meter.loop_lag_s = self._loop_lag_s
        links.handle(NOTICE, self._noticed)

    @property
    def has_spare_line(self) -> bool:
        """Whether this member lags behind a slow line that uploads do not need, so that repair need not rest."""
        view = self._view
        return (
            self.own.lag is not None
            and self._me in view.distances.slow
            and not view.has_sessions(self._me)
            and all(view.is_usable(member.id) for member in view.storing())
        )

    async def run(self) -> None:
        """Runs until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._meter.run, self._dial, self._linked, self._update_line_map)
            await repeat(LOOK_EVERY_S, lambda: self._look(nursery))

    def _look(self, nursery: trio.Nursery) -> None:
        self._update_line_map()
        self._watch_log()
        self._update_lag()
        for member, flow in self._flows.to.items():
            if member not in self._notifying and (flow.deferred_chunks or self._is_sending(member)):
                self._notifying.add(member)
                nursery.start_soon(self._notify, member)
        note_run()

    def _linked(self) -> list[str]:
        return [member.id for member in self._view.members() if self._links.hears(member.id)]

    def _lag_bytes(self, member: str) -> int:
        load = self._gossip.load_of(member)
        return 0 if load is None else load.missing_bytes

    def _loop_lag_s(self, member: str) -> float:
        loads = map(self._gossip.load_of, (self._me, member))
        return sum(load.activity.lag_ms for load in loads if load) / 1000

    def _update_line_map(self) -> None:
        meter = self._meter
        distances = self._view.distances
        zones = {member.id: member.zone for member in self._view.members() if member.id != self._me}
        for member in meter.rates.keys() - zones.keys():
            del meter.rates[member]
        # Any member may forward copies over a line that another one has found to be slow.
        newly_slow = distances.slow - self._reported_slow
        self._reported_slow = distances.slow
        suspects = zones.keys() if self._me in newly_slow else newly_slow
        for member in suspects:
            meter.suspect(member, is_urgent=True)
        before = meter.map
        meter.map = map_lines(zones, distances.round_trips_s, meter.rates)
        if meter.map == before:
            return
        for row in self._view.members():
            if row.id in meter.map.slow - before.slow:
                log.info(
                    "the line to member %s is slow (%s/s for one connection), so its copies may lag",
                    row.name,
                    size_text(int(meter.rates[row.id])),
                    extra=fields(member=row.id),
                )
            elif row.id in before.slow - meter.map.slow:
                log.info("the line to member %s is no longer slower than others", row.name, extra=fields(member=row.id))
        self._on_change()

    def _watch_log(self) -> None:
        """Requests a measurement of the lines that may delay small files, whose content travels in the Raft log."""
        load = self._gossip.load_of(self._me)
        if load is None or load.bytes_per_s < BUSY_BYTES_PER_S:
            return
        self._busy_looks += 1
        for member, health in self._view.assessment.members.items():
            if (health.lag_s or 0.0) >= LATE_LOG_S:
                self._meter.suspect(member)
        if self._busy_looks % LEADER_LOOKS == 0 and (leader := self._view.leader()):
            self._meter.suspect(leader)  # nobody lags behind a slow leader

    def _update_lag(self) -> None:
        repairer = self._repairer
        before = self.own.lag
        queued = repairer.lacking_bytes if repairer.has_queue else 0
        self.own.update(RepairState(repairer.repaired_bytes, queued, repairer.complete_at), trio.current_time())
        if (lag := self.own.lag) is None:
            if before is not None:
                log.info("this member has caught up with its copies after %s", age_text(before.seconds))
            return
        repairer.kick()
        if before is None:
            log.warning("copies on this member lag, because uploads are faster than its line; see raftmft status")
        elif lag.is_growing and not before.is_growing:
            log.warning(
                "copies on this member lag by %s, and the lag keeps growing; see raftmft status", size_text(lag.size)
            )

    def _is_sending(self, member: str) -> bool:
        """Returns whether copies of acknowledged chunks may have waited so long for a line that repair misses them."""
        return (
            self._replicator.background_bytes(member) > 0
            and (member == self._meter.undecided or member in self._meter.map.tiers)
            and trio.current_time() - self._flows.to[member].acknowledged_start_at >= LATE_COPY_S
        )

    async def _notify(self, member: str) -> None:
        flow = self._flows.to[member]
        chunks = flow.deferred_chunks
        size = flow.deferred_bytes
        try:
            with suppress(RaftmftError):  # its repairer finds the chunks anyway
                await self._links.request(
                    member, NOTICE, {"chunks": chunks, "bytes": size, "is_sending": self._is_sending(member)}
                )
        finally:
            flow.deferred_chunks -= chunks
            flow.deferred_bytes -= size
            self._notifying.remove(member)

    async def _noticed(self, _: str, args: Mapping[str, object]) -> None:
        chunks = args.get("chunks")
        size = args.get("bytes")
        if not (isinstance(chunks, int) and isinstance(size, int) and 0 <= chunks <= size < MAX_ANNOUNCED_BYTES):
            raise ValueError("chunks and bytes must be counts")
        if chunks:
            self.own.announce(chunks, size, trio.current_time())
        if args.get("is_sending") is True:
            self._budget.held_until = trio.current_time() + HOLD_S

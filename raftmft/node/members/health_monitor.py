"""Measures this member's work, judges all members, and passes the result on (cluster/DESIGN.md, "Member health")."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from contextlib import closing

import trio

from raftmft.cluster.gossip import Gossip
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.coordination.health import Assessment, HealthJudge, MemberHealth
from raftmft.coordination.swim import WorkReport
from raftmft.coordination.work_meters import SAMPLE_S, GapMeter, PauseMeter, SyncMeter
from raftmft.logs.lines import fields
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.disk_probe import DiskProbe
from raftmft.node.members.raft_health import apply_health
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.tasks import note_run
from raftmft.raft.replica import Replica
from raftmft.wakeups import beat

log = logging.getLogger(__name__)


class HealthMonitor:
    """Keeps `work` and the view's `assessment` current. `on_change` is called when the avoided members change."""

    def __init__(
        self,
        data_dir: DataDir,
        replica: Replica,
        chunks: LocalChunks,
        gossip: Gossip,
        view: ClusterView,
        on_change: Callable[[], None],
    ) -> None:
        self._data_dir = data_dir
        self._replica = replica
        self._chunks = chunks
        self._gossip = gossip
        self._view = view
        self._on_change = on_change
        self.work = WorkReport()

    async def run(self) -> None:
        """Runs until cancelled."""
        replica = self._replica
        engine = self._replica.engine
        stall_s = engine.timing.stall_s
        judge = HealthJudge(stall_s)
        pauses = PauseMeter()
        gaps = GapMeter()
        log_meter = SyncMeter(stall_s)
        content_meter = SyncMeter(stall_s)
        with (
            closing(DiskProbe(self._data_dir.journal.parent)) as log_probe,
            closing(DiskProbe(self._data_dir.chunks)) as content_probe,
        ):
            while True:
                due_s = await beat(SAMPLE_S)  # not `repeat`: the delay must be that of a task
                now_s = time.monotonic()
                late_s = trio.current_time() - due_s
                log_sync = max(replica.last_sync, log_probe.last_sync)
                log_pending_s = max(replica.persisting_s, log_probe.pending_s)
                pause_s = max(late_s, self._view.assessment.pause_s)
                self.work = WorkReport(
                    log=log_meter.sample(log_sync, log_pending_s),
                    content=content_meter.sample(
                        content_probe.last_sync, content_probe.pending_s, bulk_s=self._chunks.syncing_s
                    ),
                    has_leader=engine.has_quorum(),
                    pause_ms=pauses.sample(late_s),
                    gaps=gaps.sample(engine.term(), engine.heard_leader_at, pause_s, now_s),
                )
                if log_meter.is_probe_due(now_s) or log_probe.pending_s:
                    log_probe.begin()
                if content_meter.is_probe_due(now_s):
                    content_probe.begin()
                assessment = judge.assess(
                    seen=self._gossip.view(),
                    voters=engine.configuration.voters,
                    contacts=engine.contacts(),
                    now_s=now_s,
                    leader=engine.leader(),
                    excluded=self._view.excluded,
                )
                self._adopt(assessment)
                note_run()

    def _adopt(self, assessment: Assessment) -> None:
        before = self._view.assessment
        self._view.assessment = assessment
        apply_health(self._replica, assessment)  # the driver's next tick sends a resulting message
        for member, health in assessment.members.items():
            earlier = before.members.get(member) or MemberHealth()
            if health.condition is not earlier.condition and health.is_working != earlier.is_working:
                self._log_change(member, health)
        if assessment.avoided != before.avoided:
            self._on_change()

    def _log_change(self, member: str, health: MemberHealth) -> None:
        name = row.name if (row := self._view.member(member)) else member
        if health.is_working:
            log.info("member %s is working again", name, extra=fields(member=member))
        else:
            log.warning(
                "member %s is %s: %s; see raftmft status",
                name,
                health.condition,
                health.reason,
                extra=fields(member=member),
            )

"""The leader's part: starts the runs that are due, and moves runs away from members that are gone or draining."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.commands import PullAssign, PullBegin
from raftmft.errors import RaftmftError
from raftmft.node.epoch import Epoch
from raftmft.node.host.clock import now_ms
from raftmft.node.members.view import ClusterView
from raftmft.node.pulls.schedule import next_run
from raftmft.node.rules.scheduler import CUT_OFF_AFTER_S, DEAD_AFTER_S
from raftmft.raft.driver import RaftDriver
from raftmft.wakeups import beat

LOOK_EVERY_S = 1.0
_UNKNOWN = -1


class PullScheduler:
    """Runs on every member, and acts only on the leader."""

    def __init__(self, machine: Machine, epoch: Epoch, driver: RaftDriver, view: ClusterView) -> None:
        self._machine, self._epoch, self._driver, self._view = machine, epoch, driver, view
        self._next_ms: dict[tuple[int, ...], int] = {}
        """The next run of each job, by what it depends on. Evaluating a cron expression every second would be slow."""

    async def run(self) -> None:
        """Checks every second until cancelled."""
        while True:
            await beat(LOOK_EVERY_S)
            if self._driver.status().role == "leader" and not self._machine.settings.is_paused:
                with suppress(RaftmftError):  # The next round checks everything again.
                    await self._reassign()
                    await self._begin_due()

    def choose_member(self) -> str:
        """Returns the available member with the fewest runs. Raises RaftmftError."""
        if not (available := [member for member in self._available() if self._view.is_here(member)]):
            raise RaftmftError("no member that stores content is available to run the job; see raftmft status")
        runs, loads = Counter(one.member for one in self._machine.pulls.assignments()), self._view.loads()
        # A member that is still starting, or has lost its quorum, comes last.
        return min(available, key=lambda member: (not loads.get(member, {}).get("has_quorum"), runs[member]))

    def _available(self) -> list[str]:
        """Returns the members that may have runs."""
        gone = {member for member, silent_s in self._view.dead().items() if silent_s >= DEAD_AFTER_S}
        gone |= {member for member, silent_s in self._driver.status().contacts.items() if silent_s >= CUT_OFF_AFTER_S}
        gone |= {member for member, load in self._view.loads().items() if load["mode"] == "draining"}
        return [row.id for row in self._view.members() if row.stores and row.mode != "draining" and row.id not in gone]

    async def _reassign(self) -> None:
        assignments = self._machine.pulls.assignments()
        available = self._available() if assignments else []
        for one in assignments:
            if one.member not in available or self._machine.members.epoch(one.member) != one.epoch:
                await self._epoch.execute(PullAssign(one.run, one.attempt, self.choose_member()))

    async def _begin_due(self) -> None:
        pulls, known, self._next_ms = self._machine.pulls, self._next_ms, {}
        for times in pulls.schedule_times():
            next_ms = self._next_ms[times] = known.get(times, _UNKNOWN)
            if not next_ms or next_ms > now_ms() or pulls.unfinished(times[0]) is not None:
                continue
            if (job := pulls.job_by_id(times[0])) is not None:
                next_ms = self._next_ms[times] = next_run(job, now_ms())
                if 0 < next_ms <= now_ms():
                    await self._epoch.execute(PullBegin(job.name, self.choose_member(), next_ms))

"""The leader's part: starts the runs that are due, and chooses their members."""

from __future__ import annotations

from collections import Counter

from raftmft.core.machine.state_machine import Machine
from raftmft.core.members.local_failures import ranked
from raftmft.core.pulls.commands import PullBegin, PullRewind
from raftmft.core.pulls.jobs import StoredPullJob
from raftmft.core.rules.destinations.health import REFUSED
from raftmft.core.rules.destinations.names import CONNECTION, ActionTarget
from raftmft.errors import RaftmftError
from raftmft.features.connections import reachability
from raftmft.features.pulls.health import next_run
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime import schedules
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.jobs import available_members
from raftmft.node.runtime.tasks import Task, every
from raftmft.node.runtime.timetable import Timetable
from raftmft.raft.driver import RaftDriver

LOOK_EVERY_S = 1.0
FAILED_LOOK_MS = 5000
PUSH_PROBE_MS = 60_000
HEAD_START_MS = 10_000
"""If jobs with one account are due together, the first has this long to find out that the password is stale."""
MAX_UNFINISHED_RUNS = 1000
"""While the cluster has this many runs, further due jobs wait, and then start in the order of their due times."""


def rewind(job: StoredPullJob, now: int) -> PullRewind | None:
    """Returns the command that corrects a job's times, if they were recorded with a clock that was ahead."""
    due_ms = schedules.rewound(job.settings.schedule, job.due_ms, now)
    is_ahead = schedules.is_ahead(max(job.added_ms, job.succeeded_ms, job.taken_ms), now)
    return PullRewind(job.name, due_ms) if is_ahead or due_ms != job.due_ms else None


class PullScheduler:
    """Starts runs on schedule, and chooses the member for each run."""

    def __init__(self, machine: Machine, epoch: Epoch, driver: RaftDriver, view: ClusterView) -> None:
        self._machine = machine
        self._epoch = epoch
        self._driver = driver
        self._view = view
        self._timetable = Timetable(machine.pulls.changed_since)
        self._first: dict[str, tuple[int, int]] = {}
        """The job that has recently had the head start, and when, by connection."""

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [
            Task("pull-schedules", self._round, every(LOOK_EVERY_S), leader_only=True, on_standby=self._timetable.clear)
        ]

    async def _round(self) -> None:
        if not self._machine.settings.is_paused:
            await self.begin_due(self._driver.cluster_time_ms())

    def choose_member(self, job: StoredPullJob | None = None) -> str:
        """Returns the available member with the fewest runs, preferably a near one on which the job has not failed.
        Raises RaftmftError.
        """
        available = available_members(self._view, self._driver, omits_draining=True)
        runs = Counter(one.member for one in self._machine.pulls.assignments())
        loads = self._view.loads()
        last = self._machine.pulls.last_finished(job.id) if job and job.error else None
        # A member that is still starting, or has lost its quorum, comes last.
        available.sort(
            key=lambda member: (
                not loads.get(member, {}).get("has_quorum"),
                self._view.is_distant(member),
                last is not None and member <= last.member,
                runs[member],
            )
        )
        service = reachability.service_of(job.settings.connection if job else "")
        return ranked(self._machine.local_failures.of_service(service.name), available)[0]

    def _must_wait(self, connection: str, now: int) -> bool:
        """After a refused login, a run is a probe (core/rules/destinations/), unless a push or another run is."""
        store = self._machine.events.destinations
        pulls = self._machine.pulls
        one = store.of_connection(connection)
        if one.is_paused(now) or one.result != REFUSED:
            return one.is_paused(now)
        if one.is_backing_off(now) or (store.waiting(one.name, 1) and 0 <= now - one.retry_ms < PUSH_PROBE_MS):
            return True
        jobs = map(pulls.job, self._machine.connections.jobs_using(connection))
        return any(job and pulls.unfinished(job.id) for job in jobs)

    def _follows_another(self, job: StoredPullJob, now: int) -> bool:
        """Returns whether another job has the head start. This job gets it if none has had it recently."""
        if not self._machine.events.destinations.has_login(ActionTarget(CONNECTION + job.settings.connection)):
            return False
        first, began_ms = self._first.setdefault(job.settings.connection, (job.id, now))
        return now < began_ms + HEAD_START_MS and self._machine.pulls.unfinished(first) is not None

    async def begin_due(self, now: int) -> None:
        """Starts the runs that are due at `now`, in Unix milliseconds. Raises RaftmftError."""
        pulls = self._machine.pulls
        self._first = {name: first for name, first in self._first.items() if 0 <= now - first[1] < 3 * HEAD_START_MS}

        async def visit(name: str) -> int:
            if (job := pulls.job(name)) is None:
                return 0
            if (command := rewind(job, now)) is not None:
                await self._epoch.execute(command)
            elif pulls.unfinished(job.id) is None:
                if not 0 < (next_ms := next_run(job, now)) <= now:
                    if next_ms and job.error:  # a test of its connection can make it due
                        return min(next_ms, now + FAILED_LOOK_MS)
                    is_scheduled = job.settings.enabled and job.settings.schedule
                    return next_ms or (now + schedules.UNKNOWN_ZONE_PAUSE_MS if is_scheduled else 0)
                if self._must_wait(job.settings.connection, now) or self._follows_another(job, now):
                    return now
                if len(pulls.assignments()) >= MAX_UNFINISHED_RUNS:
                    raise RaftmftError("too many runs are in progress")
                await self._epoch.execute(PullBegin(job.name, self.choose_member(job), next_ms))
            return now  # the end of the run may add a retry

        await self._timetable.visit_due(now, visit)

"""Keeps this node's restores to a point in time. They are not replicated, and end with the node."""

from __future__ import annotations

from functools import partial

import trio

from raftmft.core.outcome import Code
from raftmft.core.retention.restore.entries import RestoreRequest
from raftmft.errors import NotApplied
from raftmft.features.retention.file_restore.history import open_history
from raftmft.features.retention.file_restore.job import FAILED, FINISHED, RestoreJob, Services, time_text
from raftmft.features.retention.file_restore.source import OpenSource
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.tasks import note_run

MAX_JOBS = 8
"""The number of restores that a node keeps. A new one replaces the oldest that has ended."""
KEEP_S = 3600.0
"""How long the result of a restore can be read."""


class FileRestores:
    """Creates and finds jobs. `run` must be running."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self.open_backup: OpenSource | None = None
        """Opens the source for a request that names a backup target."""
        self._jobs: dict[str, tuple[RestoreJob, trio.Event]] = {}
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """Runs the jobs, until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                await trio.sleep_forever()
        finally:
            self._nursery = None

    async def create(self, request: RestoreRequest) -> RestoreJob:
        """Begins to plan a restore. Raises RaftmftError."""
        services = self._services
        await services.epoch.barrier()
        if request.time_ms is not None and request.time_ms > now_ms():
            raise BadRequest(
                f"the time is in the future: it is {time_text(now_ms() // 1000 * 1000)}, and a time "
                "without an offset is in UTC"
            )
        if request.time_ms is not None and request.time_ms < 0:
            raise BadRequest("the time is before 1970; give one like 2026-01-31T08:00:00Z")
        open_source = (
            self.open_backup
            if request.backup
            else partial(open_history, services.machine, services.presence, services.directory, time_text)
        )
        if self._nursery is None or open_source is None:
            raise NotApplied("this node is not ready to restore files; try again, or use another node")
        self._make_space()
        job = RestoreJob(services, request, open_source)
        forgotten = trio.Event()
        self._jobs[job.id] = job, forgotten
        self._nursery.start_soon(self._keep, job, forgotten)
        return job

    def get(self, job_id: str) -> RestoreJob:
        """Returns a job. Raises Rejected(NOT_FOUND)."""
        if job_id not in self._jobs:
            raise Rejected(
                Code.NOT_FOUND,
                "this node does not know the restore, for example because it has restarted; "
                "run the command again, which is safe",
            )
        return self._jobs[job_id][0]

    def forget(self, job: RestoreJob) -> None:
        """Cancels a job if it has not ended, and deletes its plan."""
        job.cancel()
        if (entry := self._jobs.pop(job.id, None)) is not None:
            entry[1].set()

    def _make_space(self) -> None:
        if len(self._jobs) < MAX_JOBS:
            return
        ended = [job for job, _ in self._jobs.values() if job.state in (FINISHED, FAILED)]
        if not ended:
            raise Rejected(Code.CONFLICT, f"this node has {MAX_JOBS} restores in progress; wait, or use another node")
        self.forget(ended[0])

    async def _keep(self, job: RestoreJob, forgotten: trio.Event) -> None:
        await job.run()
        note_run()
        with trio.move_on_after(KEEP_S):
            await forgotten.wait()
        self.forget(job)
        await job.close()

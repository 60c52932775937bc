"""Admin API operations for the runs of pull jobs, and for the records of their remote files."""

from __future__ import annotations

from typing import Any

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import bytes_of
from raftmft.core.outcome import Code
from raftmft.core.pulls import files
from raftmft.core.pulls.commands import PullAcknowledge, PullCancel, PullForget
from raftmft.core.pulls.jobs import StoredPullJob, joined
from raftmft.core.pulls.runs import Run
from raftmft.features.pulls.api import known_job
from raftmft.features.pulls.descriptions import FILE, RUN, Document, mtime_text, progress_of, shown_file, shown_run
from raftmft.features.pulls.dry_run import dry_run
from raftmft.features.pulls.planning import Action
from raftmft.features.pulls.service import PullService
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected

MAX_WAIT_MS = 10_000
LOOK_EVERY_S = 0.1
DEFAULT_FILES = 100
DEFAULT_PLANNED_FILES = 1000
_PLAN = {
    "files": [{"path": str, "size": (int, None), "modified": (str, None), "action": str, "reason": str, "target": str}],
    "counts": {action.value: int for action in Action},
    "warnings": [str],
}


class PullRunsApi:
    """The operations behind `raftmft job run`, `cancel`, `runs`, `files`, `forget` and `acknowledge`."""

    def __init__(self, machine: Machine, epoch: Epoch, service: PullService) -> None:
        self._machine = machine
        self._epoch = epoch
        self._service = service
        self._pulls = machine.pulls

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        job = f"{V1}/jobs/{{name}}"
        return [
            ApiOperation(
                "POST",
                f"{job}/run",
                "Start a run of a pull job; a disabled job needs the role admin",
                self._start,
                RUN,
                OPERATOR,
            ),
            ApiOperation(
                "POST",
                f"{job}/dry-run",
                "List what a run would do with each remote file, and change nothing",
                self._dry_run,
                _PLAN,
                OPERATOR,
                query=(limit_field("files", DEFAULT_PLANNED_FILES),),
            ),
            ApiOperation(
                "POST",
                f"{job}/cancel",
                "Cancel the run that is in progress",
                self._cancel,
                {"run": (int, None)},
                OPERATOR,
            ),
            ApiOperation(
                "GET", f"{job}/runs", "List the recent runs of a pull job, newest first", self._runs, {"runs": [RUN]}
            ),
            ApiOperation(
                "GET",
                f"{job}/runs/{{id}}",
                "Show a run with its progress",
                self._run,
                RUN,
                where=(Field("id", "whole", "the run's id", required=True),),
                query=(Field("wait_ms", "whole", "first wait this long for the run to end", high=MAX_WAIT_MS),),
            ),
            ApiOperation(
                "GET",
                f"{job}/files",
                "List a pull job's records of remote files, newest first",
                self._files,
                {"files": [FILE], "more": bool},
                query=(
                    Field("state", "text", "only files in this state", choices=files.STATES),
                    Field("path", "text", "only the versions of this remote file"),
                    Field("before", "whole", "only records before this id", low=1),
                    limit_field("files", DEFAULT_FILES),
                ),
            ),
            ApiOperation(
                "POST",
                f"{job}/forget",
                "Delete the records of a remote file, so that the job takes it again",
                self._forget,
                {"files": int},
                body=(Field("path", "text", "the remote path", required=True),),
            ),
            ApiOperation(
                "POST",
                f"{job}/acknowledge",
                "Acknowledge lost files, so that the status no longer reports them",
                self._acknowledge,
                {"files": int},
                OPERATOR,
                body=(Field("path", "text", "only the lost versions of this remote file; default: all"),),
            ),
        ]

    async def _job(self, call: Call) -> StoredPullJob:
        return await known_job(self._machine, self._epoch, call.path["name"])

    async def _start(self, call: Call) -> Any:
        job = await self._job(call)
        if not job.settings.enabled and call.caller.role != ADMIN:
            raise Rejected(Code.PERMISSION, f"the job {job.name} is disabled, so running it needs the role admin")
        number = await self._service.start(job.name, call.actor)
        return shown_run(self._machine, self._require_run(job, number))

    async def _dry_run(self, call: Call) -> Any:
        job = await self._job(call)
        async with self._service.listed(job) as listed:
            plan = await dry_run(self._machine, job, *listed, call.query.get("limit", DEFAULT_PLANNED_FILES))
        return {
            "files": [
                {
                    "path": file.path,
                    "size": file.size,
                    "modified": mtime_text(file.mtime),
                    "action": file.action,
                    "reason": file.reason,
                    "target": file.target,
                }
                for file in plan.files
            ],
            "counts": plan.counts,
            "warnings": plan.warnings,
        }

    async def _cancel(self, call: Call) -> Any:
        cancelled = await self._epoch.value(PullCancel((await self._job(call)).name, call.actor))
        return {"run": cancelled["run"] or None}

    async def _runs(self, call: Call) -> Any:
        return {"runs": await self._shown(self._pulls.runs((await self._job(call)).id))}

    async def _run(self, call: Call) -> Any:
        job = await self._job(call)
        number = call.path["id"]
        with trio.move_on_after(call.query.get("wait_ms", 0) / 1000):
            while not self._require_run(job, number).is_over:
                await trio.sleep(LOOK_EVERY_S)
        return (await self._shown([self._require_run(job, number)]))[0]

    async def _files(self, call: Call) -> Any:
        job = await self._job(call)
        query = call.query
        state = query.get("state")
        before = query.get("before")
        limit = query.get("limit", DEFAULT_FILES)
        if "path" in query:
            records = [
                record
                for record in self._pulls.files_at(job.id, self._recorded_path(job, query["path"]))
                if state in (None, record.state) and (before is None or record.number < before)
            ]
        else:
            records = self._pulls.files(job.id, state=state, before=before, limit=limit + 1)
        page = records[:limit]
        more = len(records) > limit
        if more and (last := page[-1].number) == records[limit].number:  # `before` cannot continue within one id
            page = [record for record in page if record.number != last] or [
                record for record in self._pulls.files_numbered(job.id, last) if state in (None, record.state)
            ]
        return {"files": list(map(shown_file, page)), "more": more}

    async def _acknowledge(self, call: Call) -> Any:
        job = await self._job(call)
        through = self._machine.applied
        if call.body.get("path") == "":
            raise BadRequest("the path is empty; give one, or omit it to acknowledge all lost files")
        path = self._recorded_path(job, call.body["path"]) if "path" in call.body else b""
        count = 0
        more = bool(self._pulls.lost_files(job.id))
        while more:
            value = await self._epoch.value(PullAcknowledge(job.name, path, through, call.actor))
            count = count + value["files"]
            more = value["more"]
        if path and not count:
            raise Rejected(
                Code.NOT_FOUND,
                f"the job {job.name} has no such lost file; see raftmft job files {job.name} --state lost",
            )
        return {"files": count}

    async def _forget(self, call: Call) -> Any:
        job = await self._job(call)
        return await self._epoch.value(PullForget(job.name, self._recorded_path(job, call.body["path"]), call.actor))

    def _recorded_path(self, job: StoredPullJob, text: str) -> bytes:
        """Reads a remote path as `job files` shows it, or one that begins at the job's directory."""
        try:
            path = bytes_of(text)
        except ValueError:
            raise BadRequest("write the path as raftmft job files shows it, with each backslash twice") from None
        in_source = joined(job.settings.source_path, path)
        is_abbreviated = not self._pulls.files_at(job.id, path) and self._pulls.files_at(job.id, in_source)
        return in_source if is_abbreviated else path

    def _require_run(self, job: StoredPullJob, number: int) -> Run:
        if (run := self._pulls.run(number)) is None or run.job != job.id:
            raise Rejected(Code.NOT_FOUND, f"the job {job.name} has no run {number}; see raftmft job runs {job.name}")
        return run

    async def _shown(self, runs: list[Run]) -> list[Document]:
        progress = await progress_of(self._service, [run for run in runs if not run.is_over])
        return [shown_run(self._machine, run, progress.get(run.id)) for run in runs]

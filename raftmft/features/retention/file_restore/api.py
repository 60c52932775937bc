"""Admin API operations that restore a file or a tree to a point in time: plan, review the steps, start."""

from __future__ import annotations

from typing import Any

import trio

from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.outcome import Code
from raftmft.core.retention.restore.entries import RestoreRequest
from raftmft.core.retention.restore.plan import PAGE, TOTALS
from raftmft.features.retention.file_restore.job import PLANNED, PLANNING, RestoreJob, time_text
from raftmft.features.retention.file_restore.service import FileRestores
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, ApiOperation, Call
from raftmft.node.consequences.confirmation import Consequence, ConsequenceKind, Review
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.text.display import counted
from raftmft.text.wording import reworded

WAIT_S = 1.0
"""A request waits this long for a restore that is planning or running, so that a client can poll without pauses."""
RESTORE = {
    "id": str,
    "state": str,
    "error": (str, None),
    "path": str,
    "to": str,
    "as_of": (str, None),
    "source": str,
    "notes": [str],
    "done": int,
    "total": int,
    "counts": dict.fromkeys(TOTALS, int),
}
STEP = {
    "number": int,
    "action": str,
    "kind": str,
    "path": str,
    "size": int,
    "permanent": bool,
    "inspected": bool,
    "done": bool,
    "problem": (str, None),
}
_KINDS = {DIRECTORY: "dir", FILE: "file", LINK: "link"}


class FileRestoresApi:
    """A restore exists only on the node that has planned it, so all requests for it must go to that node."""

    def __init__(self, restores: FileRestores) -> None:
        self._restores = restores

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        top = f"{V1}/file/restores"
        return [
            ApiOperation(
                "POST",
                top,
                "Plan a restore to a point in time, without changing any file",
                self._create,
                RESTORE,
                OPERATOR,
                body=(
                    Field("path", "text", "/:FOLDER/path or /USER/path, escaped as in the audit log", required=True),
                    Field("as_of", "time", "the time to go back to; required without `from`"),
                    Field("all", "flag", "restore a directory, home or folder with everything in it"),
                    Field("to", "text", "restore to this path instead of the original one"),
                    Field("overwrite", "flag", "also replace what cannot be recovered, or exists at `to`"),
                    Field("delete_newer", "flag", "delete newer entries even if the tree has no trash"),
                    Field("from", "text", "a backup target to restore from, which needs the role admin"),
                    Field("snapshot", "text", "the id of a snapshot in that target, instead of `as_of`"),
                ),
            ),
            ApiOperation(
                "GET",
                f"{top}/{{id}}",
                "Show a restore: planning, planned, running, finished or failed",
                self._show,
                RESTORE,
                OPERATOR,
            ),
            ApiOperation(
                "GET",
                f"{top}/{{id}}/steps",
                "List the steps of a restore",
                self._steps,
                {"steps": [STEP]},
                OPERATOR,
                query=(
                    Field("after", "whole", "only steps after this number"),
                    Field("undone", "flag", "only steps that have a problem or change nothing"),
                    limit_field("steps", PAGE, high=PAGE),
                ),
            ),
            ApiOperation("POST", f"{top}/{{id}}/start", "Carry out a planned restore", self._start, RESTORE, OPERATOR),
            ApiOperation("DELETE", f"{top}/{{id}}", "Stop a restore, and discard its plan", self._forget, {}, OPERATOR),
        ]

    async def _create(self, call: Call) -> Any:
        body = call.body
        request = RestoreRequest(
            body["path"],
            body.get("as_of"),
            body.get("from", ""),
            body.get("to", ""),
            body.get("all", False),
            body.get("overwrite", False),
            body.get("delete_newer", False),
            call.actor,
            body.get("snapshot", ""),
        )
        _check_role(request, call)
        if request.time_ms is None and not request.backup:
            raise BadRequest("give as_of, or a backup target in from")
        if request.snapshot and (not request.backup or request.time_ms is not None):
            raise BadRequest("snapshot requires from, and cannot be combined with as_of")
        if request.delete_newer and (request.to or not request.is_recursive):
            raise BadRequest("delete_newer requires all, and cannot be combined with to")
        return await _described(await self._restores.create(request))

    async def _show(self, call: Call) -> Any:
        return await _described(self._job(call))

    async def _start(self, call: Call) -> Any:
        job = self._planned(call)
        if job.request.actor != call.actor:
            raise Rejected(Code.PERMISSION, "a restore is audited under the name of its planner; plan your own")
        totals = job.totals
        replaces_named_file = not job.request.is_recursive and not totals["remove"]
        if job.state == PLANNED and totals["permanent"] and not replaces_named_file:
            entries = counted(totals["permanent"], "entry", "entries")
            text = f"Replaces or removes {entries} in {job.request.destination} that cannot be recovered."
            call.confirmation.require(Review([Consequence(ConsequenceKind.LOSS, text, (job.id,))]))
        job.start()
        return await _described(job)

    async def _steps(self, call: Call) -> Any:
        job = self._planned(call)
        query = call.query
        steps = await job.steps(query.get("after", 0), query.get("limit", PAGE), only_undone=query.get("undone", False))
        assert job.places is not None
        return {
            "steps": [
                {
                    "number": step.number,
                    "action": step.action,
                    "kind": _KINDS[step.kind],
                    "path": job.places.text(step.path),
                    "size": step.size,
                    "permanent": step.is_permanent,
                    "inspected": step.is_inspected,
                    "done": step.is_done,
                    "problem": reworded(step.problem) or None,
                }
                for step in steps
            ]
        }

    async def _forget(self, call: Call) -> Any:
        self._restores.forget(self._job(call))
        return {}

    def _job(self, call: Call) -> RestoreJob:
        job = self._restores.get(call.path["id"])
        _check_role(job.request, call)
        return job

    def _planned(self, call: Call) -> RestoreJob:
        job = self._job(call)
        if job.state == PLANNING or job.places is None:
            raise Rejected(Code.CONFLICT, job.error or "the restore is still being planned; wait for the state planned")
        return job


def _check_role(request: RestoreRequest, call: Call) -> None:
    if request.backup and call.caller.role != ADMIN:
        raise Rejected(Code.PERMISSION, f"a restore from a backup needs the role {ADMIN}; yours is {call.caller.role}")


async def _described(job: RestoreJob) -> dict[str, Any]:
    with trio.move_on_after(WAIT_S):
        await job.settled()
    return {
        "id": job.id,
        "state": job.state,
        "error": reworded(job.error) or None,
        "path": job.request.path,
        "to": job.request.destination,
        "as_of": None if job.time_ms is None else time_text(job.time_ms),
        "source": job.source_name,
        "notes": job.notes,
        "done": job.done,
        "total": job.total,
        "counts": dict.fromkeys(TOTALS, 0) | job.totals,
    }

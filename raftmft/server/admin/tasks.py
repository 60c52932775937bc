"""The admin API operation that lists the background tasks of the members."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from raftmft.cluster.links import PeerLinks
from raftmft.core.audit.formats import iso
from raftmft.core.machine.state_machine import Machine
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.runtime.asking import MemberRequest
from raftmft.node.runtime.tasks import TaskRunner
from raftmft.server.admin.members import select_members
from raftmft.text.display import clipped

OPERATION = "tasks.list"
ASK_LIMIT_S = 3.0
MAX_TASKS = 500
TASKS = {
    "members": [
        {
            "name": str,
            "problem": str,
            "tasks": [
                {
                    "name": str,
                    "state": str,
                    "last_run": (str, None),
                    "last_error": str,
                    "last_error_time": (str, None),
                    "failures": int,
                }
            ],
        }
    ]
}


class TasksApi:
    """GET /tasks, which needs no quorum. It also answers the other members' requests for this member's tasks."""

    def __init__(self, me: str, links: PeerLinks, machine: Machine, runner: TaskRunner) -> None:
        self._machine = machine
        self._runner = runner
        self._request = MemberRequest(me, links, OPERATION, self._answer)

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/tasks",
                "List each member's background tasks, with their last run and error",
                self._list,
                TASKS,
                query=(Field("member", "text", "a member's name or id; default: all"),),
            )
        ]

    async def _list(self, call: Call) -> Any:
        ids = {row.name: row.id for row in select_members(self._machine.members.list(), call.query.get("member"))}
        answers = await self._request.ask_all(ids.values(), {}, ASK_LIMIT_S)
        return {"members": [{"name": name, **_report(answers[ids[name]])} for name in sorted(ids)]}

    async def _answer(self, _: str, __: dict[str, Any]) -> list[dict[str, Any]]:
        return [asdict(record) for _, record in sorted(self._runner.records.items())]


def _report(answer: Any) -> dict[str, Any]:
    """Converts a member's reply. An error or a malformed reply gives a `problem` and no tasks."""
    if isinstance(answer, str):
        return {"problem": clipped(answer), "tasks": []}
    try:
        return {
            "problem": "",
            "tasks": [
                {
                    "name": clipped(str(task["name"])),
                    "state": clipped(str(task["state"])),
                    "last_run": _time(task["last_run_ms"]),
                    "last_error": clipped(str(task["last_error"])),
                    "last_error_time": _time(task["last_error_ms"]),
                    "failures": int(task["failures"]),
                }
                for task in answer[:MAX_TASKS]
            ],
        }
    except KeyError, TypeError, ValueError, OverflowError:
        return {"problem": "its reply is malformed", "tasks": []}


def _time(time_ms: Any) -> str | None:
    return iso(max(0, int(time_ms))) if time_ms else None

"""Admin API operations that show each member's garbage collection, and audit or rebuild its reference counts."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import GC_AUDIT_KEY
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.chunks.gc_control import AUDIT, CANCEL, REBUILD, STATUS, GcControl
from raftmft.server.admin.members import select_members
from raftmft.text.display import clipped

_NUMBERS = ("queued", "queue_age_s", "deleted_bytes", "counted", "disagreements")
GC = {
    "audit_days": int,
    "members": [{"name": str, "state": str, **dict.fromkeys(_NUMBERS, int), "audited": (str, None), "problem": str}],
}
_ACTIONS = {
    AUDIT: "Start an audit of the reference counts",
    CANCEL: "Cancel the audit of the reference counts",
    REBUILD: "Build the reference counts again",
}
MAX_PROBLEM_CHARS = 500


class GcApi:
    """The operations below /gc."""

    def __init__(self, control: GcControl, machine: Machine) -> None:
        self._control = control
        self._machine = machine

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        member = Field("member", "text", "a member's name or id; default: all")
        return [
            ApiOperation("GET", f"{V1}/gc", "Show each member's deletion queue and last audit", self._show, GC),
            *(
                ApiOperation(
                    "POST",
                    f"{V1}/gc/{action}",
                    summary,
                    partial(self._act, action),
                    GC,
                    role=OPERATOR,
                    body=(member,),
                    deed=f"gc {action}",
                )
                for action, summary in _ACTIONS.items()
            ),
        ]

    async def _show(self, _: Call) -> Any:
        return await self._ask(STATUS, None)

    async def _act(self, action: str, call: Call) -> Any:
        return await self._ask(action, call.body.get("member"))

    async def _ask(self, action: str, name: str | None) -> dict[str, Any]:
        ids = {row.name: row.id for row in select_members(self._machine.members.list(), name)}
        answers = await self._control.ask(action, ids.values())
        return {
            "audit_days": self._machine.options.get(GC_AUDIT_KEY),
            "members": [{"name": name, **_status(answers[ids[name]])} for name in sorted(ids)],
        }


def _status(answer: Any) -> dict[str, Any]:
    """Converts a member's reply. An error or a malformed reply gives the state `silent`."""
    try:
        return {
            "state": clipped(str(answer["state"])),
            **{key: int(answer[key]) for key in _NUMBERS},
            "audited": iso(max(0, int(answer["audited_ms"]))) if answer["audited_ms"] else None,
            "problem": clipped(str(answer["problem"]), MAX_PROBLEM_CHARS),
        }
    except KeyError, TypeError, ValueError, OverflowError:
        return {
            "state": "silent",
            **dict.fromkeys(_NUMBERS, 0),
            "audited": None,
            "problem": clipped(answer, MAX_PROBLEM_CHARS) if isinstance(answer, str) else "its reply is malformed",
        }

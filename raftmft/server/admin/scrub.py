"""Admin API operations that show the progress of each member's scrub, and start a scrub immediately."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.members.registry import MemberRow
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.chunks.scrubs import Scrubs
from raftmft.node.runtime.errors import Rejected

ROUND = {"began": str, "ended": (str, None), "copies": int, "bytes": int, "bad": int, "repaired": int}
LOG = {"bytes": int, "bad": int, "repaired": int}
SCRUBS = {
    "days": int,
    "members": [
        {
            "name": str,
            "state": str,
            "done_bytes": int,
            "all_bytes": int,
            "missing": int,
            "now": (ROUND, None),
            "last": (ROUND, None),
            "log": (LOG, None),
        }
    ],
}
SILENT = "silent"
_COUNTS = ("copies", "bytes", "bad", "repaired")


class ScrubApi:
    """`members()` returns all members; those without storage are skipped. `days()` returns the option scrub.days."""

    def __init__(self, scrubs: Scrubs, members: Callable[[], Sequence[MemberRow]], days: Callable[[], int]) -> None:
        self._scrubs = scrubs
        self._members = members
        self._days = days

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET", f"{V1}/scrub", "Show the progress and results of each member's scrub", self._show, SCRUBS
            ),
            ApiOperation(
                "POST",
                f"{V1}/scrub",
                "Start a scrub at full speed",
                self._begin,
                SCRUBS,
                role=OPERATOR,
                body=(Field("member", "text", "a member's name or id; default: all that store content"),),
                deed="scrub now",
            ),
        ]

    async def _show(self, _: Call) -> Any:
        rows = self._storing()
        return self._report(rows, await self._scrubs.standing([row.id for row in rows]))

    async def _begin(self, call: Call) -> Any:
        rows = self._storing()
        name = call.body.get("member")
        if name is not None:
            rows = [row for row in rows if name in (row.name, row.id)]
            if not rows:
                raise Rejected(Code.NOT_FOUND, f"no member {name[:64]!r} stores content; see raftmft member list")
        return self._report(rows, await self._scrubs.begin([row.id for row in rows]))

    def _storing(self) -> list[MemberRow]:
        return sorted((row for row in self._members() if row.stores), key=lambda row: row.name)

    def _report(self, rows: Sequence[MemberRow], answers: dict[str, Any]) -> dict[str, Any]:
        return {"days": self._days(), "members": [{"name": row.name, **_progress(answers[row.id])} for row in rows]}


def _progress(answer: Any) -> dict[str, Any]:
    """Converts a member's reply. A missing or malformed reply gives the state SILENT."""
    try:
        return {
            "state": str(answer["state"]),
            "done_bytes": int(answer["done_bytes"]),
            "all_bytes": int(answer["all_bytes"]),
            "missing": int(answer["missing"]),
            "now": _round(answer["now"]),
            "last": _round(answer["last"]),
            "log": {name: int(answer["log"][name]) for name in LOG} if answer.get("log") else None,
        }
    except KeyError, TypeError, ValueError, OverflowError:
        return {"state": SILENT, "done_bytes": 0, "all_bytes": 0, "missing": 0, "now": None, "last": None, "log": None}


def _round(reply: Any) -> dict[str, Any] | None:
    if not reply["began_ms"]:
        return None
    return {
        "began": iso(max(0, int(reply["began_ms"]))),
        "ended": iso(max(0, int(reply["ended_ms"]))) if reply["ended_ms"] else None,
        **{name: int(reply[name]) for name in _COUNTS},
    }

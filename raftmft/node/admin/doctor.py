"""The admin API's `raftmft doctor`."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from raftmft.node.admin.api import OPERATOR, V1, Call, Operation
from raftmft.node.doctor.doctor import Doctor


def doctor_operation(doctor: Doctor) -> Operation:
    """The route. It writes to the disk and calls other hosts, which is more than to look."""
    async def examine(_: Call) -> Any:
        return {"findings": [asdict(finding) for finding in await doctor.examine()]}

    return Operation("GET", f"{V1}/doctor", "Check this host and its ways to the other members", examine,
                     {"findings": [{"check": str, "verdict": str, "found": str, "advice": str}]}, OPERATOR)

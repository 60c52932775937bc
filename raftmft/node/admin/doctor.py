"""The admin API operation behind `raftmft doctor`."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from raftmft.node.admin.api import OPERATOR, V1, Call, Operation
from raftmft.node.doctor.doctor import Doctor


def doctor_operation(doctor: Doctor) -> Operation:
    """Returns the operation. It needs the role operator, because it writes to the disk and connects to other hosts."""
    async def examine(_: Call) -> Any:
        return {"findings": [asdict(finding) for finding in await doctor.examine()]}

    return Operation("GET", f"{V1}/doctor", "Diagnose this host and its connections to the other members", examine,
                     {"findings": [{"check": str, "verdict": str, "found": str, "advice": str}]}, OPERATOR)

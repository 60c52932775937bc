"""Admin API operations for pending files: uploads that wait for the verdict of an inspection."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.inspection.commands import HeldDecide
from raftmft.core.inspection.pending import PendingFile
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState

PENDING = {"id": int, "user": str, "file": str, "size": int, "since": str, "rules": [str], "error": str}


class InspectionApi:
    """The operations behind `raftmft inspection`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, checks: ReuseChecks) -> None:
        self._checks = checks
        self._inspection = state.machine.inspection
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        which = (Field("id", "whole", "the pending file's id", required=True, low=1, high=1 << 53),)
        return [
            ApiOperation(
                "GET",
                f"{V1}/inspections",
                "List the files that are pending inspection, oldest first",
                self._list,
                {"held": [PENDING], "total": int},
                query=(limit_field("files", 100),),
            ),
            ApiOperation(
                "POST",
                f"{V1}/inspections/release",
                "Publish a pending file without waiting for its inspection",
                partial(self._decide, True),
                {"id": int},
                ADMIN,
                body=which,
            ),
            ApiOperation(
                "POST",
                f"{V1}/inspections/drop",
                "Delete a file that is pending inspection",
                partial(self._decide, False),
                {"id": int},
                ADMIN,
                body=which,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        held = self._inspection.pending
        return {"held": [self._shown(row) for row in held.page(call.query.get("limit", 100))], "total": held.count()}

    async def _decide(self, release: bool, call: Call) -> Any:
        if release:
            await self._epoch.barrier()
            await self._checks.release(call.body["id"])
        return await self._epoch.value(HeldDecide(call.body["id"], release, call.actor))

    def _shown(self, row: PendingFile) -> dict[str, Any]:
        case = self._inspection.case_of_pending(row)
        return {
            "id": row.id,
            "user": row.user,
            "file": case.facts["file"] or case.facts["path"],
            "size": row.size,
            "since": iso(row.since_ms),
            "rules": [rule.name for rule in case.rules],
            "error": row.error,
        }

"""Admin API operations that inject faults for `raftmft drill`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.members.registry import MemberRow
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.members.faults import KINDS, MAX_SECONDS, Faults
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected


class DrillsApi:
    """Injects and reports faults. `member(call)` returns the member that a request names."""

    def __init__(self, epoch: Epoch, faults: Faults, member: Callable[[Call], Awaitable[MemberRow]]) -> None:
        self._epoch = epoch
        self._faults = faults
        self._member = member

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        path = f"{V1}/members/{{name}}/fault"
        name = (Field("name", "text", "the member's name or id"),)
        seconds = Field("seconds", "whole", "the duration of the fault", required=True, high=MAX_SECONDS)
        return [
            ApiOperation(
                "GET",
                path,
                "Show the fault that a drill has injected into a member, and whether it is ready",
                self._get,
                {"fault": str, "not_ready": str, "kinds": [str]},
                where=name,
            ),
            ApiOperation(
                "POST",
                path,
                "Inject a temporary fault into a member, if the cluster can tolerate it",
                self._begin,
                {},
                where=name,
                body=(Field("kind", "text", "the kind of fault", required=True, choices=KINDS), seconds),
            ),
            ApiOperation(
                "POST",
                f"{V1}/zones/{{name}}/fault",
                "Kill all members of a zone at once and restart them later, if the cluster can tolerate it",
                self._lose_zone,
                {},
                where=(Field("name", "text", "the zone's name"),),
                body=(seconds,),
            ),
        ]

    async def _get(self, call: Call) -> Any:
        return await self._faults.standing((await self._member(call)).id)

    async def _begin(self, call: Call) -> Any:
        member = await self._member(call)
        kind = call.body["kind"]
        await self._epoch.value(AdminDid(f"drill: {kind} of {member.name} is asked for", call.actor))
        if refusal := await self._faults.begin(member.id, kind, call.body["seconds"]):
            raise Rejected(
                Code.CONFLICT, f"cannot inject the fault {kind} into {member.name}: {refusal}; see raftmft status"
            )
        return {}

    async def _lose_zone(self, call: Call) -> Any:
        zone = call.path["name"]
        if not self._faults.members_of(zone):
            raise Rejected(Code.NOT_FOUND, f"there is no zone {zone!r}; see raftmft member list")
        await self._epoch.value(AdminDid(f"drill: loss of zone {zone} is asked for", call.actor))
        if refusal := await self._faults.lose_zone(zone, call.body["seconds"]):
            raise Rejected(Code.CONFLICT, f"cannot take down zone {zone}: {refusal}; see raftmft status")
        return {}

"""The admin API's faults, for `raftmft drill`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.members.registry import MemberRow
from raftmft.core.outcome import Code
from raftmft.node.admin.api import V1, Call, Operation
from raftmft.node.admin.fields import Field
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.members.faults import KINDS, MAX_SECONDS, Faults


class DrillsApi:
    """`member(call)` finds the member that a call names."""

    def __init__(self, epoch: Epoch, faults: Faults, member: Callable[[Call], Awaitable[MemberRow]]) -> None:
        self._epoch, self._faults, self._member = epoch, faults, member

    def operations(self) -> list[Operation]:
        """The routes."""
        path, name = f"{V1}/members/{{name}}/fault", (Field("name", "text", "the member's name or id"),)
        return [
            Operation("GET", path, "Which fault of a drill a member has, and whether it is ready", self._get,
                      {"fault": str, "not_ready": str, "kinds": [str]}, where=name),
            Operation("POST", path, "Have a member fail for a while, if the cluster can bear it", self._begin, {},
                      where=name, body=(Field("kind", "text", "how it fails", required=True, choices=KINDS),
                                        Field("seconds", "whole", "for how long", required=True, high=MAX_SECONDS)))]

    async def _get(self, call: Call) -> Any:
        return await self._faults.standing((await self._member(call)).id)

    async def _begin(self, call: Call) -> Any:
        member, kind = await self._member(call), call.body["kind"]
        await self._epoch.value(AdminDid(f"drill: {kind} of {member.name} is asked for", call.actor))
        if refusal := await self._faults.begin(member.id, kind, call.body["seconds"]):
            raise Rejected(Code.CONFLICT, f"no {kind} of {member.name} now: {refusal}; see raftmft status")
        return {}

"""Admin API operations for the client sessions on all members."""

from __future__ import annotations

from operator import itemgetter
from typing import Any

from raftmft.cluster.walks import Walk
from raftmft.core.audit.formats import iso
from raftmft.core.commands import SessionKill
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field, limit_field, sort_fields
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState

SESSION = {
    "id": int,
    "user": str,
    "address": str,
    "member": str,
    "since": str,
    "method": str,
    "client": str,
    "protocol": str,
}


class SessionsApi:
    """Lists and ends sessions. A manager sees only the sessions of the users in its groups."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        user = Field("user", "text", "only this user's sessions")
        number = Field("id", "whole", "the session's id", low=1)
        return [
            ApiOperation(
                "GET",
                f"{V1}/sessions",
                "List the open sessions on all members, oldest first",
                self._list,
                {"sessions": [SESSION]},
                managers=True,
                query=(
                    user,
                    Field("contains", "text", "only sessions with this text in user, address or member"),
                    Field("after", "whole", "only sessions after this id"),
                    limit_field("sessions"),
                    *sort_fields(SESSION),
                ),
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/sessions/{{id}}",
                "End a session and disconnect its client",
                self._kill,
                {"user": str, "member": str},
                OPERATOR,
                (number,),
                managers=True,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        machine = self._state.machine
        names = machine.members.names()
        part = machine.managers.part_of(call.actor)
        sort = call.query.pop("sort", "")
        first = call.query.pop("offset", 0)
        most = call.query.pop("limit", None)
        end = None if most is None else first + most
        found: list[dict[str, Any]] = []
        async for s in Walk().over(machine.sessions.each(**call.query), 2):
            if machine.managers.has(part, s.user):
                found.append(
                    {
                        "id": s.id,
                        "user": s.user,
                        "address": s.address,
                        "member": names.get(s.member, s.member),
                        "since": iso(s.started_ms),
                        "method": s.method,
                        "client": s.client,
                        "protocol": s.protocol,
                    }
                )
            if not sort and len(found) == end:
                break
        if sort:
            found.sort(key=itemgetter(sort.removeprefix("-")), reverse=sort.startswith("-"))
        return await listing("sessions", found[first:end], dict)

    async def _kill(self, call: Call) -> Any:
        session = call.path["id"]
        try:
            value = await self._epoch.value(SessionKill(session, call.actor))
        except Rejected as refusal:
            if refusal.code != Code.NO_SESSION:
                raise
            raise Rejected(Code.NO_SESSION, f"there is no session {session}; see raftmft sessions list") from None
        names = self._state.machine.members.names()
        return {"user": value["user"], "member": names.get(value["member"], value["member"])}

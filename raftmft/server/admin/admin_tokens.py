"""Admin API operations that create, list and revoke admin tokens. All of them need the role admin."""

from __future__ import annotations

from typing import Any

from raftmft.core import commands as c
from raftmft.core.audit.formats import iso
from raftmft.core.identity.admins.tokens import ADMIN_ROLES
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.api.tokens import make_secret, render
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState

TOKEN = {"name": str, "role": str, "since": str, "by": str}


class TokensApi:
    """The operations behind `raftmft admin-token`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        tokens = f"{V1}/admin-tokens"
        name = Field("name", "text", "the token's name", required=True)
        role = Field("role", "text", "the role that the token grants", required=True, choices=ADMIN_ROLES)
        return [
            ApiOperation("GET", tokens, "List the admin tokens", self._list, {"tokens": [TOKEN]}, ADMIN),
            ApiOperation(
                "POST",
                tokens,
                "Create an admin token, which is shown only in this response",
                self._create,
                {"token": str},
                ADMIN,
                body=(name, role),
            ),
            ApiOperation("DELETE", f"{tokens}/{{name}}", "Revoke an admin token", self._revoke, {}, ADMIN, (name,)),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {
            "tokens": [
                {"name": row.name, "role": row.role, "since": iso(row.added_ms), "by": row.added_by}
                for row in self._state.machine.admin_tokens.list()
            ]
        }

    async def _create(self, call: Call) -> Any:
        secret, token_hash = make_secret()
        outcome = await self._epoch.execute(
            c.AdminTokenAdd(call.body["name"], call.body["role"], token_hash, call.actor)
        )
        value_of(outcome)
        return {"token": render(outcome.index, secret)}

    async def _revoke(self, call: Call) -> Any:
        return await self._epoch.value(c.AdminTokenRemove(call.path["name"], call.actor))

"""The admin API's join tokens."""

from __future__ import annotations

from typing import Any

from raftmft.core.members.admission import JOIN_MODES, MAX_TTL_MS
from raftmft.node.admin.api import ADMIN, V1, Call, Operation
from raftmft.node.admin.audit import iso
from raftmft.node.admin.fields import Field
from raftmft.node.members.inviting import Inviting
from raftmft.wire.token import encode_token

DEFAULT_TTL_S = 3600


class JoiningApi:
    """What `raftmft token create` does."""

    def __init__(self, inviting: Inviting) -> None:
        self._inviting = inviting

    def operations(self) -> list[Operation]:
        """The routes."""
        mode = Field("mode", "text", "what the host becomes", choices=JOIN_MODES)
        ttl = Field("ttl_s", "whole", "for how many seconds the token is good", low=1, high=MAX_TTL_MS // 1000)
        return [Operation("POST", f"{V1}/join-tokens", "Make a join token, good for one host; it is shown this once",
                          self._create, {"token": str, "expires": str}, ADMIN, body=(mode, ttl))]

    async def _create(self, call: Call) -> Any:
        token = await self._inviting.token(call.body.get("mode", "active"), call.body.get("ttl_s", DEFAULT_TTL_S),
                                           call.actor)
        return {"token": encode_token(token), "expires": iso(token.expires_ms)}

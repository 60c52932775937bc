"""The admin API operation that creates join tokens."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.members.admission import JOIN_MODES, MAX_TTL_MS
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.members.inviting import Inviting
from raftmft.wire.token import encode_token

DEFAULT_TTL_S = 3600


class JoiningApi:
    """The operations behind `raftmft token create`."""

    def __init__(self, inviting: Inviting) -> None:
        self._inviting = inviting

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        mode = Field("mode", "text", "the mode of the new member; default: active", choices=JOIN_MODES)
        ttl = Field(
            "ttl_s",
            "whole",
            f"how long the token is valid, in seconds; default: {DEFAULT_TTL_S}",
            low=1,
            high=MAX_TTL_MS // 1000,
        )
        return [
            ApiOperation(
                "POST",
                f"{V1}/join-tokens",
                "Create a token with which one host can join, which is shown only in this response",
                self._create,
                {"token": str, "expires": str},
                ADMIN,
                body=(mode, ttl),
            )
        ]

    async def _create(self, call: Call) -> Any:
        token = await self._inviting.token(
            call.body.get("mode", "active"), call.body.get("ttl_s", DEFAULT_TTL_S), call.actor
        )
        return {"token": encode_token(token), "expires": iso(token.expires_ms)}

"""Admin API operations for the one-time codes (TOTP) that users enter as a second factor."""

from __future__ import annotations

from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.features.accounts import group_policies
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.auth.totp import Codes

_NAME = Field("name", "text", "the user's name")


class TotpApi:
    """Turns a user's one-time codes on and off."""

    def __init__(self, machine: Machine, codes: Codes) -> None:
        self._machine = machine
        self._codes = codes

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        one = f"{V1}/users/{{name}}/totp"
        secret = Field("secret", "text", "the seed in base32 or as an otpauth:// URI; omit it to generate one")
        return [
            ApiOperation(
                "POST",
                one,
                "Require one-time codes (TOTP) from a user; the seed is shown only in this response",
                self._enable,
                {"secret": str, "uri": str},
                OPERATOR,
                (_NAME,),
                body=(secret,),
                managers=True,
            ),
            ApiOperation(
                "DELETE",
                one,
                "Stop requiring one-time codes from a user",
                self._disable,
                group_policies.SHAPE,
                OPERATOR,
                (_NAME,),
                managers=True,
            ),
        ]

    async def _enable(self, call: Call) -> Any:
        return await self._codes.enable(call.path["name"], call.body.get("secret"), call.actor)

    async def _disable(self, call: Call) -> Any:
        value = await self._codes.disable(call.path["name"], call.actor)
        return value | await group_policies.warnings_for(self._machine, users=[call.path["name"]])

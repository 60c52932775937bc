"""The admin API's one-time codes of users."""

from __future__ import annotations

from typing import Any

from raftmft.node.admin.api import OPERATOR, V1, Call, Operation
from raftmft.node.admin.fields import Field
from raftmft.node.services.totp import Codes

_NAME = Field("name", "text", "the user's name")


class TotpApi:
    """Turns a user's one-time codes on and off."""

    def __init__(self, codes: Codes) -> None:
        self._codes = codes

    def operations(self) -> list[Operation]:
        """The routes."""
        one = f"{V1}/users/{{name}}/totp"
        secret = Field("secret", "text", "the seed in base32 or as otpauth:// URI; without: a new one")
        return [
            Operation("POST", one, "Ask the user for one-time codes (TOTP) of a new seed, which only this answer tells",
                      self._enable, {"secret": str, "uri": str}, OPERATOR, (_NAME,), body=(secret,)),
            Operation("DELETE", one, "Ask the user for no one-time codes any more", self._disable, {}, OPERATOR,
                      (_NAME,)),
        ]

    async def _enable(self, call: Call) -> Any:
        return await self._codes.enable(call.path["name"], call.body.get("secret"), call.actor)

    async def _disable(self, call: Call) -> Any:
        return await self._codes.disable(call.path["name"], call.actor)

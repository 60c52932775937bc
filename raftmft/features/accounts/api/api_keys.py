"""Admin API operations for the API keys with which programs log in to the HTTPS port as a user."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from raftmft.core.identity.api_keys import MAX_NAME_CHARS
from raftmft.core.identity.credentials.commands import ApiKeyAdd, ApiKeyRevoke
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.https.api_keys import create_api_key, described

API_KEY = {"id": int, "name": str, "created": str, "expires": (str, None), "last_used": (str, None)}
_USER = Field("name", "text", "the user's name")
KEY_ID = Field("id", "whole", "the API key's id", required=True)


class ApiKeysApi:
    """The operations behind `raftmft user api-key`. A manager can use them for the users in its groups."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        keys = f"{V1}/users/{{name}}/api-keys"
        body = (
            Field("name", "text", "a name for the key, such as its purpose", required=True, most=MAX_NAME_CHARS),
            Field("expires", "time", "when the key expires; default: never"),
        )
        return [
            ApiOperation(
                "GET",
                keys,
                "List a user's API keys, without their secrets",
                self._list,
                {"api_keys": [{**API_KEY, "by": str}]},
                where=(_USER,),
                managers=True,
            ),
            ApiOperation(
                "POST",
                keys,
                "Create an API key for a user; the key is shown only in this response",
                self._create,
                {**API_KEY, "key": str},
                OPERATOR,
                (_USER,),
                body=body,
                managers=True,
            ),
            ApiOperation(
                "DELETE",
                f"{keys}/{{id}}",
                "Revoke an API key, and end its sessions",
                self._revoke,
                {"sessions": [int]},
                OPERATOR,
                (_USER, KEY_ID),
                managers=True,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        keys = self._state.machine.api_keys.of_user(await self._user(call))
        return {"api_keys": [{**asdict(described(key)), "by": key.created_by} for key in keys]}

    async def _create(self, call: Call) -> Any:
        user = await self._user(call)
        new = await create_api_key(
            self._epoch,
            call.body["name"],
            call.body.get("expires"),
            lambda name, secret_hash, end: ApiKeyAdd(user, name, secret_hash, end, call.actor),
        )
        return {**asdict(new.about), "key": new.key}

    async def _revoke(self, call: Call) -> Any:
        return await self._epoch.value(ApiKeyRevoke(await self._user(call), call.path["id"], call.actor))

    async def _user(self, call: Call) -> str:
        """Returns the stored name of the requested user, after a barrier. Raises Rejected if the caller sees none."""
        await self._epoch.barrier()
        machine = self._state.machine
        given = str(call.path["name"])
        name = given if machine.users.get(given) is not None else composed(given)
        if machine.users.get(name) is None or not machine.managers.has(machine.managers.part_of(call.actor), name):
            raise Rejected(Code.NO_USER, f"there is no user '{given[:64]}'; see raftmft user list")
        return name

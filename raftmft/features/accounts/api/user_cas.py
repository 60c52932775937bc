"""Admin API operations for the certificate authorities (CAs) whose OpenSSH certificates authenticate users."""

from __future__ import annotations

from typing import Any

from raftmft.core import commands as c
from raftmft.core.audit.formats import iso
from raftmft.core.names import text_of
from raftmft.features.accounts.api.users import key_line
from raftmft.features.accounts.model import UserCa
from raftmft.node.api.fields import Field, fields_of
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest
from raftmft.node.runtime.state import ReplicatedState

USER_CA = {"name": str, "fingerprint": str, "key": str, "since": str, "by": str, "revoked": [str]}
_MAX_SERIAL = (1 << 64) - 1


class UserCasApi:
    """The operations behind `raftmft user-ca`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        all_ = f"{V1}/user-cas"
        one = f"{V1}/user-cas/{{name}}"
        name = Field("name", "text", "the certificate authority's name", required=True)
        what = (
            Field("serial", "whole", "select the certificate with this serial number", low=1, high=_MAX_SERIAL),
            Field("key_id", "text", "instead of serial: select the certificates with this key id"),
            Field("key", "text", "instead of serial: select the certificates of the key with this fingerprint"),
            Field("lift", "flag", "lift the revocation, so that the certificates are accepted again"),
        )
        return [
            ApiOperation(
                "GET", all_, "List the certificate authorities for user logins", self._list, {"user_cas": [USER_CA]}
            ),
            ApiOperation(
                "POST",
                all_,
                "Add a certificate authority whose OpenSSH certificates authenticate users",
                self._add,
                {"fingerprint": str},
                OPERATOR,
                body=(name, *fields_of(UserCa, without=("revoked",))),
            ),
            ApiOperation(
                "DELETE",
                one,
                "Remove a certificate authority, and stop accepting its certificates",
                self._remove,
                {"fingerprint": str},
                OPERATOR,
                (name,),
            ),
            ApiOperation(
                "POST",
                f"{one}/revoked",
                "Revoke certificates of an authority, or lift a revocation",
                self._revoke,
                {},
                OPERATOR,
                (name,),
                body=what,
            ),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {
            "user_cas": [
                {
                    "name": row.name,
                    "fingerprint": row.fingerprint,
                    "key": row.line,
                    "since": iso(row.added_ms),
                    "by": row.added_by,
                    "revoked": list(row.revoked),
                }
                for row in self._state.machine.user_cas.list()
            ]
        }

    async def _add(self, call: Call) -> Any:
        return await self._epoch.value(c.UserCaAdd(call.body["name"], key_line(call.body["key"]), call.actor))

    async def _remove(self, call: Call) -> Any:
        return await self._epoch.value(c.UserCaRemove(call.path["name"], call.actor))

    async def _revoke(self, call: Call) -> Any:
        body = dict(call.body)
        lift = body.pop("lift", False)
        if len(body) != 1:
            raise BadRequest("give one of serial, key_id, key")
        ((kind, value),) = body.items()
        what = f"id {text_of(value.encode())}" if kind == "key_id" else f"{kind} {value}"
        return await self._epoch.value(c.UserCaRevoke(call.path["name"], what, lift, call.actor))

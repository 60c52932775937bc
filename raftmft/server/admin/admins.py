"""Admin API operations for administrator accounts, their invitations and the OpenID Connect provider."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.identity.admins import commands as c
from raftmft.core.identity.admins.accounts import MAX_INVITATION_MS, AdminRow
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.features.accounts.model import CLIENT_SECRET, Provider, role_pairs
from raftmft.node.api.fields import Field, fields_of, read_resource
from raftmft.node.api.operations import ADMIN, ROLES, V1, ApiOperation, Call
from raftmft.node.api.pasted import refuse_file_reference
from raftmft.node.api.tokens import make_secret, render
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, value_of
from raftmft.node.runtime.state import ReplicatedState

ACCOUNT = {"name": str, "role": str, "enabled": bool, "signs_in_by": str, "last_sign_in": (str, None)}
PROVIDER = {
    "provider": ({"issuer": str, "client_id": str, "scope": str, "claim": str, "grants": [str]}, None),
    "redirect_uri": str,
}
CALLBACK = "/panel/oidc/callback"
DEFAULT_TTL_S = 86_400


class AdminsApi:
    """The operations behind `raftmft admin`. `url` is the address at which browsers reach this node."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Vault, url: str) -> None:
        self._state = state
        self._epoch = epoch
        self._vault = vault
        self._url = url

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        all_ = f"{V1}/admins"
        one = f"{V1}/admins/{{name}}"
        oidc = f"{V1}/oidc"
        name = Field("name", "text", "the administrator's name", required=True)
        return [
            ApiOperation("GET", all_, "List the administrator accounts", self._list, {"admins": [ACCOUNT]}, ADMIN),
            ApiOperation(
                "POST",
                all_,
                "Add an administrator, who needs an invitation to sign in",
                self._add,
                {},
                body=(name, Field("role", "text", "the administrator's role", required=True, choices=ROLES)),
            ),
            ApiOperation(
                "PATCH",
                one,
                "Change an administrator's role, or enable or disable the account",
                self._set,
                {},
                where=(name,),
                body=(
                    Field("role", "text", "the administrator's new role", choices=ROLES),
                    Field("enabled", "flag", "whether the administrator may sign in"),
                ),
            ),
            ApiOperation("DELETE", one, "Remove an administrator", self._remove, {}, where=(name,)),
            ApiOperation(
                "POST",
                f"{one}/invitation",
                "Create an invitation link for the first sign-in, which is shown only in this response",
                self._invite,
                {"link": str, "expires": str},
                where=(name,),
                body=(
                    Field(
                        "ttl_s",
                        "whole",
                        "how long the link is valid, in seconds; default: one day",
                        low=1,
                        high=MAX_INVITATION_MS // 1000,
                    ),
                    Field("reset", "flag", "remove the account's existing password and second factor"),
                ),
            ),
            ApiOperation(
                "GET", oidc, "Show the OpenID Connect provider and the redirect URI", self._provider, PROVIDER, ADMIN
            ),
            ApiOperation(
                "PUT",
                oidc,
                "Set the OpenID Connect provider through which administrators sign in",
                self._set_provider,
                PROVIDER,
                body=(
                    *fields_of(Provider),
                    Field("client_secret", "text", "the client secret; omit it for a public client", most=1024),
                ),
            ),
            ApiOperation("DELETE", oidc, "Remove the OpenID Connect provider", self._remove_provider, {}),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier(timed=True)
        machine = self._state.machine
        return {
            "admins": [
                {
                    "name": row.name,
                    "role": row.role,
                    "enabled": bool(row.enabled),
                    "signs_in_by": _way(row, machine.access_ms),
                    "last_sign_in": iso_or_none(row.seen_ms),
                }
                for row in machine.admins.list()
            ]
        }

    async def _add(self, call: Call) -> Any:
        return await self._epoch.value(c.AdminAdd(composed(call.body["name"]), call.body["role"], call.actor))

    async def _set(self, call: Call) -> Any:
        if not call.body:
            raise BadRequest("nothing to set; give at least one of role, enabled")
        return await self._epoch.value(c.AdminSet(composed(call.path["name"]), **call.body, actor=call.actor))

    async def _remove(self, call: Call) -> Any:
        return await self._epoch.value(c.AdminRemove(composed(call.path["name"]), call.actor))

    async def _invite(self, call: Call) -> Any:
        secret, invitation = make_secret(self._state.machine.settings.cluster_id)
        outcome = await self._epoch.execute(
            c.AdminInvite(
                composed(call.path["name"]),
                invitation,
                1000 * call.body.get("ttl_s", DEFAULT_TTL_S),
                call.body.get("reset", False),
                call.actor,
            )
        )
        # Browsers do not send the part after "#", so the token appears in no proxy log, and a mail scanner that opens
        # the link does not use it up.
        return {
            "expires": iso(value_of(outcome)["until_ms"]),
            "link": f"{self._url}/#/invitation?token={render(outcome.index, secret)}",
        }

    async def _provider(self, _: Call) -> Any:
        await self._epoch.barrier()
        found = self._state.machine.admins.provider()
        return {
            "redirect_uri": self._url + CALLBACK,
            "provider": found
            and {
                "issuer": found.issuer,
                "client_id": found.client_id,
                "scope": found.scope,
                "claim": found.claim,
                "grants": [f"{value}={role}" for value, role in found.grants.items()],
            },
        }

    async def _set_provider(self, call: Call) -> Any:
        refuse_file_reference(call, "client_secret", "raftmft admin oidc set --secret-file")
        fields = Provider.defaults() | read_resource(Provider, call.body)
        sealed = await self._vault.seal(CLIENT_SECRET, call.body.get("client_secret", "").encode())
        await self._epoch.value(
            c.ProviderSet(
                fields["issuer"],
                fields["client_id"],
                sealed,
                fields["scope"],
                fields["claim"],
                role_pairs(fields["grants"]),
                call.actor,
            )
        )
        return await self._provider(call)

    async def _remove_provider(self, call: Call) -> Any:
        return await self._epoch.value(c.ProviderSet(actor=call.actor))


def _way(row: AdminRow, now_ms: int) -> str:
    return (
        "oidc"
        if row.subject
        else "password"
        if row.password_hash
        else "invitation"
        if row.invited_until_ms > now_ms
        else "nothing"
    )

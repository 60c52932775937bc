"""The admin API's administrators: accounts for the control panel, invitations, the identity provider."""

from __future__ import annotations

import ipaddress
from typing import Any
from urllib.parse import urlsplit

from raftmft.core import admin_commands as c
from raftmft.core.addresses import is_web_address
from raftmft.core.admins import MAX_INVITATION_MS, AdminRow
from raftmft.core.prepared import composed
from raftmft.node.admin.api import ADMIN, ROLES, V1, Call, Operation
from raftmft.node.admin.audit import iso
from raftmft.node.admin.fields import Field
from raftmft.node.admin.tokens import make_secret, render
from raftmft.node.epoch import Epoch
from raftmft.node.errors import BadRequest, value_of
from raftmft.node.keys.vault import Vault
from raftmft.node.state import ReplicatedState

ACCOUNT = {"name": str, "role": str, "enabled": bool, "signs_in_by": str, "last_sign_in": (str, None)}
PROVIDER = {"provider": ({"issuer": str, "client_id": str, "scope": str, "claim": str, "grants": [str]}, None),
            "redirect_uri": str}
CALLBACK = "/panel/oidc/callback"
CLIENT_SECRET = "oidc client secret"
"""The name under which it is sealed."""
DEFAULT_TTL_S = 86_400


class AdminsApi:
    """What `raftmft admin` does. `url`: where browsers find this node."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Vault, url: str) -> None:
        self._state, self._epoch, self._vault, self._url = state, epoch, vault, url

    def operations(self) -> list[Operation]:
        """The routes."""
        all_, one, oidc = f"{V1}/admins", f"{V1}/admins/{{name}}", f"{V1}/oidc"
        name = Field("name", "text", "the administrator's name", required=True)
        return [
            Operation("GET", all_, "List the administrators", self._list, {"admins": [ACCOUNT]}, ADMIN),
            Operation("POST", all_, "Add an administrator, who then needs an invitation", self._add, {}, body=(
                name, Field("role", "text", "what the person may do", required=True, choices=ROLES))),
            Operation("PATCH", one, "Change what is given", self._set, {}, where=(name,), body=(
                Field("role", "text", "what the person may do", choices=ROLES),
                Field("enabled", "flag", "whether the person may sign in"))),
            Operation("DELETE", one, "Remove an administrator", self._remove, {}, where=(name,)),
            Operation("POST", f"{one}/invitation", "Make the link for a first sign-in; it is shown this once",
                      self._invite, {"link": str, "expires": str}, where=(name,), body=(
                          Field("ttl_s", "whole", "for how many seconds it is good; default: a day", low=1,
                                high=MAX_INVITATION_MS // 1000),
                          Field("reset", "flag", "to take password and one-time codes from an account"))),
            Operation("GET", oidc, "Show the identity provider", self._provider, PROVIDER, ADMIN),
            Operation("PUT", oidc, "Let administrators sign in by OpenID Connect", self._set_provider, PROVIDER, body=(
                Field("issuer", "text", "the provider's URL", required=True, most=512),
                Field("client_id", "text", "as the provider knows this cluster", required=True, most=512),
                Field("client_secret", "text", "without: a public client", most=1024),
                Field("scope", "text", "what is asked for; default: openid profile email", most=512),
                Field("claim", "text", "which claim of the ID token gives roles; default: groups", most=256),
                Field("grants", "texts", "each VALUE=ROLE", required=True, most=256))),
            Operation("DELETE", oidc, "Let nobody sign in by OpenID Connect", self._remove_provider, {}),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier(timed=True)
        machine = self._state.machine
        return {"admins": [
            {"name": row.name, "role": row.role, "enabled": bool(row.enabled), "signs_in_by": _way(row, machine.now_ms),
             "last_sign_in": iso(row.seen_ms) if row.seen_ms else None} for row in machine.admins.list()]}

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
        outcome = await self._epoch.execute(c.AdminInvite(
            composed(call.path["name"]), invitation, 1000 * call.body.get("ttl_s", DEFAULT_TTL_S),
            call.body.get("reset", False), call.actor))
        # Behind the "#" it is in no log of any proxy, and a mail scanner that opens the link does not use it up.
        return {"expires": iso(value_of(outcome)["until_ms"]),
                "link": f"{self._url}/#/invitation?token={render(outcome.index, secret)}"}

    async def _provider(self, _: Call) -> Any:
        await self._epoch.barrier()
        found = self._state.machine.admins.provider()
        return {"redirect_uri": self._url + CALLBACK, "provider": found and {
            "issuer": found.issuer, "client_id": found.client_id, "scope": found.scope, "claim": found.claim,
            "grants": [f"{value}={role}" for value, role in found.grants.items()]}}

    async def _set_provider(self, call: Call) -> Any:
        body = call.body
        issuer = body["issuer"].strip().removesuffix("/.well-known/openid-configuration")
        if not is_web_address(issuer) or not is_private_way(issuer):
            raise BadRequest("the issuer must be a URL like https://login.example/realms/staff")
        grants = tuple((value.strip(), role.strip()) for value, _, role in (g.rpartition("=") for g in body["grants"]))
        if not grants or not all(value and role in ROLES for value, role in grants):
            raise BadRequest(f"give grants like sftp-admins=admin; a role is one of {', '.join(ROLES)}")
        scope = " ".join(dict.fromkeys(["openid", *body.get("scope", "profile email").replace(",", " ").split()]))
        sealed = await self._vault.seal(CLIENT_SECRET, body.get("client_secret", "").encode())
        await self._epoch.value(c.ProviderSet(
            issuer, body["client_id"], sealed, scope, body.get("claim") or "groups", grants, call.actor))
        return await self._provider(call)

    async def _remove_provider(self, call: Call) -> Any:
        return await self._epoch.value(c.ProviderSet(actor=call.actor))


def is_private_way(url: str) -> bool:
    """Whether what is sent there is encrypted, or stays on this host."""
    parts = urlsplit(url)
    try:
        return parts.scheme == "https" or (parts.scheme == "http" and (
            parts.hostname == "localhost" or ipaddress.ip_address(parts.hostname or "").is_loopback))
    except ValueError:
        return False


def _way(row: AdminRow, now_ms: int) -> str:
    return ("oidc" if row.subject else "password" if row.password_hash else
            "invitation" if row.invited_until_ms > now_ms else "nothing")

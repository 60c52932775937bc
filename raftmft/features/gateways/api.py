"""Admin API operations for gateways. Changes need the role admin, because members believe the client addresses that a
gateway reports.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

import trio

from raftmft.core.gateways.commands import GatewayAdd, GatewayConfigure, GatewayRemove, GatewayReset, GatewaySet
from raftmft.core.gateways.registry import check_name
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.features.gateways import credentials
from raftmft.features.gateways.health import PAUSED, SHAPE, GatewayHealth
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.api.previews import Previews, name_field
from raftmft.node.config.impact import Amount, Impact
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.addresses import hosts_of, with_port
from raftmft.text.display import counted

DEFAULT_PORT = 7030
CATCH_UP_S = 1.0
"""How long the list waits for the latest state. It must also work without a quorum."""
_ADDRESS = Field(
    "address", "text", f"the HOST[:PORT] that members dial; the default port is {DEFAULT_PORT}", required=True
)
_SETTINGS = (
    Field("require_session_reuse", "flag", "whether each FTPS data connection must resume its login's TLS session"),
    Field("pool", "text", "a name that the gateways behind one load balancer share; empty for none"),
)
_WITH_TOKEN = {**SHAPE, "token": str}


class GatewaysApi(Previews):
    """The operations behind `raftmft gateway`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Sealer, health: GatewayHealth) -> None:
        super().__init__(state, epoch)
        self._vault = vault
        self._health = health

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        every = f"{V1}/gateways"
        one = f"{V1}/gateways/{{name}}"
        return [
            ApiOperation(
                "GET", every, "List the gateways, as this member sees them", self._list, {"gateways": [SHAPE]}
            ),
            ApiOperation(
                "POST",
                every,
                "Add a gateway; its token is shown only once",
                self._add,
                _WITH_TOKEN,
                body=(Field("name", "text", "the new gateway's name", required=True), _ADDRESS, *_SETTINGS),
            ),
            ApiOperation(
                "PATCH",
                one,
                "Change the address or the settings of a gateway",
                self._set,
                SHAPE,
                body=(replace(_ADDRESS, required=False), *_SETTINGS),
            ),
            ApiOperation("DELETE", one, "Revoke and remove a gateway", self._remove, {}),
            ApiOperation(
                "POST",
                f"{one}/token",
                "Revoke a gateway's host, and create a token that enrolls it again or replaces it",
                self._token,
                _WITH_TOKEN,
            ),
            self._route("gateway remove", ADMIN, self._revocation, name_field("gateway")),
            self._route("gateway token", ADMIN, self._revocation, name_field("gateway")),
        ]

    async def _list(self, _: Call) -> Any:
        with trio.move_on_after(CATCH_UP_S), suppress(RaftmftError):
            await self._epoch.barrier()
        return {"gateways": [one.document() for one in self._health.all(now_ms())]}

    async def _add(self, call: Call) -> Any:
        name = call.body["name"]
        host, port = _address(call)
        new = await self._credentials(name)
        settings = self._settings(name, call)
        await self._epoch.value(
            GatewayAdd(name, host, port, new.member_certificate, new.sealed_member_key, new.token_hash, call.actor)
        )
        if settings is not None:  # No host can enroll before that, because the token has not been shown yet.
            await self._epoch.value(settings)
        return self._shown(name) | {"token": new.token}

    async def _token(self, call: Call) -> Any:
        new = await self._credentials(name := call.path["name"])
        await self._epoch.value(
            GatewayReset(name, new.member_certificate, new.sealed_member_key, new.token_hash, call.actor)
        )
        return self._shown(name) | {"token": new.token}

    async def _set(self, call: Call) -> Any:
        if all(value is None for value in call.body.values()):
            raise BadRequest("there is nothing to change; give address, require_session_reuse or pool")
        await self._epoch.barrier()
        settings = self._settings(name := call.path["name"], call)
        if call.body.get("address") is not None:
            await self._epoch.value(GatewaySet(name, *_address(call), call.actor))
        if settings is not None:
            await self._epoch.value(settings)
        return self._shown(name)

    def _settings(self, name: str, call: Call) -> GatewayConfigure | None:
        """Returns the command for the request's settings, if any. It is checked here, before anything has changed."""
        requires_reuse = call.body.get("require_session_reuse")
        pool = call.body.get("pool")
        if pool:
            try:
                check_name(pool, "pool")
            except Refuse as refusal:
                raise BadRequest(str(refusal)) from None
        has_settings = requires_reuse is not None or pool is not None
        return GatewayConfigure(name, requires_reuse, pool, call.actor) if has_settings else None

    async def _remove(self, call: Call) -> Any:
        return await self._epoch.value(GatewayRemove(call.path["name"], call.actor))

    async def _revocation(self, call: Call) -> Impact:
        gateway = self._machine.gateways.require(call.query["name"])
        impact = Impact()
        now = now_ms()
        if not gateway.certificate:
            impact.lines.append(f"The gateway {gateway.name} is not enrolled. Its current token will no longer work.")
            return impact
        impact.warnings.append(
            f"Revokes the host at {gateway.address}. It serves no clients until it is enrolled with a new token."
        )
        condition = self._health.of(gateway, now)
        if connections := condition.report.connections:
            impact.count("connections", Amount(connections))
            impact.lines.append(f"Cuts {counted(connections, 'client connection')}. Transfers in progress fail.")
        elif not condition.is_connected and condition.state != PAUSED:
            impact.lines.append("Cuts any client connections. This member has no link to the gateway to count them.")
        if [one.gateway for one in self._health.all(now) if one.is_connected] == [gateway]:
            impact.warnings.append("No other gateway is connected.")
        return impact

    async def _credentials(self, name: str) -> credentials.Credentials:
        await self._epoch.barrier()
        return await credentials.create(name, self._vault)

    def _shown(self, name: str) -> dict[str, Any]:
        if (gateway := self._machine.gateways.get(name)) is None:
            raise Rejected(Code.NOT_FOUND, f"the gateway {name} was removed in the meantime")
        return self._health.of(gateway, now_ms()).document()


def _address(call: Call) -> tuple[str, int]:
    try:
        (address,) = hosts_of(call.body["address"])
    except ValueError:
        raise BadRequest(
            "the address must be one at which members can reach the gateway, as HOST, HOST:PORT or "
            f"[IPV6]:PORT, such as 192.0.2.10:{DEFAULT_PORT}"
        ) from None
    return with_port(address, DEFAULT_PORT)

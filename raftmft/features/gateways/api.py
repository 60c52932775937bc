"""Admin API operations for gateways. Changes need the role admin, because members believe the client addresses that a
gateway reports.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.gateways.commands import GatewayAdd, GatewayRemove, GatewayReset, GatewaySet
from raftmft.core.levels import CONFINED_LINKS, not_yet
from raftmft.core.outcome import Code
from raftmft.features.gateways import credentials
from raftmft.features.gateways.health import SHAPE, GatewayHealth
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, Call, Operation
from raftmft.node.api.previews import Previews
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.addresses import hosts_of, with_port

DEFAULT_PORT = 7030
_ADDRESS = Field("address", "text", f"the HOST[:PORT] that members dial; the default port is {DEFAULT_PORT}",
                 required=True)
_WITH_TOKEN = {**SHAPE, "token": str}


class GatewaysApi(Previews):
    """The operations behind `raftmft gateway`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Sealer, health: GatewayHealth) -> None:
        super().__init__(state, epoch)
        self._vault, self._health = vault, health

    def operations(self) -> list[Operation]:
        """Returns the operations."""
        every, one = f"{V1}/gateways", f"{V1}/gateways/{{name}}"
        return [
            Operation("GET", every, "List the gateways, as this member sees them", self._list, {"gateways": [SHAPE]}),
            Operation("POST", every, "Add a gateway; its token is shown only once", self._add, _WITH_TOKEN,
                      body=(Field("name", "text", "the new gateway's name", required=True), _ADDRESS)),
            Operation("PATCH", one, "Change the address of a gateway", self._set, SHAPE, body=(_ADDRESS,)),
            Operation("DELETE", one, "Revoke and remove a gateway", self._remove, {}),
            Operation("POST", f"{one}/token", "Revoke a gateway's host, and create a token that enrolls it again or "
                      "replaces it", self._token, _WITH_TOKEN),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {"gateways": self._health.describe_all(now_ms())}

    async def _add(self, call: Call) -> Any:
        name, (host, port) = call.body["name"], _address(call)
        new = await self._credentials(name)
        await self._epoch.value(GatewayAdd(name, host, port, new.member_certificate, new.sealed_member_key,
                                           new.token_hash, call.actor))
        return self._shown(name) | {"token": new.token}

    async def _token(self, call: Call) -> Any:
        new = await self._credentials(name := call.path["name"])
        await self._epoch.value(GatewayReset(name, new.member_certificate, new.sealed_member_key, new.token_hash,
                                             call.actor))
        return self._shown(name) | {"token": new.token}

    async def _set(self, call: Call) -> Any:
        await self._epoch.value(GatewaySet(call.path["name"], *_address(call), call.actor))
        return self._shown(call.path["name"])

    async def _remove(self, call: Call) -> Any:
        return await self._epoch.value(GatewayRemove(call.path["name"], call.actor))

    async def _credentials(self, name: str) -> credentials.Credentials:
        await self._epoch.barrier()
        if (level := self._machine.settings.level) < CONFINED_LINKS:
            raise Rejected(Code.CONFLICT, not_yet(CONFINED_LINKS, level))
        return await credentials.create(name, self._vault)

    def _shown(self, name: str) -> dict[str, Any]:
        if (gateway := self._machine.gateways.get(name)) is None:
            raise Rejected(Code.NOT_FOUND, f"the gateway {name} was removed in the meantime")
        return self._health.describe(gateway, now_ms())


def _address(call: Call) -> tuple[str, int]:
    try:
        (address,) = hosts_of(call.body["address"])
    except ValueError:
        raise BadRequest("the address must be one at which members can reach the gateway, as HOST, HOST:PORT or "
                         f"[IPV6]:PORT, such as 192.0.2.10:{DEFAULT_PORT}") from None
    return with_port(address, DEFAULT_PORT)

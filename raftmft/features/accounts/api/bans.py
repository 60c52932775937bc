"""Admin API operations for bans of client addresses, and for the counters of brute-force protection."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.commands import BanAdd, BanRemove
from raftmft.core.identity.credentials.bans import BanRow, danger_of, parse_network
from raftmft.features.accounts.model import Ban
from raftmft.node.api.fields import Field, fields_of, limit_field, validating
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.paging import PagedList
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.addresses import network_text

BAN = {"network": str, "until": (str, None), "reason": str, "by": str, "since": str}
MAX_TTL_S = 10 * 366 * 24 * 3600
_LIST = PagedList(
    "bans",
    "(SELECT * FROM bans WHERE until_ms = 0 OR until_ms > :now_ms)",
    key="network",
    orders={"since": "since_ms"},
    searched={"reason": "reason"},
)


class BansApi:
    """The operations behind `raftmft ban`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        network = Field("network", "text", "an address, or a network like 192.0.2.0/24", required=True, most=64)
        return [
            ApiOperation(
                "GET",
                f"{V1}/bans",
                "List the banned addresses and networks",
                self._list,
                {"bans": [BAN]},
                query=_LIST.fields,
            ),
            ApiOperation(
                "POST",
                f"{V1}/bans",
                "Ban an address or network, and end its sessions",
                self._add,
                {"network": str, "sessions": [int]},
                OPERATOR,
                body=(
                    network,
                    Field(
                        "ttl_s", "whole", "the duration in seconds; omit it for a permanent ban", low=1, high=MAX_TTL_S
                    ),
                    *fields_of(Ban),
                ),
            ),
            ApiOperation(
                "DELETE", f"{V1}/bans", "Lift a ban", self._remove, {"network": str}, OPERATOR, query=(network,)
            ),
            ApiOperation(
                "GET",
                f"{V1}/attempts",
                "List the failed logins that brute-force protection currently counts",
                self._attempts,
                {
                    "attempts": [{"network": (str, None), "user": str, "count": int, "until": str}],
                    "repeated": [{"network": str, "user": str, "count": int, "last_attempt": str}],
                },
                query=(limit_field("entries", 1000),),
            ),
        ]

    async def _attempts(self, call: Call) -> Any:
        await self._epoch.barrier(timed=True)
        rows = self._state.machine.brute_force.attempts(call.query.get("limit", 1000))
        repeats = self._state.machine.brute_force.repeats(call.query.get("limit", 1000))
        return {
            "attempts": [
                {"network": network or None, "user": user, "count": count, "until": iso(until_ms)}
                for network, user, count, until_ms in rows
            ],
            "repeated": [
                {"network": network, "user": user, "count": count, "last_attempt": iso(last_ms)}
                for network, user, count, last_ms in repeats
            ],
        }

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier(timed=True)
        machine = self._state.machine
        networks = await _LIST.names(machine.path, call.query, now_ms=machine.access_ms)
        return await listing("bans", networks, lambda network: (ban := machine.bans.get(network)) and _shown(ban))

    async def _add(self, call: Call) -> Any:
        body = call.body
        with validating():
            network = parse_network(network_text(body["network"]))
        danger = danger_of(network)
        if danger is not None and not body.get("force"):
            raise BadRequest(f"{danger}: this ban could lock you out; use --force to add it anyway")
        until_ms = 0
        if "ttl_s" in body:
            # The barrier updates the leader's time, which determines when the ban expires.
            await self._epoch.barrier(timed=True)
            until_ms = self._state.machine.access_ms + body["ttl_s"] * 1000
        return await self._epoch.value(BanAdd(str(network), until_ms, body.get("reason", ""), call.actor))

    async def _remove(self, call: Call) -> Any:
        with validating():
            network = parse_network(network_text(call.query["network"]))
        return await self._epoch.value(BanRemove(str(network), call.actor))


def _shown(ban: BanRow) -> dict[str, Any]:
    return {
        "network": ban.network,
        "until": iso_or_none(ban.until_ms),
        "reason": ban.reason,
        "by": ban.actor,
        "since": iso(ban.since_ms),
    }

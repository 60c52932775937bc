"""Admin API operations that show and rotate the cluster's certificate authority (CA)."""

from __future__ import annotations

from typing import Any

import trio

from raftmft.cluster.certificates import expires_at, fingerprint_of_pem
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.commands import AuthorityFinish
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.host.clock import now_ms
from raftmft.node.members.rollover import MAX_OVERLAP_MS, due_ms
from raftmft.node.runtime.errors import Rejected
from raftmft.server.attention.authority import authority_attention, awaited_names
from raftmft.server.components import Components

AUTHORITY = {"fingerprint": str, "state": str, "expires": str, "used_by_members": bool, "used_for_clients": bool}
STATUS = {
    "authorities": [AUTHORITY],
    "rotates": str,
    "overlap_ends": (str, None),
    "awaited_members": [str],
    "warning": str,
    "bundle": str,
}
DEFAULT_OVERLAP_S = 30 * 86_400
ADOPTION_WAIT_S = 6.0
REOPEN_S = 1.0
POLL_S = 0.05


class AuthorityApi:
    """The operations behind `raftmft ca`. Each returns the resulting status, which is available without a quorum."""

    def __init__(self, node: Components) -> None:
        self._node = node

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/ca",
                "Show the cluster's CA, its rotation, and the bundle for the admin port",
                self._status,
                STATUS,
            ),
            ApiOperation(
                "POST",
                f"{V1}/ca/rotation",
                "Replace the cluster's CA and its key",
                self._rotate,
                STATUS,
                ADMIN,
                body=(
                    Field(
                        "overlap_s",
                        "whole",
                        "seconds until clients see the new CA; default: 30 days",
                        high=MAX_OVERLAP_MS // 1000,
                    ),
                    Field("allow_offline", "flag", "rotate although members are unreachable"),
                ),
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/ca/rotation",
                "End the overlap, so that clients see the new CA immediately",
                self._finish,
                STATUS,
                ADMIN,
            ),
        ]

    async def _status(self, _: Call) -> Any:
        machine = self._node.state.machine
        authority = self._node.authority
        rows = authority.rows()
        bundle = authority.bundle()
        switch_ms = authority.switch_ms()
        return {
            "authorities": [
                {
                    "fingerprint": fingerprint_of_pem(row.certificate.encode()),
                    "state": "current"
                    if row == rows[0]
                    else "previous"
                    if row.is_trusted or row in bundle
                    else "retired",
                    "expires": iso(int(expires_at(row.certificate.encode()).timestamp() * 1000)),
                    "used_by_members": row.is_trusted,
                    "used_for_clients": row == bundle[-1],
                }
                for row in rows
            ],
            "rotates": iso(due_ms(authority)),
            "overlap_ends": iso_or_none(switch_ms),
            "awaited_members": awaited_names(machine),
            "warning": "".join(entry.text for entry in authority_attention(machine, authority, now_ms())),
            "bundle": "".join(row.certificate for row in bundle),
        }

    async def _rotate(self, call: Call) -> Any:
        node = self._node
        machine = self._node.state.machine
        await node.epoch.barrier()
        listed = set(machine.certificates.listed().values()) - {node.seed.me}
        offline = {
            row.id: row.name
            for row in machine.members.list()
            if row.id in listed and not await self._is_reachable(row.id)
        }
        if offline and not call.body.get("allow_offline"):
            raise Rejected(
                Code.CONFLICT,
                f"{', '.join(sorted(offline.values()))} cannot be reached, and would get the "
                "new key on returning; remove a stolen host first (raftmft member remove NAME --force), or "
                "use --allow-offline",
            )
        await node.rollover.rotate(call.body.get("overlap_s", DEFAULT_OVERLAP_S) * 1000, call.actor)
        with trio.move_on_after(ADOPTION_WAIT_S):
            while machine.authorities.awaited() - offline.keys():
                await trio.sleep(POLL_S)
        return await self._status(call)

    async def _is_reachable(self, member: str) -> bool:
        """Allows for a link that is being reopened, as after a renewal."""
        with trio.move_on_after(REOPEN_S):
            while not self._node.links.hears(member):
                await trio.sleep(POLL_S)
        return self._node.links.hears(member)

    async def _finish(self, call: Call) -> Any:
        await self._node.epoch.value(AuthorityFinish(call.actor))
        return await self._status(call)

"""The health checks, and the admin API operations that report the status, the version and the members."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import trio
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from raftmft import __version__
from raftmft.core import levels
from raftmft.errors import RaftmftError
from raftmft.features.backup.health import TARGET_HEALTH
from raftmft.features.backup.key_export import KEY_EXPORT
from raftmft.features.backup.restore.service import LAST_RESTORE, RESTORE
from raftmft.node.api.attention import ENTRY
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.members.paused import SHAPE as PAUSED
from raftmft.server.admin.status import status_of
from raftmft.server.admin.waiting import waiting_status
from raftmft.server.components import Components
from raftmft.server.features import FEATURES

CATCH_UP_S = 1.0
"""How long the member list waits for the latest state. The list must also work without a quorum."""
MEMBER = {
    "name": str,
    "id": str,
    "mode": str,
    "weight": int,
    "zone": str,
    "host": str,
    "sftp_port": int,
    "peer_port": int,
    "gossip_port": int,
    "version": str,
    "feature_level": int,
    "state": str,
    "https": (str, None),
}
STATUS = {
    "cluster": str,
    "verdict": str,
    "reasons": [str],
    "leader": (str, None),
    "term": int,
    "commit_index": int,
    "availability": str,
    "configuration_warnings": [str],
    "copies": {"kept": int, "configured": int},
    "broken_rules": [{"name": str, "problems": [str], "affects_inspection": bool}],
    "can_lose": {"members": int, "disks": int},
    "under_replicated": int,
    "feature_level": int,
    "upgrade": ({"waiting_for": [str]}, None),
    "voting": {"voters": [str], "non_voters": [str], "quorum": int, "limit": int},
    "under_replicated_note": str,
    "can_lose_note": str,
    "member_problems": [str],
    "attention": [ENTRY],
    "live_bytes": int,
    "reclaimable_bytes": int,
    "room_bytes": int,
    "partial_bytes": int,
    "outdated_workers": int,
    "to_copy": {"chunks": int, "bytes": int, "seconds": (int, None)},
    "backups": [TARGET_HEALTH],
    "key_export": KEY_EXPORT,
    "paused": (PAUSED, None),
    "restore": (RESTORE, None),
    "last_restore": (LAST_RESTORE, None),
    **{key: shape for feature in FEATURES for key, shape in feature.status_keys.items()},
    "zones": [{"name": str, "members": [str], "can_lose": bool, "reason": str}],
    "members": [
        {
            "name": str,
            "zone": str,
            "mode": str,
            "role": str,
            "state": str,
            "applied_index": int,
            "sessions": int,
            "load": float,
            "disk_free_bytes": int,
            "version": str,
            "feature_level": int,
            "disk": str,
            "disk_size_bytes": int,
            "room_bytes": int,
            "live_bytes": int,
            "reclaimable_bytes": int,
            "missing_chunks": int,
            "serves": bool,
            "why": str,
            "is_reporting": bool,
            "is_wrapped": (bool, None),
            "copy_lag": ({"bytes": int, "seconds": int, "is_growing": bool}, None),
            "health": str,
            "health_reason": str,
            "has_share": bool,
            "log_sync_s": (float, None),
            "content_sync_s": (float, None),
            "lag_s": (float, None),
            "round_trip_s": (float, None),
            "majority_round_trip_s": (float, None),
            "is_distant": bool,
            "distance_reason": str,
            "score": (float, None),
            "score_cause": str,
        }
    ],
}


class NodeApi:
    """Reports on this node and its cluster."""

    def __init__(self, node: Components) -> None:
        self._node = node

    def open_routes(self) -> list[Route]:
        """Returns the routes that need no authentication."""
        return [Route("/healthz", self._healthz), Route("/readyz", self._readyz), Route("/servingz", self._servingz)]

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/status",
                "Show the cluster's health and how many failures it can tolerate",
                self._get_status,
                STATUS,
            ),
            ApiOperation(
                "GET",
                f"{V1}/version",
                "Show this node's version and the highest feature level that it supports",
                self._get_version,
                {"version": str, "feature_level": int},
            ),
            ApiOperation(
                "GET", f"{V1}/members", "List the members of the cluster", self._get_members, {"members": [MEMBER]}
            ),
        ]

    async def _healthz(self, _: Request) -> Response:
        return PlainTextResponse("ok\n")

    async def _readyz(self, _: Request) -> Response:
        reason = self._node.not_ready()
        return PlainTextResponse(f"{reason or 'ready'}\n", 503 if reason else 200)

    async def _servingz(self, _: Request) -> Response:
        reason = self._node.not_wanted()
        return PlainTextResponse(f"{reason or 'serving'}\n", 503 if reason else 200)

    async def _get_status(self, _: Call) -> Any:
        node = self._node
        return status_of(node) if node.level_gate.is_open else waiting_status(node, STATUS)

    async def _get_version(self, _: Call) -> Any:
        return {"version": __version__, "feature_level": levels.CURRENT.newest}

    async def _get_members(self, _: Call) -> Any:
        with trio.move_on_after(CATCH_UP_S), suppress(RaftmftError):
            await self._node.epoch.barrier()
        states = self._node.view.states()
        urls = self._node.ports.urls()
        return {
            "members": [
                {
                    "name": m.name,
                    "id": m.id,
                    "mode": m.mode,
                    "weight": m.weight,
                    "zone": m.zone,
                    "host": m.host,
                    "sftp_port": m.sftp_port,
                    "peer_port": m.peer_port,
                    "gossip_port": m.gossip_port,
                    "version": m.version,
                    "feature_level": m.supports,
                    "state": states.get(m.id, "dead"),
                    "https": urls.get(m.id),
                }
                for m in sorted(self._node.view.members(), key=lambda m: m.name)
            ]
        }

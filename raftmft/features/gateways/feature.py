"""Declares the gateways."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.features.base import Feature, Labeled, Node
from raftmft.features.gateways import health, protection
from raftmft.features.gateways.api import GatewaysApi
from raftmft.features.gateways.links import GatewayLinks
from raftmft.features.gateways.revocations import revocations
from raftmft.node.api.attention import AttentionEntry, command_for
from raftmft.node.api.expiries import Expiry, ExpirySearch
from raftmft.node.api.finding import Finding
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.impact import Impact
from raftmft.node.config.sections import Omission
from raftmft.node.host import clock
from raftmft.node.runtime.tasks import Task


class GatewaysFeature(Feature):
    """Each member keeps its own links to the gateways, and reports what it sees."""

    omissions = (
        Omission(
            "gateways",
            "gateways",
            "SELECT name FROM gateways",
            "add them with raftmft gateway add, and enroll their hosts again",
        ),
    )
    panel = "gateways"
    status_keys = {"gateways": [health.SHAPE]}
    gauges = health.GAUGES
    labeled = Labeled("gateway", health.GATEWAY_GAUGES, health.GATEWAY_COUNTERS)
    revocations = staticmethod(revocations)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.links = GatewayLinks(node)
        self._health = health.GatewayHealth(self._machine, node.view, lambda: self.links.states())

    def tasks(self) -> list[Task]:
        return self.links.tasks()

    async def find_expiries(self, search: ExpirySearch) -> None:
        """The certificates of gateways never expire, but an unused token does."""
        await search.read(
            lambda view: [
                Expiry(
                    "token",
                    "gateway",
                    name,
                    "enrollment token",
                    end_ms,
                    "Enroll the gateway, or create a new token.",
                    command_for("gateway token", name),
                    is_quiet=True,
                )
                for name, end_ms in view.rows("SELECT name, token_expires_ms FROM gateways")
            ]
        )

    def operations(self) -> list[ApiOperation]:
        node = self._node
        return GatewaysApi(node.state, node.epoch, node.vault, self._health).operations()

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        return self._health.attention(now_ms)

    def extend_status(self, status: dict[str, Any], now_ms: int) -> None:
        status["gateways"] = [one.document() for one in self._health.all(now_ms)]

    def findings(self, now_ms: int) -> list[Finding]:
        return [
            *self._health.findings(now_ms),
            *protection.findings(self._machine, self._health.all(now_ms), has_ftp_port=len(self._node.ports.ftp) > 0),
        ]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"gateways_failing": len(self._health.failing(clock.now_ms()))}

    def measure_labeled(self) -> Iterable[tuple[str, Mapping[str, float]]]:
        return self._health.measure(clock.now_ms())

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        impact.warnings += [
            f"Connects to the gateway {gateway.name} ({gateway.address}), which then sends clients to "
            "this cluster. If its host was revoked after the backup, first run raftmft gateway remove "
            f"{gateway.name}."
            for gateway in machine.gateways.all()
        ]

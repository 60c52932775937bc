"""Describes the gateways as this member sees them, and reports their problems."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.gateways.registry import Gateway, fingerprint
from raftmft.core.machine.state_machine import Machine
from raftmft.features.gateways.links import LinkState

CONNECTED, DEGRADED, UNREACHABLE, PENDING, EXPIRED, PAUSED, UNKNOWN = (
    "connected", "degraded", "unreachable", "pending", "expired", "paused", "unknown")
SHAPE = {"name": str, "address": str, "state": str, "error": str, "since": (str, None), "token_expires": (str, None),
         "fingerprint": str, "version": str, "members": [str], "missing_members": [str], "connections": int,
         "refused": int, "ports": [{"protocol": str, "port": int}]}


class GatewayHealth:
    """`states` returns this member's links, and `serving` the names of the members that should be connected."""

    def __init__(self, machine: Machine, states: Callable[[], Mapping[str, LinkState]],
                 serving: Callable[[], Collection[str]]) -> None:
        self._machine, self._states, self._serving = machine, states, serving

    def describe_all(self, now_ms: int) -> list[dict[str, Any]]:
        """Returns all gateways in the form SHAPE."""
        return [self.describe(gateway, now_ms) for gateway in self._machine.gateways.all()]

    def describe(self, gateway: Gateway, now_ms: int) -> dict[str, Any]:
        """Returns a gateway in the form SHAPE."""
        link = self._states().get(gateway.name)
        report = link.report if link and link.is_connected and gateway.certificate else None
        missing = sorted(set(self._serving()) - set(report.members)) if report else []
        if not gateway.certificate:
            state = PENDING if now_ms < gateway.token_expires_ms else EXPIRED
        elif link is None:
            state = PAUSED if self._machine.settings.is_paused else UNKNOWN
        else:
            state = UNREACHABLE if not link.is_connected else DEGRADED if missing else CONNECTED
        return {"name": gateway.name, "address": gateway.address, "state": state,
                "error": link.error if link and not link.is_connected else "", "since": link and iso(link.since_ms),
                "token_expires": None if gateway.certificate else iso(gateway.token_expires_ms),
                "fingerprint": fingerprint(gateway.certificate) if gateway.certificate else "",
                "version": report.version if report else "", "members": sorted(report.members) if report else [],
                "missing_members": missing, "connections": report.connections if report else 0,
                "refused": report.refused if report else 0,
                "ports": [{"protocol": protocol, "port": port}
                          for protocol, port in (report.ports.items() if report else ())]}

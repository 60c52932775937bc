"""Describes the gateways as this member sees them, and reports their problems. Nothing here waits."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from raftmft.core.audit.formats import iso
from raftmft.core.gateways.registry import Gateway, fingerprint
from raftmft.core.gateways.session_reuse import requiring
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import FTP_REUSE_KEY, ON
from raftmft.features.gateways.link import GatewayLinkState
from raftmft.node.api.attention import CLIENTS_FAIL, AttentionEntry, named, only
from raftmft.node.api.finding import Finding, judged
from raftmft.node.api.gateway_pools import Pools
from raftmft.node.listener.known_gateways import KnownGateway
from raftmft.node.members.view import ClusterView
from raftmft.text.ages import age_text
from raftmft.text.display import counted
from raftmft.text.passive import DIALED
from raftmft.wire.gateway import Report

CONNECTED = "connected"
DEGRADED = "degraded"
UNREACHABLE = "unreachable"
PENDING = "pending"
EXPIRED = "expired"

# The states on a member that does not dial.
PAUSED = "paused"
UNKNOWN = "unknown"

SETTLING_MS = 5000
"""A link that has changed this recently needs no attention yet, because the members may be connecting."""
SHAPE = {
    "name": str,
    "address": str,
    "state": str,
    "detail": str,
    "error": str,
    "since": (str, None),
    "token_expires": (str, None),
    "fingerprint": str,
    "version": str,
    "members": [str],
    "missing_members": [str],
    "require_session_reuse": bool,
    "session_reuse": str,
    "pool": str,
    "connections": int,
    "refused": int,
    "ports": [{"protocol": str, "port": int}],
    "listen": (str, None),
    "ftps": ({"passive_ports": str, "advertise": str, "peers": [str]}, None),
}
GAUGES = {"gateways_failing": "Gateways that this node cannot reach, that lack a member, or whose token has expired"}
GATEWAY_GAUGES = {
    "gateway_connected": "1 if this node is connected to the gateway, otherwise 0",
    "gateway_members": "Members that are connected to the gateway, or 0 if this node is not",
    "gateway_connections": "Client connections that the gateway carries to all members, or 0 if it is unreachable",
}
GATEWAY_COUNTERS = {"gateway_refused": "Client connections that the gateway has refused since it started"}
_PROBLEMS = {
    UNREACHABLE: (
        "unreachable-gateways",
        "Check that raftmft gateway run is running on its host, and that the "
        "firewall lets this host connect to its address.",
    ),
    DEGRADED: ("degraded-gateways", "Run raftmft gateway list on the missing members to see their errors."),
    EXPIRED: ("expired-gateways", "Create a new token with raftmft gateway token, or remove the gateway."),
}
"""The kind of attention and the doctor's advice, for each state that is a problem."""


class Condition(NamedTuple):
    """A gateway's state. `detail` explains any state other than CONNECTED, and `report` is current or empty."""

    gateway: Gateway
    state: str
    detail: str
    link: GatewayLinkState | None
    report: Report
    missing: list[str]
    session_reuse: str
    """Whether the gateway, its pool or the cluster requires TLS session reuse."""

    @property
    def is_connected(self) -> bool:
        """Whether this member has a link to the enrolled gateway."""
        return self.state in (CONNECTED, DEGRADED)

    def is_settled(self, now_ms: int) -> bool:
        """Whether its link has not changed for SETTLING_MS."""
        return not (self.link and 0 <= now_ms - self.link.since_ms < SETTLING_MS)

    def document(self) -> dict[str, Any]:
        """Returns the gateway in the form SHAPE."""
        gateway = self.gateway
        report = self.report
        ftps = {
            "passive_ports": report.passive_ports,
            "advertise": report.advertise or DIALED,
            "peers": sorted(report.peers),
        }
        return {
            "name": gateway.name,
            "address": gateway.address,
            "state": self.state,
            "detail": self.detail,
            "error": self.link.error if self.link else "",
            "since": self.link and iso(self.link.since_ms),
            "token_expires": None if gateway.certificate else iso(gateway.token_expires_ms),
            "fingerprint": fingerprint(gateway.certificate) if gateway.certificate else "",
            "require_session_reuse": bool(gateway.requires_session_reuse),
            "pool": gateway.pool,
            "session_reuse": self.session_reuse,
            "version": report.version,
            "members": sorted(report.members),
            "missing_members": self.missing,
            "connections": report.connections,
            "refused": report.refused,
            "listen": report.listen or None,
            "ftps": ftps if report.passive_ports else None,
            "ports": [{"protocol": protocol, "port": port} for protocol, port in report.ports.items()],
        }


class GatewayHealth:
    """`states` returns this member's links."""

    def __init__(
        self, machine: Machine, view: ClusterView, states: Callable[[], Mapping[str, GatewayLinkState]]
    ) -> None:
        self._machine = machine
        self._view = view
        self._states = states
        self._refused: dict[str, int] = {}

    def all(self, now_ms: int) -> list[Condition]:
        """Returns the condition of each gateway."""
        return [self.of(gateway, now_ms) for gateway in self._machine.gateways.all()]

    def of(self, gateway: Gateway, now_ms: int) -> Condition:
        """Returns the condition of one gateway."""
        link = self._states().get(gateway.name)
        cause = f" (last attempt: {link.error})" if link and link.error else ""
        if self._machine.settings.is_paused:
            state = PAUSED
            detail = "a restored cluster does not connect until you run raftmft resume"
        elif not gateway.certificate and now_ms >= gateway.token_expires_ms:
            state = EXPIRED
            detail = "its token expired before it was enrolled"
        elif not gateway.certificate:
            left = age_text((gateway.token_expires_ms - now_ms) // 1000)
            state = PENDING
            detail = f"not enrolled yet, and its token expires in {left}{cause}"
        elif link is None:
            state = UNKNOWN
            detail = "this member does not connect to it; ask a member that serves clients"
        elif not link.is_connected:
            age = age_text(max(0, now_ms - link.since_ms) // 1000)
            state = UNREACHABLE
            detail = f"this member has had no connection for {age}{cause}"
        elif link.report is None:
            state = CONNECTED
            detail = ""
        else:
            missing = sorted(
                member.name
                for member in self._view.members()
                if member.mode in ("active", "standby")
                and member.name not in link.report.members
                and self._view.alive(member.id)
            )
            state, detail = (DEGRADED, f"not connected to {named('member', missing)}") if missing else (CONNECTED, "")
            return Condition(gateway, state, detail, link, link.report, missing, self._session_reuse(gateway))
        return Condition(gateway, state, detail, link, Report(), [], self._session_reuse(gateway))

    def _session_reuse(self, gateway: Gateway) -> str:
        is_required = requiring(gateway, self._machine.gateways.all()) or self._machine.options.get(FTP_REUSE_KEY) == ON
        return "required" if is_required else "optional"

    def failing(self, now_ms: int) -> list[Condition]:
        """Returns the gateways that need attention."""
        return [
            one
            for one in self.all(now_ms)
            if one.state in _PROBLEMS and (one.state == EXPIRED or one.is_settled(now_ms))
        ]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        """Yields at most one entry of each kind."""
        failing = self.failing(now_ms)
        for state, (kind, _) in _PROBLEMS.items():
            if found := {one.gateway.name: one.detail for one in failing if one.state == state}:
                name, detail = next(iter(found.items()))
                text = (
                    f"The gateway {name} is {state}: {detail}."
                    if len(found) == 1
                    else f"The {named('gateway', found)} are {state}. For {name}: {detail}."
                )
                command = f"raftmft gateway token {name}" if state == EXPIRED else "raftmft gateway list"
                entry = AttentionEntry(kind, len(found), text, command, only(found))
                yield entry._replace(rank=CLIENTS_FAIL) if state == UNREACHABLE else entry
        yield from Pools(
            [
                KnownGateway(one.gateway.name, one.gateway.pool, one.report, one.is_connected)
                for one in self.all(now_ms)
                if one.is_settled(now_ms)
            ]
        ).attention()

    def findings(self, now_ms: int) -> Iterator[Finding]:
        """Yields a line of `raftmft doctor` for each gateway."""
        for one in self.all(now_ms):
            found = one.detail or f"connected to {counted(len(one.report.members), 'member')}"
            advice = _PROBLEMS[one.state][1] if one.state in _PROBLEMS else ""
            yield judged(
                "gateway", f"{one.gateway.name} at {one.gateway.address}: {found}", advice, warning=bool(advice)
            )

    def measure(self, now_ms: int) -> Iterator[tuple[str, dict[str, float]]]:
        """Yields the metrics of each gateway that this member dials."""
        # The counter keeps its last value during an outage, because Prometheus would count it again after a drop to 0.
        known = self._refused
        self._refused = {}
        for one in self.all(now_ms):
            if one.link is not None:
                name = one.gateway.name
                self._refused[name] = one.report.refused if one.link.report else known.get(name, 0)
                yield (
                    name,
                    {
                        "gateway_connected": one.is_connected,
                        "gateway_members": len(one.report.members),
                        "gateway_connections": one.report.connections,
                        "gateway_refused": self._refused[name],
                    },
                )

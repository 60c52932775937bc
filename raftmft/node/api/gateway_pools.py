"""Finds the pools that cannot forward data connections, and the gateways that seem to lack a pool."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftmft.node.api.attention import CLIENTS_FAIL, AttentionEntry, named, only
from raftmft.node.api.finding import OK, PROBLEM, WARNING, Finding
from raftmft.node.listener.known_gateways import KnownGateway
from raftmft.text.display import counted
from raftmft.text.passive import is_frequent, overlap, port_range_of
from raftmft.wire.worker.ftp import TIMED_OUT

POOL = "gateway pool"


class Pools:
    """`serving` has the connected gateways with an FTPS port."""

    def __init__(self, gateways: Sequence[KnownGateway]) -> None:
        self.serving = [one for one in gateways if one.is_connected and one.report.has_ftps]

    def outsiders(self, one: KnownGateway) -> list[KnownGateway]:
        """Returns the other gateways that share no pool with this one."""
        return [other for other in self.serving if other is not one and not (one.pool and one.pool == other.pool)]

    def overlapping(self, one: KnownGateway) -> list[KnownGateway]:
        """Returns the outsiders that are known to use some of its passive ports."""
        return [
            other
            for other in self.outsiders(one)
            if one.report.passive_ports
            and other.report.passive_ports
            and overlap(port_range_of(one.report.passive_ports), port_range_of(other.report.passive_ports))
        ]

    def findings(self, one: KnownGateway) -> Iterator[Finding]:
        """Yields at most one line about the gateway's part in its pool."""
        if not one.pool:
            return
        report = one.report
        peers = [
            other
            for other in self.serving
            if other is not one and other.pool == one.pool and other.report.passive_ports
        ]
        if not report.passive_ports:
            yield Finding(
                POOL,
                PROBLEM,
                f"{one.name} reports no valid passive ports",
                "check its --ftp-passive-ports and --ftp-advertise",
            )
        elif differing := [other for other in peers if other.report.passive_ports != report.passive_ports]:
            yield Finding(
                POOL,
                PROBLEM,
                f"{one.name} has the passive ports {report.passive_ports}, but "
                f"{differing[0].name} has {differing[0].report.passive_ports}",
                "give all gateways of the pool the same --ftp-passive-ports",
            )
        elif missing := [other.name for other in peers if other.name not in report.peers]:
            yield Finding(
                POOL,
                PROBLEM,
                f"{one.name} cannot forward to the {named('gateway', missing)}",
                "let the gateways connect to each other's address in raftmft gateway list",
            )
        elif report.unopened_ports:
            yield Finding(
                POOL,
                WARNING,
                f"{one.name} cannot open {counted(report.unopened_ports, 'passive port')}",
                "on its host, find what uses them (ss -tanp), or raise ulimit -n",
            )
        elif peers:
            yield Finding(POOL, OK, f"{one.name} forwards to {', '.join(other.name for other in peers)}")

    def attention(self) -> Iterator[AttentionEntry]:
        """Yields at most one entry, which explains the first gateway that has a problem."""
        if found := {one.name: text for one in self.serving if (text := self._problem_of(one))}:
            yield AttentionEntry(
                "gateway-pools",
                len(found),
                f"FTPS transfers can fail: {next(iter(found.values()))}.",
                "raftmft doctor",
                only(found),
                CLIENTS_FAIL,
            )

    def _problem_of(self, one: KnownGateway) -> str:
        for finding in self.findings(one):
            if finding.verdict != OK:
                return f"the gateway {finding.found}; {finding.advice}"
        outcomes = one.report.outcomes
        if is_frequent(TIMED_OUT, outcomes) and (rivals := self.overlapping(one)):
            return (
                f"{outcomes[TIMED_OUT]} of the last {sum(outcomes.values())} data connections did not arrive at "
                f"the gateway {one.name}; {pool_advice([one, *rivals])}"
            )
        return ""


def pool_advice(gateways: Sequence[KnownGateway]) -> str:
    """Names the commands that put these gateways into one pool."""
    pool = min((one.pool for one in gateways if one.pool), default="public")
    commands = sorted(f"raftmft gateway set {one.name} --pool {pool}" for one in gateways if one.pool != pool)
    return f"if the gateways are behind one load balancer, run {' and '.join(commands)}"

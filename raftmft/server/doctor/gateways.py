"""Checks the addresses and passive ports of the gateways.

It judges their reports, and connects to nothing: a member can rarely reach the public address from inside. Settings
cannot show what a router or load balancer does, so a warning that they alone suggest is only advisory.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import FTP_ADDRESS_KEY, PUBLIC_ADDRESS_KEY, PUBLIC_URL_KEY
from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.node.api.finding import OK, WARNING, Finding
from raftmft.node.api.gateway_pools import POOL, Pools, pool_advice
from raftmft.node.listener.known_gateways import KnownGateway
from raftmft.server.doctor import network
from raftmft.text.addresses import address_text, is_ipv6, with_port
from raftmft.text.passive import DIALED, LEAST_PORTS, default_host, is_frequent, is_private, port_range_of
from raftmft.wire.gateway import Report
from raftmft.wire.worker.ftp import BAD_HEADER, EXHAUSTED, STRANGER, TIMED_OUT

PUBLIC = "gateway public address"
ADDRESS = "gateway passive address"
RANGE = "gateway passive ports"
DATA = "gateway data connections"
_OPTIONS = {SFTP: PUBLIC_ADDRESS_KEY, HTTPS: PUBLIC_URL_KEY, FTPS: FTP_ADDRESS_KEY}
_ADVERTISE = "on its host, run raftmft gateway install --ftp-advertise {}, and restart it"
_WIDEN = "give it wider --ftp-passive-ports"


async def examine(machine: Machine, gateways: Sequence[KnownGateway]) -> list[Finding]:
    """Returns the findings for the connected gateways. It looks up only names that an administrator has set."""
    if not any(one.is_connected for one in gateways):
        return []
    options = machine.options
    url = urlsplit(options.get(PUBLIC_URL_KEY))
    public = {
        SFTP: [with_port(text, 22) for text in options.get(PUBLIC_ADDRESS_KEY)],
        HTTPS: [(url.hostname, url.port or 443)] if url.hostname else [],
        FTPS: [with_port(text, 21) for text in options.get(FTP_ADDRESS_KEY)],
    }
    members = {member.host for member in machine.members.list()}
    resolved = await network.resolve_all(members | {host for listed in public.values() for host, _ in listed})
    of_members = {address for host in members for address in resolved[host]}
    dialed = {address for host, _ in public[FTPS] for address in resolved[host]} - of_members
    checks = PassiveChecks(gateways, dialed, has_proxy=bool(options.get("proxy.trusted")))
    return [*public_addresses(gateways, public, resolved), *checks.findings()]


def public_addresses(
    gateways: Sequence[KnownGateway],
    public: Mapping[str, Sequence[tuple[str, int]]],
    resolved: Mapping[str, Collection[str]],
) -> Iterator[Finding]:
    """Compares the addresses that partners are given, by protocol, with the gateways' ports."""
    for protocol, key in _OPTIONS.items():
        if not public[protocol] and any(protocol in one.report.ports for one in gateways):
            yield Finding(
                PUBLIC,
                WARNING,
                f"{key} is not set, so partners are given the members' own addresses",
                f"run raftmft config set {key} with the address of the gateways",
                is_advisory=True,
            )
        for host, port in public[protocol]:
            there = [one for one in gateways if set(resolved[host]).intersection(one.report.addresses)]
            if there and not any(
                label.startswith(protocol) and number == port
                for one in there
                for label, number in one.report.ports.items()
            ):
                yield Finding(
                    PUBLIC,
                    WARNING,
                    f"{key} has {address_text(host, port)}, but {there[0].name} does not "
                    f"serve {protocol.upper()} on that port",
                    "unless that port is redirected, correct the option; see raftmft gateway list",
                    is_advisory=True,
                )


class PassiveChecks:
    """`public` has the IP addresses that FTPS clients dial. `has_proxy` means that PROXY headers are trusted."""

    def __init__(self, gateways: Sequence[KnownGateway], public: set[str], *, has_proxy: bool) -> None:
        self._all = gateways
        self._public = public
        self._has_proxy = has_proxy
        self._pools = Pools(gateways)
        self._translated = self._public.difference(*(one.report.addresses for one in gateways))
        """The public addresses that no gateway has, which therefore belong to a router or load balancer."""

    def findings(self) -> Iterator[Finding]:
        """Yields the findings for each connected gateway that has an FTPS port."""
        for one in self._pools.serving:
            if one.report.passive_ports:
                yield self._address(one.name, one.report)
                yield self._range(one)
                yield from self._failures(one)
            else:
                yield self._unknown(one)
            yield from self._pools.findings(one)
        for pool in sorted({one.pool for one in self._pools.serving if one.pool and not self._has_proxy}):
            yield Finding(
                POOL,
                WARNING,
                f"{pool}: if its load balancer hides the clients' addresses, only TLS session "
                "reuse keeps a client from taking another's data connection",
                "enable the PROXY protocol and set proxy.trusted, unless the addresses are preserved",
                is_advisory=True,
            )

    def _unknown(self, one: KnownGateway) -> Finding:
        """The gateway's report is invalid (features/gateways/reports.py), so a suspicion is enough for a warning."""
        text = f"{one.name}: unknown, because its report is invalid"
        if rivals := self._at_address_of(one, self._pools.outsiders(one)):
            return Finding(
                RANGE,
                WARNING,
                f"{text}; data connections may reach the wrong gateway",
                f"see the gateway's log; then, {pool_advice([one, *rivals])}",
                is_advisory=True,
            )
        return Finding(RANGE, OK, text)

    def _address(self, name: str, report: Report) -> Finding:
        host = default_host(report.advertise)
        own = [one for one in report.addresses if not is_ipv6(one) and (one == report.listen or one != "127.0.0.1")]
        public = sorted(address for address in self._public if not is_ipv6(address))
        advice = _ADVERTISE.format(public[0] if len(public) == 1 and public[0] not in own else "PUBLIC_ADDRESS")
        works = not is_frequent(TIMED_OUT, report.outcomes)  # most clients use EPSV, or ignore the address
        if report.private_address:
            return Finding(
                ADDRESS,
                WARNING,
                f"{name}: PASV announces the private address {report.private_address} to clients on the internet",
                advice,
                is_advisory=works,
            )
        if host != DIALED:
            if parse_host(host) is not None and public and host not in public:
                is_unreachable = _are_private([host]) and not _are_private(public)
                return Finding(
                    ADDRESS,
                    WARNING,
                    f"{name}: PASV announces {host}, but clients dial {public[0]}",
                    advice,
                    is_advisory=works or not is_unreachable,
                )
            return Finding(ADDRESS, OK, f"{name}: PASV announces {host}")
        if own and public and self._translated.issuperset(public) and not self._has_proxy:
            return Finding(
                ADDRESS,
                WARNING,
                f"{name}: PASV announces the gateway's own address {own[0]}, but clients dial {public[0]}",
                advice,
                is_advisory=works or not all(one.report.listen and one.is_connected for one in self._all),
            )
        if own and not self._public and _are_private(own) and not self._has_proxy:
            return Finding(
                ADDRESS,
                WARNING,
                f"{name}: PASV announces the private address {own[0]}",
                f"if it is behind NAT: {advice}",
                is_advisory=True,
            )
        return Finding(ADDRESS, OK, f"{name}: PASV announces the address that the client has dialed")

    def _range(self, one: KnownGateway) -> Finding:
        text = f"{one.name}: {one.report.passive_ports}"
        if rivals := self._at_address_of(one, self._pools.overlapping(one)):
            return Finding(
                RANGE,
                WARNING,
                f"{text} are also used by {rivals[0].name} at the same public address, so "
                "data connections may reach the wrong gateway",
                pool_advice([one, *rivals]),
                is_advisory=True,
            )
        size = sum(other.pool == one.pool for other in self._all) if one.pool else 1
        if len(port_range_of(one.report.passive_ports)) < size * LEAST_PORTS:
            return Finding(
                RANGE,
                WARNING,
                f"{text} are so few that simultaneous transfers may fail with 425",
                f"{_WIDEN}, with at least {size * LEAST_PORTS} ports",
                is_advisory=True,
            )
        return Finding(RANGE, OK, text)

    def _at_address_of(self, one: KnownGateway, others: Sequence[KnownGateway]) -> list[KnownGateway]:
        return [other for other in others if self._share_address(one.report, other.report)]

    def _share_address(self, one: Report, other: Report) -> bool:
        """An address that a gateway has itself is shared by keepalived, which sends all connections to one of them."""
        if self._public:
            families = [is_ipv6(address) for address in self._translated]
            if not families or len(families) == len(set(families)):  # more addresses may be one for each gateway
                return bool(families)
        host = default_host(one.advertise)
        return host == default_host(other.advertise) and (self._has_proxy or host != DIALED)

    def _failures(self, one: KnownGateway) -> Iterator[Finding]:
        """One client can cause any of these, so a warning is advisory unless the settings explain it."""
        report = one.report
        total = sum(one.report.outcomes.values())
        others = self._pools.outsiders(one)
        has_rivals = bool(self._at_address_of(one, self._pools.overlapping(one)))
        causes = {
            TIMED_OUT: (
                "did not arrive",
                (f"{pool_advice([one, *others])}; otherwise, " if others else "")
                + f"let clients reach {report.passive_ports}/tcp of the gateway, and check --ftp-advertise",
            ),
            STRANGER: (
                "came from another address than their control connection",
                "behind a load balancer, enable the PROXY protocol on all ports, and set proxy.trusted",
            ),
            BAD_HEADER: ("had no PROXY header", "enable the PROXY protocol on the passive ports too"),
            EXHAUSTED: ("found no free port", f"{_WIDEN}, and an IP address that no other gateway listens on"),
        }
        for outcome, (what, advice) in causes.items():
            if is_frequent(outcome, report.outcomes):
                is_explained = has_rivals if outcome == TIMED_OUT else outcome != STRANGER
                count = report.outcomes[outcome]
                yield Finding(
                    DATA,
                    WARNING,
                    f"{one.name}: {count} of the last {total} {what}",
                    advice,
                    is_advisory=not is_explained,
                )


def _are_private(addresses: Collection[str]) -> bool:
    return all(is_private(parse_host(address)) for address in addresses)

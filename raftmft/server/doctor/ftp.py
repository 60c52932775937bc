"""The checks of the FTP ports. There are none while they are off."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from raftmft.cluster.listener import open_port
from raftmft.core.identity.credentials.bans import Network, covers, parse_host
from raftmft.core.members.registry import MemberRow
from raftmft.core.option_store import Options
from raftmft.core.options import FTP_ADDRESS_KEY, FTP_CAS_KEY, FTP_CERTIFICATES_KEY, FTP_PLAIN_KEY, ON
from raftmft.node.api.finding import OK, PROBLEM, WARNING, Finding, judged
from raftmft.node.host.settings import Settings
from raftmft.node.listener.client_cas import describe
from raftmft.node.listener.ftp_members import MemberFtp
from raftmft.node.listener.known_gateways import KnownGateway
from raftmft.node.listener.ports import ClientPorts
from raftmft.server.doctor import host, passive_probe
from raftmft.server.doctor.network import LIMIT_S, resolve_all
from raftmft.text.addresses import address_text, is_ipv6, with_port
from raftmft.text.display import clipped
from raftmft.text.passive import DIALED, LEAST_PORTS, advertised_hosts, overlap, port_range_of, port_range_text

MAX_SAMPLED_PORTS = 100
MAX_PROBED_HOSTS = 4
EPHEMERAL_PORTS = Path("/proc/sys/net/ipv4/ip_local_port_range")
RANGE = "FTP passive ports"
ADDRESS = "FTP passive address"
PROXY = "FTP PROXY protocol"


async def examine(
    ports: ClientPorts, settings: Settings, options: Options, gateways: Sequence[KnownGateway] = ()
) -> list[Finding]:
    """Returns the findings for this node. It connects to its own passive ports through each advertised address."""
    if not ports.ftp:
        return []
    listen = next(iter(ports.ftp)).getsockname()[0]
    trusted = options.get("proxy.trusted")
    public = [with_port(address, 0)[0] for address in options.get(FTP_ADDRESS_KEY)]
    gateways = [one for one in gateways if one.may_have_ftps]
    of_gateways = await hosts_of_gateways(settings, public, gateways)
    findings = [
        _ports(ports.ftp_members.own()),
        *_names(ports, public),
        *_range(settings.passive_ports, listen),
        *overlaps(
            settings, await ports.ftp_members.collect(), has_proxy=bool(trusted) and not gateways, ignored=of_gateways
        ),
    ]
    hosts = advertised_hosts(settings.ftp_advertise)
    if DIALED in hosts:
        findings.append(Finding(ADDRESS, OK, "PASV announces the address that the client has dialed"))
    # EPSV clients dial the address of their control connection. Several public addresses may be one for each member.
    probed = [*sorted(hosts - {DIALED}), *(public if len(set(public)) == 1 else ())]
    for name in list(dict.fromkeys(probed))[:MAX_PROBED_HOSTS]:
        if name not in of_gateways:
            findings += await reachability(name, listen, settings.passive_ports, trusted, needs_ipv4=name in hosts)
        elif name in hosts:
            findings.append(
                Finding(
                    ADDRESS,
                    WARNING,
                    f"ftp_advertise has the gateways' address {name}, but applies only to clients that dial this node",
                    "remove it, and use --ftp-advertise on the gateways",
                    is_advisory=True,
                )
            )
    return [*findings, *_logins(options)]


async def hosts_of_gateways(settings: Settings, public: Sequence[str], gateways: Sequence[KnownGateway]) -> set[str]:
    """Returns the public and advertised hosts that lead to gateways, and so must not be forwarded to this node."""
    if not gateways:
        return set()
    hosts = {*public, *advertised_hosts(settings.ftp_advertise)} - {DIALED}
    resolved = await resolve_all({settings.advertise, *hosts})
    theirs = set(public).union(
        *(resolved[host] for host in public),
        *(one.report.addresses for one in gateways),
        *(advertised_hosts(one.report.advertise) for one in gateways),
    )
    return {
        host
        for host in hosts
        if theirs & {host, *resolved[host]} and set(resolved[host]).isdisjoint(resolved[settings.advertise])
    }


def _ports(own: MemberFtp) -> Finding:
    numbers = {"explicit": own.port, "implicit": own.implicit_port}
    kinds = [f"{kind} TLS on {port}" for kind, port in numbers.items() if port]
    found = ", ".join(kinds) + (f"; clients are refused: {own.unavailable}" if own.unavailable else "")
    return judged(
        "FTP ports",
        found,
        "see raftmft status, and send FTP clients to other members meanwhile",
        warning=bool(own.unavailable),
    )


def _names(ports: ClientPorts, public: list[str]) -> Iterator[Finding]:
    if ports.certificate is not None and ports.certificate.is_from_site:
        for name in dict.fromkeys(public):
            is_covered = ports.certificate.covers(name)
            yield judged(
                "FTPS name",
                f"the certificate is {'' if is_covered else 'not '}valid for {name}",
                f"get a certificate for that name, or correct {FTP_ADDRESS_KEY}",
                warning=not is_covered,
            )


def _range(ports: range, listen: str) -> Iterator[Finding]:
    sample = ports[:: -(-len(ports) // MAX_SAMPLED_PORTS)]
    free = 0
    for port in sample:
        with suppress(OSError), open_port(listen, port):
            free += 1
    text = port_range_text(ports)
    yield judged(
        RANGE,
        f"{text}: {100 * free // len(sample)}% free",
        "find what uses them (ss -ltnp), or set a wider ftp_passive_ports",
        warning=2 * free < len(sample),
        problem=not free,
    )
    if len(ports) < LEAST_PORTS:
        yield Finding(
            RANGE,
            WARNING,
            f"{text} is so small that simultaneous transfers may fail with 425",
            f"set ftp_passive_ports to at least {LEAST_PORTS} ports",
        )
    with suppress(OSError, ValueError):
        low, high = map(int, EPHEMERAL_PORTS.read_text().split())
        if overlap(ports, range(low, high + 1)):
            yield Finding(
                RANGE,
                WARNING,
                f"outgoing connections may occupy them, because they use {low}-{high}",
                "move ftp_passive_ports, or add the range to the sysctl net.ipv4.ip_local_reserved_ports",
                is_advisory=True,
            )


def overlaps(
    settings: Settings,
    members: Sequence[tuple[MemberRow, MemberFtp | None]],
    *,
    has_proxy: bool,
    ignored: Collection[str] = (),
) -> Iterator[Finding]:
    """Finds the members on other hosts that use this node's passive ports at the same public address."""
    own = advertised_hosts(settings.ftp_advertise).difference(ignored)
    for member, theirs in members:
        if theirs is None or not theirs.is_on or member.name == settings.name or member.host == settings.advertise:
            continue
        try:
            shared = own & advertised_hosts(theirs.advertise)
            if not overlap(settings.passive_ports, port_range_of(theirs.passive_ports)):
                continue
        except ValueError:  # a spelling of a later version
            continue
        advice = "give each member its own ftp_passive_ports, and forward each range to its member"
        if named := sorted(shared - {DIALED}):
            yield Finding(
                RANGE, PROBLEM, f"{member.name} also announces {named[0]}, with {theirs.passive_ports}", advice
            )
        elif shared and has_proxy:
            yield Finding(
                RANGE,
                WARNING,
                f"{member.name} uses {theirs.passive_ports}, so a load balancer cannot tell "
                "the data connections of the two apart",
                advice,
                is_advisory=True,
            )


async def reachability(
    name: str,
    listen: str,
    ports: range,
    trusted: Sequence[Network],
    *,
    needs_ipv4: bool = True,
    limit_s: float = LIMIT_S,
) -> list[Finding]:
    """Checks that both ends of the range lead to this node at this host, and with a PROXY header where one is due."""
    address = next(iter((await resolve_all([name]))[name]), None)
    if address is None or (needs_ipv4 and is_ipv6(address)):
        return [
            Finding(
                ADDRESS, PROBLEM, f"{name} has no {'IPv4 ' * needs_ipv4}address", "add it to DNS, or correct the name"
            )
        ]
    target = parse_host(address)
    local = parse_host(listen)
    if target is not None and target.is_loopback and not (local is not None and local.is_loopback):
        return [
            Finding(
                ADDRESS,
                WARNING,
                f"{name} is a loopback address, which other hosts cannot dial",
                "set ftp_advertise to the address at which clients reach this node",
                is_advisory=True,
            )
        ]
    arrival = None
    for end in (ports, ports[::-1]):
        if (listener := passive_probe.open_first(listen, end)) is None:
            continue  # `_range` reports that
        with listener:
            port, arrival = listener.getsockname()[1], await passive_probe.probe(listener, address, limit_s=limit_s)
        if arrival is None:
            return [
                Finding(
                    ADDRESS,
                    WARNING,
                    f"{address_text(name, port)} does not lead to this node",
                    f"forward {port_range_text(ports)}/tcp at that address to the same ports of this node, or "
                    "correct ftp_advertise; if the router does not forward connections from inside, test "
                    "with a client outside",
                )
            ]
    if arrival is None:
        return []
    return [Finding(ADDRESS, OK, f"{name} leads to this node's passive ports"), *_proxy(arrival, trusted)]


def _proxy(arrival: passive_probe.Arrival, trusted: Sequence[Network]) -> Iterator[Finding]:
    is_trusted = any(covers(network, arrival.peer) for network in trusted)
    if arrival.has_header:
        yield judged(
            PROXY,
            f"{arrival.peer} sends the header and is {'' if is_trusted else 'not '}trusted",
            f"add {arrival.peer} to the option proxy.trusted",
            problem=not is_trusted,
        )
    elif is_trusted and not arrival.is_direct:
        yield Finding(
            PROXY,
            PROBLEM,
            f"{arrival.peer} is in proxy.trusted, but sends no header on the passive ports",
            "enable the PROXY protocol for those ports too (send-proxy-v2 in HAProxy)",
        )


def _logins(options: Options) -> Iterator[Finding]:
    check = "FTPS client CA"
    authorities = options.get(FTP_CAS_KEY)
    if options.get(FTP_CERTIFICATES_KEY) == ON and not authorities:
        yield Finding(
            check,
            PROBLEM,
            f"{FTP_CERTIFICATES_KEY} is on, but no CA is trusted, so nobody can log in",
            "add one with raftmft ftp client-ca add",
        )
    for authority in map(describe, authorities):
        yield host.expiry(
            f"{check} {clipped(authority.subject, 40)}",
            authority.expires,
            "add its successor with raftmft ftp client-ca add, and remove this one",
            authority.begins,
        )
    if networks := options.get(FTP_PLAIN_KEY):
        yield Finding(
            "plain FTP",
            WARNING,
            f"allowed for {clipped(', '.join(map(str, networks)), 120)}",
            f"passwords and files are not encrypted; remove networks from {FTP_PLAIN_KEY} that no longer need it",
            is_advisory=True,
        )

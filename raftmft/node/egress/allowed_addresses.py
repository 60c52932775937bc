"""Restricts the addresses that rules may connect to, so that a rule cannot reach services that trust this host.

A name is resolved once, its addresses are checked, and the connection goes to exactly those addresses. A second DNS
answer is never used. The functions here have no overall timeout; the caller cancels them.
"""

from __future__ import annotations

import functools
import ipaddress
import socket
import ssl
from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress

import ifaddr
import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import HOSTS_KEY
from raftmft.errors import ConfigError
from raftmft.node.egress import lookups
from raftmft.node.egress.errors import Failed, UntrustedCertificate
from raftmft.node.host.settings import Settings
from raftmft.outbound import dialer, tls
from raftmft.text.addresses import address_of, address_text, host_of
from raftmft.text.display import clipped

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
MAX_CONTEXTS = 32
_CARRY_IPV4 = tuple(map(ipaddress.ip_network, ("::ffff:0:0/96", "64:ff9b::/96")))
_NO_HOSTS = tuple(map(ipaddress.ip_network, ("0.0.0.0/8", "255.255.255.255", "::/96")))
_METADATA = tuple(map(ipaddress.ip_address, ("fd00:ec2::254", "fd20:ce::254", "100.100.100.200", "168.63.129.16")))
"""Addresses outside the link-local networks at which cloud providers serve credentials."""


class Refused(Failed):
    """Rules may not connect to the address. This is retried, because the address may be allowed in the meantime."""


def server_of(text: str, port: int) -> tuple[str, int]:
    """Returns the host and port of the option `server`, with `port` as the default. Raises ValueError."""
    with suppress(ConfigError):
        return host_of(text.strip()), port
    with suppress(ConfigError):
        return address_of(text.strip())
    raise ValueError("server must be HOST or HOST:PORT, without a scheme, user or placeholder")


def objection(text: str, own: Collection[str] = ()) -> str:
    """Returns why an address is refused, or "" if it is allowed.

    `own` lists the addresses at which the requested port belongs to a member.
    """
    address = _plain(text)
    if address.is_loopback:
        return "a loopback address"
    if address.is_link_local or address in _METADATA:
        return "a link-local or metadata address"
    if address.is_multicast or any(address in network for network in _NO_HOSTS):
        return "not a unicast host address"
    return "a member's own port" if address in map(_plain, own) else ""


async def addresses_of(host: str) -> list[str]:
    """Returns at least one address of the host, without checking them. Raises Failed if it has none."""
    addresses = (await lookups.current(host))[: dialer.MAX_ADDRESSES]
    if not addresses:
        raise Failed(
            f"{clipped(host)} cannot be resolved; check the host name and this member's DNS settings", unavailable=True
        )
    return addresses


def is_listed(machine: Machine, host: str, port: int) -> bool:
    """Whether an administrator has allowed this host or port, whatever its addresses are."""
    name = canonical_host(host)
    return not {name, address_text(name, port)}.isdisjoint(machine.options.get(HOSTS_KEY))


async def resolve(machine: Machine, settings: Settings, host: str, port: int) -> list[str]:
    """Returns at least one address to connect to. Raises Failed if the host has none, or if any is refused."""
    addresses = await addresses_of(host)
    await check(machine, settings, host, port, addresses)
    return addresses


async def check(
    machine: Machine, settings: Settings, host: str, port: int, addresses: Sequence[str], *, has_proxy: bool = False
) -> None:
    """Raises Refused if any of the host's addresses is refused. With a proxy, members' names may go unanswered."""
    if not addresses or is_listed(machine, host, port):
        return
    own = await _own(machine, settings, port, has_proxy)
    for address in addresses:
        if why := objection(address, own):
            raise Refused(
                f"{address_text(canonical_host(host), port)} is {why}; if that is intended, add it to "
                f"{HOSTS_KEY} with raftmft config set"
            )


def are_local(addresses: Sequence[str]) -> bool:
    """Whether there are addresses, and all of them would mean something else on another host."""
    return bool(addresses) and all(one.is_loopback or one.is_link_local for one in map(_plain, addresses))


async def connect(machine: Machine, settings: Settings, host: str, port: int) -> trio.SocketStream:
    """Connects to the first of the host's addresses that accepts the connection. Raises Failed."""
    return await dial(host, port, await resolve(machine, settings, host, port))


async def dial(
    host: str, port: int, addresses: Sequence[str], *, limits_s: tuple[float, float] = dialer.LIMITS_S
) -> trio.SocketStream:
    """Like `connect`, for addresses that have been checked or need no check."""
    failure: OSError = TimeoutError()
    for address, limit_s in dialer.attempts(addresses, limits_s):
        try:
            with ExitStack() as on_failure, trio.fail_after(limit_s):
                sock = on_failure.enter_context(
                    trio.socket.from_stdlib_socket(dialer.new_socket(address, socket.socket))
                )
                await sock.connect((address, port))
                stream = trio.SocketStream(sock)
                on_failure.pop_all()
                return stream
        except (OSError, trio.TooSlowError) as error:
            failure = error if isinstance(error, OSError) else TimeoutError()
    raise Failed(dialer.why_unreachable(address_text(host, port), failure), unavailable=True)


@functools.lru_cache(MAX_CONTEXTS)
def tls_context(ca: str = "") -> ssl.SSLContext:
    """Trusts the CAs in this PEM text or, if it is empty, the system's, which are slow to load. Raises ValueError."""
    try:
        return tls.client_context(ca or None)
    except ValueError:
        raise ValueError("ca contains no certificate; give a PEM file as ca=@FILE") from None


def check_ca(ca: str, has_tls: bool) -> None:
    """Validates the option `ca`. Raises ValueError."""
    if ca and not has_tls:
        raise ValueError("ca is set, but the connection does not use TLS; enable TLS, or omit ca")
    if ca:
        tls_context(ca)


def failure_of(server: str, error: BaseException, *, unavailable: bool = True) -> Failed:
    """Returns the failure that describes the root cause of a connection error."""
    while cause := error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__:
        error = cause
    if isinstance(error, ssl.SSLCertVerificationError):
        return UntrustedCertificate(
            f"{server}: its certificate is not trusted ({error.verify_message})", unavailable=unavailable
        )
    if isinstance(error, ssl.SSLError) and getattr(error, "reason", "") in tls.NOT_TLS_REASONS:
        reason = "it did not answer with TLS; check the port and the encryption setting"
    else:
        reason = clipped(getattr(error, "strerror", "") or str(error) or type(error).__name__, 160)
    return Failed(f"{server}: {reason}", unavailable=unavailable)


def canonical_host(host: str) -> str:
    """Returns a host name or address in the form in which it is compared."""
    return str(ipaddress.ip_address(host)) if ":" in host else host.lower().rstrip(".")


def _plain(text: str) -> Address:
    address = ipaddress.ip_address(text.partition("%")[0])
    return ipaddress.IPv4Address(address.packed[-4:]) if any(address in net for net in _CARRY_IPV4) else address


async def _own(machine: Machine, settings: Settings, port: int, has_proxy: bool) -> list[str]:
    own: list[str] = []
    if port in settings.tcp_ports.values():
        own += [ip.ip if isinstance(ip.ip, str) else ip.ip[0] for card in ifaddr.get_adapters() for ip in card.ips]
    # The member list has no admin, HTTPS and FTP ports, so those of this host stand in for them.
    usual = (settings.admin_port, settings.https_port, settings.ftp_port, settings.ftp_implicit_port)
    hosts = [member.host for member in machine.members.list() if port in (member.sftp_port, member.peer_port, *usual)]
    if has_proxy or settings.proxy:
        return own + await lookups.in_time(*hosts, is_essential=True)
    for host in hosts:
        own += await lookups.current(host)
    return own

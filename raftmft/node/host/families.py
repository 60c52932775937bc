"""Chooses between IPv4 and IPv6 for the addresses that a host listens on by default.

A firewall may cover only IPv4, so IPv6 is chosen only where IPv4 cannot work. Hosts choose once, when they are set up,
and store the result: while a dual-stack host boots, it may have its IPv6 address before its IPv4 address.
Containers choose at each start, but a member that has listened only on IPv4 keeps that.
"""

from __future__ import annotations

import errno
import fcntl
import re
import socket
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from pathlib import Path

ANY_IPV4 = "0.0.0.0"
ANY_IPV6 = "::"
"""A socket on this address accepts IPv4 too (cluster/listener.py)."""
LOOPBACK_IPV4 = "127.0.0.1"
LOOPBACK_IPV6 = "::1"
_NET = Path("/proc/thread-self/net")
_TRANSLATED = ip_network("192.0.0.0/29")
"""A host without IPv4 gets one of these for outgoing connections through 464XLAT (RFC 7335)."""
_GUEST_BRIDGE = re.compile(r"(docker|podman|cni-podman|virbr|lxcbr|lxdbr|incusbr)\d+|br-[0-9a-f]{12}|docker_gwbridge")
"""The interfaces that lead only to this host's own containers and virtual machines."""
_SIOCGIFADDR = 0x8915
Address = IPv4Address | IPv6Address


def own_versions() -> set[int]:
    """Returns the IP versions in which other hosts could dial this one."""
    on_bridges = _guest_bridge_addresses()
    return _versions([one for one in _own_addresses() if one not in on_bridges])


def is_ipv6_only() -> bool:
    """Whether other hosts can dial this one by IPv6, but not by IPv4."""
    return own_versions() == {6}


def loopback() -> str:
    """Returns 127.0.0.1, or ::1 if this host has only that."""
    own = set(map(str, _own_addresses()))
    return LOOPBACK_IPV6 if LOOPBACK_IPV6 in own and LOOPBACK_IPV4 not in own else LOOPBACK_IPV4


def default_listen(advertise: str = "", *, resolves: bool = False) -> str:
    """Returns the address for all interfaces of this host, which others dial as `advertise`.

    With `resolves`, a dual-stack host looks that name up, which blocks.
    """
    with suppress(ValueError):
        return ANY_IPV6 if ip_address(loopback() if advertise == "localhost" else advertise).version == 6 else ANY_IPV4
    versions = own_versions()
    if resolves and versions == {4, 6}:
        with suppress(OSError, ValueError):
            versions = _versions([ip_address(row[4][0]) for row in socket.getaddrinfo(advertise, None)])
    return ANY_IPV6 if versions == {6} else ANY_IPV4


def is_address_error(error: OSError) -> bool:
    """Whether a port could not be opened because this host lacks the address, so that no other port would help."""
    return isinstance(error, socket.gaierror) or error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


def _versions(addresses: list[Address]) -> set[int]:
    """Link-local addresses do not count: an IPv6 pod may have one in 169.254.0.0/16 for outgoing connections."""
    return {one.version for one in addresses if not (one.is_loopback or one.is_link_local or one in _TRANSLATED)}


def _guest_bridge_addresses() -> set[IPv4Address]:
    found = set()
    with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        for _, name in socket.if_nameindex():
            if _GUEST_BRIDGE.fullmatch(name):
                with suppress(OSError):  # it has no IPv4 address
                    ifreq = fcntl.ioctl(probe, _SIOCGIFADDR, name.encode().ljust(40, b"\0"))  # netdevice(7)
                    found.add(IPv4Address(ifreq[20:24]))
    return found


def _own_addresses() -> list[Address]:
    """Returns nothing unless the kernel lists IPv4 addresses, so that such a host never counts as IPv6-only."""
    found: list[Address] = []
    with suppress(OSError):
        routes = (_NET / "fib_trie").read_text()
        found += map(IPv4Address, re.findall(r"\|-- ([\d.]+)\n(?: +/.*\n)*? +/32 host LOCAL", routes))
        found += (IPv6Address(int(line[:32], 16)) for line in (_NET / "if_inet6").read_bytes().splitlines())
    return found

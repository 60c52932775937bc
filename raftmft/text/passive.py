"""Parses the settings of FTP's passive mode: the range of ports, and the addresses that clients are told to dial."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from typing import NamedTuple

from raftmft.errors import ConfigError
from raftmft.text.addresses import host_of, is_ipv6
from raftmft.text.display import clipped

DEFAULT_PORTS = "61000-61999"
"""Above Linux's ephemeral ports, so that no outgoing connection occupies one."""
LOWEST_PORT = 1024
HIGHEST_PORT = 65535
DIALED = "auto"
"""Stands for the address to which the client made its control connection."""
LEAST_PORTS = 20
"""With fewer passive ports, simultaneous transfers may fail."""

# Fewer failures are normal, because clients sometimes ask for a port that they do not use.
LEAST_FAILURES = 2
LEAST_FAILED_SHARE = 0.2

_PRIVATE = tuple(
    map(
        ipaddress.IPv4Network,
        ("10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16"),
    )
)


class Advertised(NamedTuple):
    """The host that clients in `network` get in the reply to PASV."""

    network: ipaddress.IPv4Network
    host: str


def port_range_of(text: str) -> range:
    """Parses LOW-HIGH, which includes both ports. Raises ValueError."""
    match = re.fullmatch(r"\s*([0-9]{1,5})\s*(?:(?:[-:\u2013]|\.\.)\s*([0-9]{1,5})\s*)?", text)
    low, high = (int(match[1]), int(match[2] or match[1])) if match else (0, 0)
    if not LOWEST_PORT <= low <= high <= HIGHEST_PORT:
        raise ValueError(
            f'it must be a range like "{DEFAULT_PORTS}" between {LOWEST_PORT} and {HIGHEST_PORT}, not '
            f"'{clipped(text, 32)}'"
        )
    return range(low, high + 1)


def port_range_text(ports: range) -> str:
    """Formats a range in the form that `port_range_of` parses."""
    return f"{ports[0]}-{ports[-1]}"


def advertised_of(text: str) -> tuple[Advertised, ...]:
    """Parses a list of HOST and NETWORK=HOST. The most specific network comes first. Raises ValueError."""
    entries = [_entry_of(item) for item in re.findall(r"[^\s,;]+", re.sub(r"\s*=\s*", "=", text))]
    if len({entry.network for entry in entries}) < len(entries):
        raise ValueError(
            "two addresses apply to the same clients; write all but one as NETWORK=HOST, each with a network of its own"
        )
    return tuple(sorted(entries, key=lambda entry: -entry.network.prefixlen))


def advertised_hosts(text: str) -> set[str]:
    """Returns all hosts that PASV may announce with this setting, which may include DIALED. Raises ValueError."""
    return {entry.host.lower() for entry in advertised_of(text)} | {default_host(text)}


def default_host(text: str) -> str:
    """Returns the host for clients outside the networks that the setting names, or DIALED. Raises ValueError."""
    return next((entry.host.lower() for entry in advertised_of(text) if not entry.network.prefixlen), DIALED)


def overlap(one: range, other: range) -> bool:
    """Whether two ranges have a port in common."""
    return one.start < other.stop and other.start < one.stop


def is_private(address: ipaddress.IPv4Address | ipaddress.IPv6Address | None) -> bool:
    """Whether this is an IPv4 address that clients on the internet cannot dial."""
    return address is not None and any(address in network for network in _PRIVATE)


def _entry_of(item: str) -> Advertised:
    network, _, host = item.rpartition("=")
    try:
        entry = Advertised(
            ipaddress.IPv4Network(network or "0.0.0.0/0"), host_of(host, wanted="the address that clients dial")
        )
    except ConfigError as error:
        raise ValueError(str(error)) from None
    except ValueError:
        raise ValueError(f"'{clipped(network, 64)}' is not an IPv4 network like 10.0.0.0/8") from None
    if is_ipv6(entry.host):
        raise ValueError(
            f"PASV cannot announce the IPv6 address {entry.host}; remove it, because IPv6 clients use "
            "EPSV, which needs no address"
        )
    return entry


def is_frequent(failure: str, outcomes: Mapping[str, int]) -> bool:
    """Whether more of the counted requests for a passive port have ended with this failure than is normal."""
    return outcomes.get(failure, 0) >= max(LEAST_FAILURES, LEAST_FAILED_SHARE * sum(outcomes.values()))

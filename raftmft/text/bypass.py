"""The list of destinations that are reached without the proxy: names with their subdomains, addresses and networks."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from contextlib import suppress

from raftmft.errors import ConfigError
from raftmft.text.addresses import host_of


def entry_of(text: str) -> str:
    """Returns an entry in the form in which it is compared. Raises ValueError."""
    with suppress(ValueError):
        return str(ipaddress.ip_network(text.strip(), strict=False))
    with suppress(ConfigError):
        if ":" not in (name := host_of(text.strip().removeprefix("*.").removeprefix("."))):
            return name.lower().rstrip(".")
    raise ValueError(
        f"{text[:64]!a} is not a DNS name, an IP address or a network like 10.0.0.0/8; omit any scheme or port"
    )


def has_name(entries: Sequence[str], host: str) -> bool:
    """Returns whether the host, or a domain above it, is listed."""
    return f".{host.lower().rstrip('.')}".endswith(tuple(f".{entry}" for entry in map(entry_of, entries)))


def has_addresses(entries: Sequence[str], addresses: Sequence[str]) -> bool:
    """Returns whether there are addresses, and all of them are in listed networks."""
    networks = [ipaddress.ip_network(entry) for entry in map(entry_of, entries) if "/" in entry]
    return bool(addresses) and all(
        any(ipaddress.ip_address(address) in network for network in networks) for address in addresses
    )

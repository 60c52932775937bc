"""DNS and TCP checks of the members' addresses, which need no running node."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import trio

from raftmft.node.api.finding import OK, PROBLEM, Finding, judged
from raftmft.text.addresses import address_text, is_ipv6

LIMIT_S = 3.0
SLOW_DNS_S = 1.0
Check = Callable[[], Awaitable[list[Finding]]]


async def run_concurrently(checks: Iterable[Check]) -> list[Finding]:
    """Runs checks concurrently, and returns their findings in the order of the checks."""
    found: dict[int, list[Finding]] = {}

    async def one(place: int, check: Check) -> None:
        found[place] = await check()

    async with trio.open_nursery() as nursery:
        for place, check in enumerate(checks):
            nursery.start_soon(one, place, check)
    return [finding for place in sorted(found) for finding in found[place]]


async def dns(host: str) -> list[Finding]:
    """Checks that a host name resolves quickly. Returns no finding for an IP address."""
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return []
    began = trio.current_time()
    with trio.move_on_after(LIMIT_S), suppress(OSError, UnicodeError):
        found = sorted({str(row[4][0]) for row in await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)})
        took_s = trio.current_time() - began
        return [
            judged(
                "DNS",
                f"{host} resolves to {', '.join(found)} ({1000 * took_s:.0f} ms)",
                "slow lookups delay relayed clients; check /etc/resolv.conf",
                warning=took_s > SLOW_DNS_S,
            )
        ]
    return [Finding("DNS", PROBLEM, f"{host} does not resolve", "add it to DNS or to /etc/hosts")]


async def resolve_all(hosts: Iterable[str]) -> dict[str, list[str]]:
    """Returns the IP addresses of each host, those of IPv4 first. A failed lookup has none."""
    resolved: dict[str, list[str]] = {host: [] for host in hosts}

    async def resolve(host: str) -> None:
        with trio.move_on_after(LIMIT_S), suppress(OSError, UnicodeError):
            rows = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            resolved[host] = sorted((str(row[4][0]) for row in rows), key=is_ipv6)

    async with trio.open_nursery() as nursery:
        for host in resolved:
            nursery.start_soon(resolve, host)
    return resolved


async def port(name: str, host: str, number: int) -> list[Finding]:
    """Checks that a TCP port accepts connections."""
    with trio.move_on_after(LIMIT_S), suppress(OSError, UnicodeError):
        async with await trio.open_tcp_stream(host, number):
            return [Finding(f"TCP to {name}", OK, f"{address_text(host, number)} is open")]
    return [
        Finding(
            f"TCP to {name}",
            PROBLEM,
            f"{address_text(host, number)} does not accept connections",
            f"start the node on that host, or allow {number}/tcp in the firewall",
        )
    ]

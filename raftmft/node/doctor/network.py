"""Names and ports of the members, as any process on this host finds them."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import trio

from raftmft.node.doctor.finding import OK, PROBLEM, Finding, judged
from raftmft.text.addresses import address_text

LIMIT_S, SLOW_DNS_S = 3.0, 1.0
Look = Callable[[], Awaitable[list[Finding]]]


async def at_once(looks: Iterable[Look]) -> list[Finding]:
    """What they find, in their order."""
    found: dict[int, list[Finding]] = {}

    async def one(place: int, look: Look) -> None:
        found[place] = await look()

    async with trio.open_nursery() as nursery:
        for place, look in enumerate(looks):
            nursery.start_soon(one, place, look)
    return [finding for place in sorted(found) for finding in found[place]]


async def dns(host: str) -> list[Finding]:
    """Nothing, if it is an address."""
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return []
    began = trio.current_time()
    with trio.move_on_after(LIMIT_S), suppress(OSError, UnicodeError):
        found = sorted({str(row[4][0]) for row in await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)})
        took_s = trio.current_time() - began
        return [judged("DNS", f"{host} is {', '.join(found)} ({1000 * took_s:.0f} ms)",
                       "relayed clients wait for it: check /etc/resolv.conf", warning=took_s > SLOW_DNS_S)]
    return [Finding("DNS", PROBLEM, f"{host} has no address", "add it to the DNS or to /etc/hosts")]


async def port(name: str, host: str, number: int) -> list[Finding]:
    """Whether anything takes a connection there."""
    with trio.move_on_after(LIMIT_S), suppress(OSError, UnicodeError):
        async with await trio.open_tcp_stream(host, number):
            return [Finding(f"TCP to {name}", OK, f"{address_text(host, number)} is open")]
    return [Finding(f"TCP to {name}", PROBLEM, f"{address_text(host, number)} takes no connection",
                    f"start the node there, or let {number}/tcp through the firewall")]

"""Decides whether a destination is reached through the host's proxy, and which destinations a proxy may be asked for.

A proxy resolves the target's name itself, because its rules usually refer to names. allowed_addresses.py therefore
cannot pin the address as it does for a direct connection. Its checks are applied to what the name resolves to on this
host. A name that does not resolve here is left to the proxy, because sites with a proxy often have no outside DNS,
unless the name itself denotes a refused address. outbound/resolver.py decides how long an answer is awaited.

A destination is dialed directly only if the settings say so, and never because the proxy has failed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import HOSTS_KEY
from raftmft.node.egress import allowed_addresses, lookups
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound.dialer import DialRoute
from raftmft.outbound.optional_proxy import OptionalProxy
from raftmft.outbound.proxy import MAX_HANDSHAKE_S, Proxy, ProxyError, parse, read_password
from raftmft.text import bypass
from raftmft.text.addresses import address_text

# URL parsers read a name that ends in a number as an IPv4 address.
_LOCAL_NAME = re.compile(
    r"(.+\.)?localhost|localhost\.localdomain|ip6-(localhost|loopback)"
    r"|metadata(\.google\.internal|\.goog)?|instance-data(\.ec2\.internal)?"
    r"|(.+\.)?(0x[0-9a-f]*|[0-9]+)"
)


async def route(machine: Machine | None, settings: Settings, host: str, port: int) -> DialRoute:
    """Returns how this host reaches a destination. Raises Failed, or allowed_addresses.Refused.

    Without a `machine`, any destination is allowed. The host's proxy always is, because no administrator of the cluster
    can choose it.
    """
    if not settings.proxy or bypass.has_name(settings.proxy_bypass, host):
        return DialRoute(await _resolve(machine, settings, host, port))
    addresses = await check_target(machine, settings, host, port)
    if bypass.has_addresses(settings.proxy_bypass, addresses):
        return DialRoute(addresses)
    return await route_of_proxy(settings, addresses)


async def route_of_proxy(settings: Settings, addresses: Sequence[str] = ()) -> DialRoute:
    """Returns the route through the host's proxy, unless the destination has `addresses` that it cannot reach."""
    proxy = parse(settings.proxy)
    assert proxy is not None
    try:
        of_proxy = await _addresses_of(proxy)
    except Failed as failure:
        raise Failed(f"the proxy {failure}") from None
    if allowed_addresses.are_local(addresses) and not allowed_addresses.are_local(of_proxy):
        return DialRoute(list(addresses))  # the proxy would connect to its own host instead
    if settings.proxy_password_file:
        password = await trio.to_thread.run_sync(_password, settings, abandon_on_cancel=True)
        proxy = replace(proxy, password=password)
    return DialRoute(of_proxy, proxy.secret_url)


def optional_proxy(settings: Settings) -> OptionalProxy:
    """Returns the host's proxy for OpenID Connect and traces."""
    return OptionalProxy(settings.proxy, settings.proxy_password_file, tuple(settings.proxy_bypass))


async def route_through(proxy: Proxy, machine: Machine | None, settings: Settings, host: str, port: int) -> DialRoute:
    """Like `route`, for the proxy of a webhook, whose address is checked too."""
    await check_target(machine, settings, host, port)
    try:
        of_proxy = await _addresses_of(proxy)
        if machine is not None:
            await allowed_addresses.check(machine, settings, proxy.host, proxy.port, of_proxy, has_proxy=True)
        return DialRoute(of_proxy, proxy.secret_url)
    except Failed as failure:
        raise type(failure)(f"the proxy {failure}") from None  # These messages begin with the address.


async def check_target(machine: Machine | None, settings: Settings, host: str, port: int) -> list[str]:
    """Returns the target's addresses, if this host knows any. Raises allowed_addresses.Refused."""
    if addresses := await lookups.in_time(host):
        if machine is not None:
            await allowed_addresses.check(machine, settings, host, port, addresses, has_proxy=True)
        return addresses
    name = host.lower().rstrip(".")
    if machine is not None and _LOCAL_NAME.fullmatch(name) and not allowed_addresses.is_listed(machine, host, port):
        raise allowed_addresses.Refused(
            f"the proxy could resolve {address_text(name, port)} to a loopback or metadata address; if that is "
            f"intended, add it to {HOSTS_KEY} with raftmft config set"
        )
    return []


async def open_tunnel(
    stream: trio.SocketStream, proxy: Proxy, host: str, port: int, *, limit_s: float = MAX_HANDSHAKE_S
) -> None:
    """Does in the event loop what `dialer.reach` does after it has reached a proxy. Raises ProxyError."""
    handshake = proxy.handshake(host, port)
    target = address_text(host, port)
    with trio.move_on_after(limit_s):
        request, size = next(handshake)
        while True:
            reply = b""
            with suppress(trio.BrokenResourceError):
                if request:
                    await stream.send_all(request)
                while len(reply) < size and (piece := await stream.receive_some(size - len(reply))):
                    reply += piece
            if len(reply) < size:
                raise proxy.broken(target)
            try:
                request, size = handshake.send(reply)
            except StopIteration:
                return
    raise proxy.broken(target, is_silent=True)


async def _resolve(machine: Machine | None, settings: Settings, host: str, port: int) -> list[str]:
    if machine is None:
        return await allowed_addresses.addresses_of(host)
    return await allowed_addresses.resolve(machine, settings, host, port)


def _password(settings: Settings) -> bytes:
    try:
        return read_password(settings.proxy_password_file)
    except ProxyError as error:
        raise Failed(f"{settings.name} {error}") from None


async def _addresses_of(proxy: Proxy) -> list[str]:
    return await lookups.in_time(proxy.host, is_essential=True) or await allowed_addresses.addresses_of(proxy.host)

"""Opens every TCP connection to an outside server, unless a library insists on opening its own.

It resolves names, and decides how long each address is tried, which options a socket has, and how a failure is worded.
`connect` blocks. An event loop does the same with `attempts` and `new_socket` (node/egress/).

The dialer does not decide which addresses are allowed. The node does that (node/egress/allowed_addresses.py), and only
the addresses that it has checked are dialed, never a name. If the node has chosen a proxy (node/egress/proxies.py), the
addresses are those of the proxy, which is asked for the name.
"""

from __future__ import annotations

import ipaddress
import os
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from raftmft.outbound.network import TransientError, reason_of
from raftmft.outbound.proxy import MAX_HANDSHAKE_S, Proxy, ProxyError, parse
from raftmft.text.addresses import address_text

MAX_ADDRESSES = 8
LIMITS_S = (3.0, 10.0)
"""The time for an address if the host has another one, and the time for the last address."""
KEEPALIVE_S = 30
"""Firewalls forget idle connections, such as FTP's control connection during a long transfer."""


class DialRoute(NamedTuple):
    """The IP addresses to dial for a server. They are those of the `proxy`, if there is one (`Proxy.secret_url`)."""

    addresses: list[str]
    proxy: str = ""

    def __repr__(self) -> str:
        return ", ".join(self.addresses) + (f" ({parse(self.proxy)})" if self.proxy else "")


Resolve = Callable[[str, int], DialRoute]
"""Returns the route to a host and port. Raises RaftmftError to refuse the host."""


def look_up(host: str) -> list[str]:
    """Returns all addresses of a host, or none if it cannot be resolved. It blocks, unless the host is an address."""
    with suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    return query(host) or []


def query(host: str) -> list[str] | None:
    """Like `look_up` for a name, but returns None if it remains unknown whether the name has addresses."""
    try:
        found = socket.getaddrinfo(host, 0, 0, socket.SOCK_STREAM)
    except OSError as error:
        return [] if error.errno in (socket.EAI_NONAME, socket.EAI_NODATA) else None
    except ValueError:
        return []
    return list(dict.fromkeys(str(entry[4][0]) for entry in found))


def route_to(host: str, port: int, resolve: Resolve | None) -> DialRoute:
    """Returns a route with at least one address. Raises TransientError, and whatever `resolve` raises."""
    if not (found := resolve(host, port) if resolve else DialRoute(look_up(host))).addresses:
        raise TransientError(f"the host name {host} cannot be resolved")
    return found


def attempts(addresses: Sequence[str], limits_s: tuple[float, float] = LIMITS_S) -> list[tuple[str, float]]:
    """Returns the addresses to try in turn, each with its time limit. There must be at least one."""
    *others, last = addresses[:MAX_ADDRESSES]
    return [*((address, limits_s[0]) for address in others), (last, limits_s[1])]


def new_socket[S: socket.socket](address: str, kind: type[S]) -> S:
    """Returns an unconnected socket for an IP address. Raises OSError."""
    with ExitStack() as on_failure:
        on_failure.enter_context(sock := kind(socket.AF_INET6 if ":" in address else socket.AF_INET))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_S)
        on_failure.pop_all()
    return sock


def connect(
    addresses: Sequence[str],
    port: int,
    finish: Callable[[socket.socket, str], socket.socket] = lambda sock, address: sock,
    *,
    limits_s: tuple[float, float] = LIMITS_S,
) -> socket.socket:
    """Connects to the first address that answers. Raises the OSError of the last one.

    `finish` gets the connection and its address, and may add TLS. If it raises OSError, the next address is tried.
    """

    def attempt(address: str, limit_s: float) -> socket.socket:
        with ExitStack() as on_failure:
            sock = on_failure.enter_context(new_socket(address, socket.socket))
            sock.settimeout(limit_s)
            sock.connect((address, port))
            sock.settimeout(limits_s[1])
            finished = finish(sock, address)
            on_failure.pop_all()
        return finished

    *others, last = attempts(addresses, limits_s)
    for other in others:
        with suppress(OSError):
            return attempt(*other)
    return attempt(*last)


def reach(
    route: DialRoute,
    host: str,
    port: int,
    finish: Callable[[socket.socket, str], socket.socket] = lambda sock, address: sock,
    *,
    tunnel_limit_s: float = MAX_HANDSHAKE_S,
) -> socket.socket:
    """Like `connect`, for a route. With a proxy, `finish` gets `host`, and a failure before that is a ProxyError."""
    if (proxy := parse(route.proxy)) is None:
        return connect(route.addresses, port, finish)
    try:
        sock = connect(route.addresses, proxy.port)
    except OSError as error:
        raise ProxyError(why_unreachable(str(proxy), error)) from None
    with ExitStack() as on_failure:
        _open_tunnel(on_failure.enter_context(sock), proxy, host, port, tunnel_limit_s)
        sock.settimeout(LIMITS_S[1])
        finished = finish(sock, host)
        on_failure.pop_all()
    return finished


def _open_tunnel(sock: socket.socket, proxy: Proxy, host: str, port: int, limit_s: float) -> None:
    handshake = proxy.handshake(host, port)
    deadline_s = time.monotonic() + limit_s

    def exchange(request: bytes, size: int) -> bytes:
        reply = b""
        try:
            if request:
                sock.sendall(request)
            while len(reply) < size:
                if (left_s := deadline_s - time.monotonic()) <= 0:
                    raise TimeoutError
                sock.settimeout(left_s)
                if not (piece := sock.recv(size - len(reply))):
                    raise ConnectionResetError
                reply += piece
        except OSError as error:
            raise proxy.broken(address_text(host, port), is_silent=isinstance(error, TimeoutError)) from None
        return reply

    with suppress(StopIteration):
        step = next(handshake)
        while True:
            step = handshake.send(exchange(*step))


def why_unreachable(server: str, error: OSError) -> str:
    """Returns the cause of a failure to connect, and the next step. The text begins with `server`, or the proxy."""
    if isinstance(error, ProxyError):
        return str(error)
    if isinstance(error, ConnectionRefusedError):
        return f"{server} refuses the connection; check the port, and that the server is running"
    if isinstance(error, TimeoutError):
        return f"{server} does not answer; check the address, and that firewalls admit the addresses of all nodes"
    reason = os.strerror(error.errno) if error.errno and error.errno > 0 else reason_of(error)
    return f"{server} cannot be reached ({reason}); check the address and the network"

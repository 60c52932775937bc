"""Opens every TCP connection to an outside server, unless a library insists on opening its own.

It resolves names, and decides how long each address is tried, which options a socket has, and how a failure is worded.
`connect` blocks. An event loop does the same with `attempts` and `new_socket` (node/egress/).

The dialer does not decide which addresses are allowed. The node does that (node/egress/allowed_addresses.py), and only
the addresses that it has checked are dialed, never a name.
"""

from __future__ import annotations

import ipaddress
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import TypeVar

from raftmft.outbound.network import TransientError, reason_of

S = TypeVar("S", bound=socket.socket)
Resolve = Callable[[str, int], list[str]]
"""Returns the IP addresses that may be dialed for a host and port. Raises RaftmftError to refuse the host."""

MAX_ADDRESSES = 8
LIMITS_S = (3.0, 10.0)
"""The time for an address if the host has another one, and the time for the last address."""
KEEPALIVE_S = 30
"""Firewalls forget idle connections, such as FTP's control connection during a long transfer."""


def look_up(host: str) -> list[str]:
    """Returns all addresses of a host, or none if it cannot be resolved. It blocks, unless the host is an address."""
    with suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    try:
        found = socket.getaddrinfo(host, 0, 0, socket.SOCK_STREAM)
    except (OSError, ValueError):
        return []
    return list(dict.fromkeys(str(entry[4][0]) for entry in found))


def addresses_of(host: str, port: int, resolve: Resolve | None) -> list[str]:
    """Returns at least one address. Raises TransientError, and whatever `resolve` raises."""
    if not (found := resolve(host, port) if resolve else look_up(host)):
        raise TransientError(f"the host name {host} cannot be resolved")
    return found


def attempts(addresses: Sequence[str], limits_s: tuple[float, float] = LIMITS_S) -> list[tuple[str, float]]:
    """Returns the addresses to try in turn, each with its time limit. There must be at least one."""
    *others, last = addresses[:MAX_ADDRESSES]
    return [*((address, limits_s[0]) for address in others), (last, limits_s[1])]


def new_socket(address: str, kind: type[S]) -> S:
    """Returns an unconnected socket for an IP address. Raises OSError."""
    with ExitStack() as on_failure:
        on_failure.enter_context(sock := kind(socket.AF_INET6 if ":" in address else socket.AF_INET))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_S)
        on_failure.pop_all()
    return sock


def connect(addresses: Sequence[str], port: int,
            finish: Callable[[socket.socket, str], socket.socket] = lambda sock, address: sock, *,
            limits_s: tuple[float, float] = LIMITS_S) -> socket.socket:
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


def why_unreachable(server: str, error: OSError) -> str:
    """Returns the cause of a failure to connect, and the next step. The text begins with `server`."""
    if isinstance(error, ConnectionRefusedError):
        return f"{server} refuses the connection; check the port, and that the server is running"
    if isinstance(error, TimeoutError):
        return f"{server} does not answer; check the address, and that firewalls admit the addresses of all nodes"
    reason = os.strerror(error.errno) if error.errno and error.errno > 0 else reason_of(error)
    return f"{server} cannot be reached ({reason}); check the address and the network"

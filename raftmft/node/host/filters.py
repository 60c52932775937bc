"""Makes the kernel drop packets before they reach a socket, with classic BPF (socket(7)).

Recent kernels allow that on TCP sockets only with CAP_NET_ADMIN, so callers must also work without a filter.
"""

from __future__ import annotations

import ctypes
import socket
import struct
from collections.abc import Sequence

import trio

Program = Sequence[tuple[int, int, int, int]]
_ATTACH = 26
_DETACH = 27
_LOAD_BYTE = 0x30
_IF_ANY_BIT = 0x45
_KEEP_BYTES = 0x06
_TCP_FLAGS_AT = 13
_SYN = 0x02

NEW_CONNECTIONS: Program = (
    (_LOAD_BYTE, 0, 0, _TCP_FLAGS_AT),
    (_IF_ANY_BIT, 0, 1, _SYN),
    (_KEEP_BYTES, 0, 0, 0),
    (_KEEP_BYTES, 0, 0, 1 << 30),
)
"""Drops SYN packets. Handshakes in progress complete, and new clients retry a second later."""
EVERYTHING: Program = ((_KEEP_BYTES, 0, 0, 0),)


def drop(sock: socket.socket | trio.socket.SocketType, what: Program) -> bool:
    """Attaches a filter to the socket. Returns False if the kernel or a sandbox forbids that."""
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in what))
    try:
        sock.setsockopt(socket.SOL_SOCKET, _ATTACH, struct.pack("HP", len(what), ctypes.addressof(code)))
    except OSError:
        return False
    return True


def drop_nothing(sock: socket.socket) -> None:
    """Removes the filter that `drop` attached."""
    sock.setsockopt(socket.SOL_SOCKET, _DETACH, 0)

"""Connected TCP sockets on loopback."""

from __future__ import annotations

import socket


def tcp_pair():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        one = socket.create_connection(listening.getsockname())
        one.setblocking(False)
        return one, listening.accept()[0]

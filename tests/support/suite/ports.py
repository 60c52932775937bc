"""Gives each test process its own block of ports, also when several runs share the machine."""

from __future__ import annotations

import functools
import os
import socket
from collections.abc import Iterator

from raftmft.cli.server.dev import PORTS, PORTS_VARIABLE, is_free

BLOCK = 1000
RESERVED = 500
"""The start of a block is for template clusters, whose ports must stay free while they are stopped."""

_claims: list[socket.socket] = []


@functools.cache
def claim() -> Iterator[int]:
    """Restricts `free_ports` and `raftmft dev` to a block that no other test process has. Returns its reserved ports.

    The claim is an abstract socket address, which the kernel releases when this process ends.
    """
    for low in range(PORTS[0], PORTS[1] - BLOCK + 1, BLOCK):
        lock = socket.socket(socket.AF_UNIX)
        try:
            lock.bind(f"\0raftmft-test-ports-{low}")
        except OSError:
            lock.close()
            continue
        _claims.append(lock)
        os.environ[PORTS_VARIABLE] = f"{low + RESERVED}-{low + BLOCK}"
        # Other programs, such as raftmft dev, claim no block.
        return (port for port in range(low, low + RESERVED) if is_free(port, allows_time_wait=True))
    raise RuntimeError("all blocks of test ports are in use; stop other test runs")


def own_address(last: int) -> str:
    """Returns a loopback address that no other test process uses, for servers whose port numbers are fixed."""
    claim()
    return f"127.1.{int(os.environ[PORTS_VARIABLE].partition('-')[0]) // BLOCK}.{last}"

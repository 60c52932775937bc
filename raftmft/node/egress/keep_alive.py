"""Keeps HTTP connections open for a moment after a request, so that the next one needs no handshake."""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass

import trio

from raftmft.node.egress.idle_pool import Entry, IdlePool

IDLE_S = 1.5
"""Shorter than the time after which common servers close an idle connection."""
MAX_IDLE = 128


@dataclass(slots=True, eq=False)
class PooledConnection:
    """A connection. `key` has everything that decided where it leads and how it was verified."""

    key: Hashable
    plain: trio.SocketStream
    stream: trio.abc.Stream


_IDLE = IdlePool[PooledConnection](MAX_IDLE, lambda link: not link.plain.socket.is_readable())


def take(key: Hashable) -> PooledConnection | None:
    """Returns an idle connection on which nothing has arrived. The caller must close it, or `keep` it."""
    return entry.resource if (entry := _IDLE.take(key)) else None


def keep(link: PooledConnection, idle_s: float = IDLE_S) -> None:
    """Closes the connection unless it is taken within this time."""
    removal = AsyncExitStack()
    removal.enter_context(suppress(OSError))
    removal.enter_context(link.plain.socket)
    _IDLE.keep(Entry(link.key, link, removal, trio.current_time() + idle_s))

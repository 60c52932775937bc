"""Keeps HTTP connections open for a moment after a request, so that the next one needs no handshake."""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

IDLE_S = 1.5
"""Shorter than the time after which common servers close an idle connection."""
MAX_IDLE = 128


@dataclass(slots=True, eq=False)
class PooledConnection:
    """A connection. `key` has everything that decided where it leads and how it was verified."""

    key: Hashable
    plain: trio.SocketStream
    stream: trio.abc.Stream
    idle: trio.CancelScope = field(default_factory=trio.CancelScope)


_IDLE = trio.lowlevel.RunVar[list[PooledConnection] | None]("idle HTTP connections", None)


def take(key: Hashable) -> PooledConnection | None:
    """Returns an idle connection on which nothing has arrived. The caller must close it, or `keep` it."""
    for link in reversed(links := _IDLE.get() or []):
        if link.key == key and not link.plain.socket.is_readable():
            links.remove(link)
            link.idle.cancel()
            return PooledConnection(key, link.plain, link.stream)
    return None


def keep(link: PooledConnection, idle_s: float = IDLE_S) -> None:
    """Closes the connection unless it is taken within this time."""
    if (links := _IDLE.get()) is None:
        _IDLE.set(links := [])
    links.append(link)
    if len(links) > MAX_IDLE:
        link.idle.cancel()
    trio.lowlevel.spawn_system_task(_expire, link, links, idle_s)


async def _expire(link: PooledConnection, links: list[PooledConnection], idle_s: float) -> None:
    try:
        with link.idle:
            await trio.sleep(idle_s)
    finally:
        with suppress(ValueError, OSError):  # it was taken
            links.remove(link)
            link.plain.socket.close()

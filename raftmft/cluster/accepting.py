"""Accepts connections from a listening socket, and keeps going when individual connections fail.

accept(2) reports three kinds of errors in the same way: a network error of the pending connection (Linux passes on
ENETUNREACH, EHOSTDOWN, EPROTO and others), a shortage of descriptors or memory, and an invalid listening socket. Only
the last kind is raised to the caller. The others are followed by a pause, because an immediate retry may fail again.
"""

from __future__ import annotations

import errno
import select
import socket

import trio

from raftmft.cluster.limited_log import TrioLimitedLog

PAUSE_S = 0.005
"""The pause after an error of a single connection. It is short because other connections are waiting."""
EXHAUSTED_PAUSE_S = 0.1
"""The pause when the process is out of file descriptors or memory."""
KEEPALIVE_OPTIONS = ((socket.TCP_KEEPIDLE, 60), (socket.TCP_KEEPINTVL, 60), (socket.TCP_KEEPCNT, 15))
"""Keepalive settings that detect a vanished peer after about 15 minutes, roughly as long as TCP retransmits."""
EXHAUSTED = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
_UNUSABLE = {errno.EBADF, errno.EINVAL, errno.ENOTSOCK, errno.EFAULT}

PeerAddress = tuple[str, int] | tuple[str, int, int, int]
"""The host and the port, followed by two more fields for IPv6."""


def keep_alive(sock: socket.socket) -> None:
    """Enables TCP keepalive. Connections accepted from a listening socket inherit the setting."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in KEEPALIVE_OPTIONS:
        sock.setsockopt(socket.IPPROTO_TCP, option, value)


def has_left(connection: socket.socket) -> bool:
    """Whether the peer has closed the connection, even if some of its data is unread."""
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


async def accept(
    listening: trio.socket.SocketType, error_log: TrioLimitedLog, where: str
) -> tuple[socket.socket, PeerAddress]:
    """Returns the next connection, in non-blocking mode, and the peer's address.

    Recoverable errors are logged with the prefix `where`. Raises OSError if `listening` itself is unusable. On
    cancellation, no connection has been accepted.
    """
    while True:
        try:
            connection, address = await listening.accept()
        except OSError as error:
            if error.errno in _UNUSABLE:
                raise
            error_log.say("%s: cannot accept a connection: %s", where, error.strerror)
            await trio.sleep(EXHAUSTED_PAUSE_S if error.errno in EXHAUSTED else PAUSE_S)
            continue
        bare = socket.socket(connection.family, connection.type, fileno=connection.detach())
        bare.setblocking(False)
        return bare, address


class Listener(trio.abc.Listener[trio.SocketStream]):
    """Adapts `accept` for `trio.serve_listeners`."""

    def __init__(self, listening: socket.socket, error_log: TrioLimitedLog, where: str) -> None:
        self._listening = trio.socket.from_stdlib_socket(listening)
        self._error_log = error_log
        self._where = where

    async def accept(self) -> trio.SocketStream:
        """Returns the next connection."""
        connection, _ = await accept(self._listening, self._error_log, self._where)
        return trio.SocketStream(trio.socket.from_stdlib_socket(connection))

    async def aclose(self) -> None:
        """Closes the listening socket."""
        self._listening.close()
        await trio.lowlevel.checkpoint()

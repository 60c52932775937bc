"""The port that members dial. The first bytes identify a control link, a client link, or a gateway of the pool."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from contextlib import ExitStack

from raftmft.gateway.members import ControlLink, Members
from raftmft.gateway.pool import Pool
from raftmft.gateway.sockets import Address, peek, read_exactly
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.wire.gateway import MAGIC, POOL_MAGIC, TICKET_SIZE

log = logging.getLogger(__name__)

MAX_UNIDENTIFIED = 128
"""Limits the connections that have not yet proved a key or a ticket. A further one replaces the oldest."""
IDENTIFY_LIMIT_S = 5.0
DEFER_ACCEPT_S = 5
"""A member speaks first, so the kernel can keep silent connections to itself."""
TLS_HANDSHAKE = b"\x16"


class MemberPort:
    """Identifies the connections to the member port, and passes them to `members` or `pool`."""

    def __init__(self, members: Members, context: ssl.SSLContext, pool: Pool) -> None:
        self._members = members
        self._context = context
        self._pool = pool
        self._unidentified: dict[asyncio.Timeout, None] = {}
        self._refusals = LimitedLog(log)

    async def serve(self, connection: socket.socket, peer: Address) -> None:
        """Takes ownership of a connection."""
        loop = asyncio.get_running_loop()
        if len(self._unidentified) >= MAX_UNIDENTIFIED:
            oldest = next(iter(self._unidentified))
            del self._unidentified[oldest]
            if not oldest.expired():
                oldest.reschedule(loop.time())
        timeout = asyncio.timeout(IDENTIFY_LIMIT_S)
        try:
            with ExitStack() as unless_taken:
                unless_taken.enter_context(connection)
                async with timeout:
                    self._unidentified[timeout] = None
                    if await self._identify(connection):
                        unless_taken.pop_all()
        except ssl.SSLError:
            self._refusals.say(
                "refused a connection from %s to the member port, because it lacks the key for this "
                "gateway's token; if that is a member, run raftmft gateway token",
                peer[0],
                extra=fields(address=peer[0]),
            )
        except OSError as error:
            log.debug(
                "a connection from %s to the member port failed: %s",
                peer[0],
                str(error) or "timed out",
                extra=fields(address=peer[0]),
            )
        finally:
            self._unidentified.pop(timeout, None)

    async def _identify(self, connection: socket.socket) -> bool:
        """Returns whether the connection has a new owner."""
        if await peek(connection, 1) == TLS_HANDSHAKE:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: ControlLink(self._members), socket.socket(fileno=connection.detach()), ssl=self._context
            )
            return True
        if (magic := await read_exactly(connection, len(MAGIC))) == POOL_MAGIC:
            return await self._pool.accept(connection)
        ticket = await read_exactly(connection, TICKET_SIZE)
        return magic == MAGIC and self._members.tickets.resolve(ticket, connection)

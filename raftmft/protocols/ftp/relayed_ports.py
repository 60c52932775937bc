"""The server's side of a relayed session: asks the entry for its data connections (data_links.py)."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from raftmft.protocols.ftp import data_links, data_ports
from raftmft.protocols.ftp.data_links import CONNECT, EPSV, OK, PASV, DataLinkMessage
from raftmft.protocols.ftp.data_ports import DataPortError

ANSWER_LIMIT_S = 15.0
"""How long the entry may take to provide a link, or to answer on it, in addition to its wait for the client."""
TRANSFER_LIMIT_S = data_ports.CONNECT_LIMIT_S + ANSWER_LIMIT_S
NO_ENTRY = "The node that relays this session does not answer; try again."


class RelayedPort:
    """A data connection that the entry has been asked for. It is used like a PassivePort."""

    def __init__(self, link: socket.socket) -> None:
        self._link = link
        self.port = 0
        self.advertised = ""

    async def request(self, message: DataLinkMessage) -> None:
        """Sends the request, and waits for the number of a passive port. Raises DataPortError."""
        async with self._step(ANSWER_LIMIT_S):
            self._link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            data_links.send(self._link, message)
            if message.kind != CONNECT:
                _, self.port, self.advertised = await self._answer()

    def expect(self, direction: bytes) -> None:
        """Tells the entry that the transfer has begun, as UPLOAD or DOWNLOAD."""
        with suppress(OSError):  # the answer has the reason
            self._link.send(direction)

    async def connection(self) -> socket.socket:
        """Returns a socket with the client's stream, which the caller then owns. Raises DataPortError."""
        async with self._step(data_ports.MAX_PORT_S + TRANSFER_LIMIT_S):
            await self._answer()
        connection = socket.socket(fileno=self._link.detach())
        connection.setblocking(False)
        return connection

    def release(self) -> None:
        """Like `close`, but keeps the descriptor, so that it may be called while `connection` is waiting."""
        with suppress(OSError):
            self._link.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Releases the entry's port, and closes a connection that `connection` has not returned."""
        self._link.close()

    async def _answer(self) -> DataLinkMessage:
        answer = await data_links.receive(self._link)
        if answer.kind != OK:
            raise DataPortError(answer.text)
        return answer

    @asynccontextmanager
    async def _step(self, limit_s: float) -> AsyncIterator[None]:
        """Closes the link on any failure, and on cancellation."""
        try:
            async with asyncio.timeout(limit_s):
                yield
        except BaseException as error:
            self.close()
            if isinstance(error, OSError):
                raise DataPortError(NO_ENTRY) from None
            raise


class RelayedPorts:
    """Has the unused data link of one session. Its coroutines raise DataPortError."""

    def __init__(self) -> None:
        self._unused: asyncio.Queue[socket.socket] = asyncio.Queue(1)

    def offer(self, link: socket.socket) -> None:
        """Takes ownership of a new link. The entry has given up any earlier one that is still unused."""
        self.close()
        link.setblocking(False)
        self._unused.put_nowait(link)

    def close(self) -> None:
        """Closes the unused link."""
        if self._unused.full():
            self._unused.get_nowait().close()

    async def listen(self, *, needs_address: bool) -> RelayedPort:
        """Opens a passive port on the entry."""
        return await self._request(DataLinkMessage(PASV if needs_address else EPSV))

    async def connect(self, host: str, port: int) -> RelayedPort:
        """Makes the entry connect to the client."""
        return await self._request(DataLinkMessage(CONNECT, port, host))

    async def _request(self, message: DataLinkMessage) -> RelayedPort:
        try:
            async with asyncio.timeout(ANSWER_LIMIT_S):
                port = RelayedPort(await self._unused.get())
        except TimeoutError:
            raise DataPortError(NO_ENTRY) from None
        await port.request(message)
        return port

"""The entry's side of a relayed session: makes the data connections that the server asks for (data_links.py).

The entry ends no TLS, reads no command and knows no user. It applies its own passive range, advertised address and
rules for active mode, exactly as for a session that it serves itself.
"""

from __future__ import annotations

import asyncio
import logging
import math
import socket
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing, suppress

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ftp import data_links, data_ports, limits
from raftmft.protocols.ftp.control import keep_alive
from raftmft.protocols.ftp.data_links import CONNECT, DOWNLOAD, EPSV, FAILED, OK, PASV, UPLOAD, DataLinkMessage
from raftmft.protocols.ftp.data_ports import DataPortError, PassivePort
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.pump import ClosePolicy, Pump, Pumps

DIAL_LIMIT_S = 5.0
FIRST_PAUSE_S = 0.1
LONGEST_PAUSE_S = 3.0
LINK_KEEPALIVE_S = 60.0
MAX_DATA_CONNECTIONS = limits.MAX_CLOSING + 2
"""For each session. Beyond that, the server has given up the oldest one."""
ORPHAN_STALL_S = 30.0
"""How long data connections may make no progress after the control connection has ended."""
PATIENT_S = 2 * limits.STALL_LIMIT_S
"""The server's own limit comes first."""

_UPLOAD = ClosePolicy(PATIENT_S, PATIENT_S, PATIENT_S, holds_fin_s=0.25)
"""If the entry closed its link first, each file would occupy one of its outgoing ports for a minute (TIME_WAIT)."""
_DOWNLOAD = _UPLOAD._replace(proves_delivery=True, holds_fin_s=math.inf)
"""The client's FIN reaches the server only when the whole stream is delivered."""
_PROXIED_DOWNLOAD = _DOWNLOAD._replace(holds_fin_s=0)
"""Behind a load balancer, it is the server that holds back its FIN (downloads.py)."""
_undialed = LimitedLog(logging.getLogger(__name__))


def forwarding_pump(pumps: Pumps, connection: socket.socket, link: socket.socket, *, is_proxied: bool) -> Pump:
    """Joins a data connection with a link to the entry of its session, which repeats the server's direction."""
    return Pump(pumps, connection, link, _UPLOAD, choices=_policies(is_proxied))


def _policies(is_proxied: bool) -> dict[bytes, ClosePolicy]:
    return {UPLOAD: _UPLOAD, DOWNLOAD: _PROXIED_DOWNLOAD if is_proxied else _DOWNLOAD}


class EntrySession:
    """One session, whose control connection `control` relays.

    `dial` returns a new, non-blocking data link, or raises OSError or RaftmftError.
    """

    def __init__(
        self,
        pumps: Pumps,
        control: Pump,
        settings: FtpSettings,
        client: AcceptedClient,
        dial: Callable[[], Awaitable[socket.socket]],
        listen: Callable[..., Awaitable[PassivePort]] = data_ports.listen,
    ) -> None:
        self._pumps = pumps
        self._control = control
        self._settings = settings
        self._client = client
        self._dial = dial
        self._listen = listen
        self._policies = _policies(client.is_proxied)
        self._data: list[Pump] = []

    async def run(self) -> None:
        """Returns when all connections of the session have ended. Cancellation resets the data connections."""
        try:
            async with asyncio.TaskGroup() as group:
                serving = group.create_task(self._serve_requests())
                await asyncio.wait([self._control.ended])
                serving.cancel()
            delivered = None  # A transfer may outlast QUIT.
            while self._data and delivered != (delivered := sum(pump.delivered for pump in self._data)):
                await asyncio.wait([pump.ended for pump in self._data], timeout=ORPHAN_STALL_S)
        finally:
            for pump in self._data:
                pump.close()

    async def _serve_requests(self) -> None:
        """Each request replaces the previous one, so a session has at most one port."""
        async with asyncio.TaskGroup() as group:
            opening = None
            while True:
                link, request = await self._next_request()
                if opening is not None:
                    opening.cancel()
                opening = group.create_task(self._open(link, request))
                opening.add_done_callback(lambda _, link=link: link.close())  # type: ignore[misc]

    async def _next_request(self) -> tuple[socket.socket, DataLinkMessage]:
        pause_s = FIRST_PAUSE_S
        while True:
            with ExitStack() as on_failure:
                try:
                    async with asyncio.timeout(DIAL_LIMIT_S):
                        link = on_failure.enter_context(await self._dial())
                except (OSError, RaftmftError) as error:
                    _undialed.say(
                        "FTP client %s: cannot reach the member that serves it: %s",
                        self._client.address,
                        str(error) or "timed out",
                        extra=fields(address=self._client.address),
                    )
                else:
                    with suppress(OSError):  # usually, the session is ending
                        keep_alive(link, LINK_KEEPALIVE_S)
                        request = await data_links.receive(link)
                        on_failure.pop_all()
                        return link, request
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)

    async def _open(self, link: socket.socket, request: DataLinkMessage) -> None:
        with suppress(OSError):  # the server has closed the link
            try:
                if request.kind in (PASV, EPSV):
                    await self._accept(link, needs_address=request.kind == PASV)
                elif request.kind == CONNECT:
                    self._join(link, await data_ports.connect(self._settings, self._client, request.text, request.port))
            except DataPortError as error:
                data_links.send(link, DataLinkMessage(FAILED, text=str(error)))

    async def _accept(self, link: socket.socket, *, needs_address: bool) -> None:
        """Opens a passive port, and joins the client's connection with the link."""
        loop = asyncio.get_running_loop()
        direction = b""

        def read_link() -> None:
            nonlocal direction
            try:
                if (direction := link.recv(1)) in self._policies:
                    port.expect()
                else:
                    port.close()
            except BlockingIOError:
                pass
            except OSError:
                port.close()

        with closing(await self._listen(self._settings, self._client, needs_address=needs_address)) as port:
            data_links.send(link, DataLinkMessage(OK, port.port, port.advertised))
            loop.add_reader(link.fileno(), read_link)
            try:
                connection = await port.connection()
            finally:
                loop.remove_reader(link.fileno())
        self._join(link, connection, direction, port.on_forwarded)

    def _join(
        self,
        link: socket.socket,
        connection: socket.socket,
        direction: bytes = b"",
        on_forwarded: Callable[[Pump], None] | None = None,
    ) -> None:
        """`direction` is empty unless the transfer has already begun."""
        policy = self._policies.get(direction)
        try:
            if on_forwarded is not None:
                connection.sendall(direction)
            data_links.send(link, DataLinkMessage(OK))
        except OSError:
            connection.close()
            raise
        self._data = [pump for pump in self._data if not pump.ended.done()]
        if len(self._data) >= MAX_DATA_CONNECTIONS:
            self._data.pop(0).close()
        # An ABOR must not be overtaken by the close_notify that would publish the upload.
        self._data.append(
            Pump(
                self._pumps,
                connection,
                socket.socket(fileno=link.detach()),
                policy or _UPLOAD,
                choices=None if policy else self._policies,
                after=self._control,
                repeats_choice=on_forwarded is not None,
            )
        )
        if on_forwarded is not None:
            on_forwarded(self._data[-1])

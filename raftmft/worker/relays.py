"""Runs the relays that the node hands over. It is imported for the first one, and needs nothing from the cluster."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from raftmft.core.protocols import FTPS, HTTPS
from raftmft.files.node_link import NodeLink
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.pump import ClosePolicy, Pump, Pumps
from raftmft.store import descriptors
from raftmft.wire.worker.handover import NewRelay
from raftmft.wire.worker.relays import RelayEnded, SignDataLink

if TYPE_CHECKING:
    from raftmft.protocols.ftp.settings import FtpSettings


class Relays:
    """The relays of one worker. The end of each is reported to the node."""

    def __init__(self, link: NodeLink, ftp_settings: Callable[[], FtpSettings]) -> None:
        self._link = link
        self._ftp_settings = ftp_settings
        self._pumps = Pumps(descriptors.are_few)
        self._cuts: dict[int, Callable[[], object]] = {}
        self._refusals = LimitedLog(logging.getLogger(__name__))
        self._latest = 0
        self._cut_early: set[int] = set()

    def begin(self, message: NewRelay, sockets: list[socket.socket]) -> None:
        """Takes ownership of the client's and the target's socket. The kernel may have dropped some of them."""
        number = message.relay
        self._latest = max(self._latest, number)
        if len(sockets) != 2 or descriptors.are_few(sockets[1].fileno()):
            self._refusals.say(
                "cannot relay %s: this worker is running out of file descriptors (raise ulimit -n or LimitNOFILE=)",
                message.address,
                extra=fields(address=message.address),
            )
            self._cut_early.add(number)
        if number in self._cut_early:
            self._cut_early.discard(number)
            for sock in sockets:
                sock.close()
            self._ended(number)
            return
        client, target = sockets
        pump = Pump(self._pumps, client, target, ClosePolicy(proves_delivery=message.protocol == HTTPS))
        if message.protocol == FTPS:
            task = asyncio.create_task(self._serve_ftp(message, pump, client, target))
            self._cuts[number] = task.cancel
            task.add_done_callback(lambda _: self._ended(number, pump))
        else:
            self._cuts[number] = pump.close
            pump.ended.add_done_callback(lambda _: self._ended(number))

    def cut(self, number: int) -> None:
        """Resets all connections of a relay."""
        if number > self._latest:
            self._cut_early.add(number)
        elif number in self._cuts:
            self._cuts[number]()

    def _ended(self, number: int, pump: Pump | None = None) -> None:
        if pump is not None:
            pump.close()
        self._cuts.pop(number, None)
        self._link.notify(RelayEnded(number))

    async def _serve_ftp(self, message: NewRelay, control: Pump, client: socket.socket, target: socket.socket) -> None:
        from raftmft.protocols.ftp.control import keep_alive
        from raftmft.protocols.ftp.entry import EntrySession

        settings = self._ftp_settings()
        try:
            keep_alive(client, settings.keepalive_s)
            dial = partial(
                _dial, target.family, target.getpeername(), lambda: self._link.request(SignDataLink(message.relay))
            )
        except OSError:  # one side has already gone
            return
        who = AcceptedClient(message.address, 0, 0, server_host=message.server_host, is_proxied=message.is_proxied)
        await EntrySession(self._pumps, control, settings, who, dial).run()


async def _dial(family: int, address: tuple[str, int], sign: Callable[[], Awaitable[bytes]]) -> socket.socket:
    """Returns a new data link to a member's peer port. Raises OSError or RaftmftError."""
    loop = asyncio.get_running_loop()
    preface = await sign()
    link = socket.socket(family)
    try:
        if descriptors.are_few(link.fileno()):
            raise OSError("this worker is running out of file descriptors (raise ulimit -n or LimitNOFILE=)")
        link.setblocking(False)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await loop.sock_connect(link, address)
        await loop.sock_sendall(link, preface)
    except BaseException:
        link.close()
        raise
    return link

"""The members that are connected to a gateway: their control links, their offers, and the choice among them."""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import NamedTuple, cast

from raftmft.gateway.cluster_choice import POSTPONEMENT, REFUSAL, ClusterChoice
from raftmft.gateway.tickets import Tickets
from raftmft.logs.lines import fields
from raftmft.protocols.pump import Pump
from raftmft.text.display import clipped
from raftmft.wire import gateway as wire
from raftmft.wire.frames import FrameError
from raftmft.wire.gateway import Decline, Goodbye, Hello, Message, Offer, Open, Report, Rules, Welcome

log = logging.getLogger(__name__)

QUIET_S = 2.5 * wire.HEARTBEAT_S
"""A member that has been silent for this long is chosen only if there is no other."""
MAX_REASON_CHARS = 300


class Banned(Exception):
    """The cluster has banned the client's address."""


class Declined(ConnectionError):
    """The member cannot serve at the moment. It may be asked again after its next offer."""


class Carried(NamedTuple):
    """A client's connection: its client link, the client's HOST:PORT, and this host's address that it has dialed."""

    link: socket.socket
    address: str
    dialed_host: str


class Member:
    """A member, from its first control link until that has been down for LOST_S. `pumps` are its clients."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.link: ControlLink | None = None
        self.pumps: dict[Pump, Carried] = {}
        self.expiry: asyncio.TimerHandle | None = None


class ControlLink(asyncio.Protocol):
    """A TLS connection whose peer has proved the members' key. `asked` counts the clients that were sent to it."""

    def __init__(self, members: Members) -> None:
        self._members = members
        self._reader = wire.MessageReader()
        self._loop = asyncio.get_running_loop()
        self.member: Member | None = None
        self.rules = Rules()
        self.offer = Offer()
        self.asked = 0
        self.heard_s = self._loop.time()
        self.tickets: set[bytes] = set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Greets the member."""
        self.transport = cast(asyncio.Transport, transport)
        self._members.links.add(self)
        self.send(Hello(self._members.secret))

    def data_received(self, data: bytes) -> None:
        """Handles the member's messages."""
        self.heard_s = self._loop.time()
        try:
            for message in self._reader.feed(data):
                self._members.handle(self, message)
        except FrameError as error:
            log.warning("a member sent invalid data: %s", error)
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Stops sending clients to the member."""
        self._members.forget(self)

    def send(self, message: Message) -> None:
        """Queues a message. The queue is bounded by MAX_OPENING and SILENCE_S."""
        if not self.transport.is_closing():
            self.transport.write(wire.encode(message))


class Members:
    """`on_change` is called when the rules or the offered protocols may have changed."""

    def __init__(
        self, secret: bytes, clusters: ClusterChoice, on_change: Callable[[], None], *, lost_s: float = wire.LOST_S
    ) -> None:
        self.secret = secret
        self._clusters = clusters
        self._on_change = on_change
        self.lost_s = lost_s
        self._loop = asyncio.get_running_loop()
        self.links: set[ControlLink] = set()
        self.rules = Rules()
        self._members: dict[str, Member] = {}
        self._last_reason = ""
        self.tickets = Tickets()

    def connected(self) -> list[ControlLink]:
        """Returns the links of the members that have accepted this gateway."""
        return [member.link for member in self._members.values() if member.link is not None]

    def send_report(self, report: Report) -> None:
        """Sends the heartbeat, and closes the links that are silent."""
        for link in list(self.links):
            if self._loop.time() - link.heard_s > wire.SILENCE_S:
                link.transport.abort()
            else:
                link.send(report)

    def candidates(self, protocol: str, tried: Collection[Member]) -> list[Member]:
        """Returns the members that could serve a client, the least loaded one first."""
        now_s = self._loop.time()

        def order(link: ControlLink) -> tuple[bool, int, float, int]:
            offer = link.offer
            score = offer.score + offer.step * (link.asked - offer.handled)
            return now_s - link.heard_s > QUIET_S, offer.ranks[protocol], score, link.asked

        able = [link for link in self.connected() if protocol in link.offer.ranks and link.member not in tried]
        return [link.member for link in sorted(able, key=order) if link.member is not None]

    async def open(self, member: Member, request: Open) -> socket.socket:
        """Sends the request with a new ticket, and returns the client link. Raises OSError or Banned.

        The caller sets the time limit. After a cancellation, the ticket is refused.
        """
        link = member.link
        ticket = secrets.token_bytes(wire.TICKET_SIZE)
        if link is None or len(link.tickets) >= request.max_opening:
            raise ConnectionError("it is not connected" if link is None else "too many clients are waiting for it")
        link.tickets.add(ticket)
        link.asked += request.worker is None
        link.send(replace(request, ticket=ticket))
        try:
            return await self.tickets.link_of(ticket)
        finally:
            link.tickets.discard(ticket)

    def handle(self, link: ControlLink, message: Message) -> None:
        """Handles a message of a member."""
        match message:
            case Goodbye(reason):
                if reason != self._last_reason:
                    log.error("the cluster refuses this gateway: %s", clipped(reason, MAX_REASON_CHARS))
                self._last_reason = reason
                link.transport.abort()
                if link.member is not None:
                    self._give_up(link.member)
            case Welcome() if link.member is None:
                self._welcome(link, message)
            case Rules():
                link.rules = message
            case Offer() if link.member is not None:
                before = link.offer
                link.offer = message
                rules = link.rules if message.ranks else self.rules  # without a quorum, its own may be outdated
                if rules != self.rules or before.ranks.keys() != message.ranks.keys():
                    self.rules = rules
                    self._on_change()
            case Decline(ticket, is_banned=True):
                self.tickets.resolve(ticket, Banned())
            case Decline(ticket):
                link.offer = replace(link.offer, ranks={})
                self.tickets.resolve(ticket, Declined("it declined the connection"))

    def _objection(self, cluster_id: str) -> str | None:
        """The choice of a cluster is final, so it waits until the disconnected members have returned or expired."""
        is_in_use = bool(self._members)
        if is_in_use and not self.connected() and self._clusters.is_new(cluster_id):
            return POSTPONEMENT
        return None if self._clusters.accepts(cluster_id, is_in_use=is_in_use) else REFUSAL

    def _welcome(self, link: ControlLink, welcome: Welcome) -> None:
        if objection := self._objection(welcome.cluster_id):
            link.send(Goodbye(objection))
            link.transport.close()
            return
        self._last_reason = ""
        member = link.member = self._members.setdefault(welcome.member_id, Member(welcome.name))
        previous = member.link
        member.link = link
        if previous is not None:
            previous.transport.abort()
        if member.expiry is not None:
            member.expiry.cancel()
        log.info("member %s has connected", member.name, extra=fields(member=member.name))

    def forget(self, link: ControlLink) -> None:
        """Handles the end of a control link. Transfers continue for `lost_s`, in case the member connects again."""
        self.links.discard(link)
        for ticket in list(link.tickets):
            self.tickets.resolve(ticket, Declined("its control link has ended"))
        if (member := link.member) is not None and member.link is link:
            log.warning("member %s has disconnected", member.name, extra=fields(member=member.name))
            member.link, member.expiry = None, self._loop.call_later(self.lost_s, self._give_up, member)
            self._on_change()

    def _give_up(self, member: Member) -> None:
        """Resets the clients of a member that is gone, so that they can resume without waiting for TCP to time out."""
        self._members = {key: other for key, other in self._members.items() if other is not member}
        for pump in list(member.pumps):
            pump.close()

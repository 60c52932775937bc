"""The UDP socket and the clock that drive coordination/swim.py (liveness) and wire/gossip.py (authentication).

Sending never blocks. A datagram that cannot be sent immediately is dropped, which SWIM tolerates. Host names are
resolved in threads: at startup, again after a failure, and every RESOLVE_EVERY_S, so that a member is found after its
address changes.

If a member did not answer the last ping, the next one is also sent over the control link and is answered the same way.
When a firewall blocks UDP, no member is declared dead, load reports still arrive, and `without_udp` reports the
problem.

The pings also measure packet loss and round trips. The kernel stamps each datagram when it arrives, and both members
subtract the time that it then waited for them, so a busy event loop does not look like distance.
"""

from __future__ import annotations

import errno
import ipaddress
import logging
import random
import socket
import struct
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

import trio

from raftmft.coordination.packet_loss import LossMeter
from raftmft.coordination.round_trips import RoundTrips
from raftmft.coordination.swim import (
    Chance,
    LoadReport,
    Membership,
    MemberView,
    Outgoing,
    SwimEvent,
    SwimMessageKind,
    SwimTiming,
)
from raftmft.logs.lines import fields
from raftmft.polling import Poller
from raftmft.text.addresses import address_text
from raftmft.wakeups import repeat
from raftmft.wire.gossip import MAX_DATAGRAM, GossipCodec

log = logging.getLogger(__name__)

TICK_S = 0.1
RESOLVE_EVERY_S = 30.0
RESOLVE_FAILED_EVERY_S = 1.0
RESOLVE_TIMEOUT_S = 5.0
BLOCKED_AFTER = 10
"""UDP is reported as blocked after this many consecutive responses that arrived only over the control link."""
BURST = 64
"""The number of datagrams that are read before yielding to other tasks."""
ERROR_PAUSE_S = 0.05
BUFFER_BYTES = 1 << 20
MAX_WAITED_S = 5.0
"""If a datagram seems to have waited longer, the clock has probably been set, and its timestamp is ignored."""
_SO_TIMESTAMP = 29  # Python does not export Linux's constant
_TIMEVAL = struct.Struct("ll")
_STAMP_BYTES = socket.CMSG_SPACE(_TIMEVAL.size)
_CLOSED = {errno.EBADF, errno.ENOTSOCK, errno.EINVAL}

Directory = Callable[[], Mapping[str, tuple[str, int]]]
"""Returns the current members, including this one, as a mapping from member id to host and gossip port."""
Watcher = Callable[[str, str], None]
"""Called on the event loop with a member id and "alive", "suspect", "dead", or "load" (a new load report)."""


class Gossip:
    """This member's gossip endpoint. Use it only from the trio event loop. Its synchronous methods never block."""

    def __init__(
        self,
        me: str,
        bind: tuple[str, int],
        key: bytes,
        directory: Directory,
        *,
        incarnation: int | None = None,
        timing: SwimTiming | None = None,
        chance: Chance | None = None,
        by_link: Callable[[str, bytes], object] = lambda member, datagram: None,
        poller: Poller | None = None,
        tick_s: float = TICK_S,
        resolve_failed_every_s: float = RESOLVE_FAILED_EVERY_S,
    ) -> None:
        """`bind` is the host and UDP port to listen on (0 for any free port, see `port`). `key` is the cluster key."""
        self._me = me
        self._bind = bind
        self._directory = directory
        self._by_link = by_link
        self._poller = poller or Poller()
        self.tick_s = tick_s
        self.resolve_failed_every_s = resolve_failed_every_s
        self.is_cut_off = False  # in a drill
        self._unanswered: set[str] = set()
        """The members whose last ping has not been answered over UDP."""
        self._answers_by_link: Counter[str] = Counter()
        self._membership = Membership(
            me,
            incarnation=time.time_ns() // 1_000_000 if incarnation is None else incarnation,
            chance=chance or random.SystemRandom(),
            timing=timing,
            round_trip_s=lambda member: self.round_trips.known_s.get(member, 0.0),
        )
        self._codec = GossipCodec(me, key, is_new_load=self._membership.is_new_load)
        self.round_trips = RoundTrips()
        self.losses = LossMeter()
        self._addresses: dict[str, tuple[str, int]] = {}
        self._named: set[tuple[str, int]] = set()
        """The addresses that have a host name."""
        self._resolved: dict[tuple[str, int], tuple[str, int]] = {}
        self._unresolvable: set[str] = set()
        self._watchers: list[Watcher] = []
        self._socket: socket.socket | None = None
        self.lost: Counter[str] = Counter()
        """Counts the datagrams that could not be sent or received, by reason (an errno name, or "unresolved")."""
        self._refresh_members()

    @property
    def port(self) -> int:
        """The bound port once `run` has started, and the requested port before that."""
        return self._bind[1] if self._socket is None else self._socket.getsockname()[1]

    @property
    def dropped(self) -> Counter[str]:
        """Counts the received datagrams that were rejected, by reason (wire/gossip.py)."""
        return self._codec.dropped

    def rekey(self, key: bytes) -> None:
        """Switches to a new cluster key. Datagrams that use any other key are rejected."""
        self._codec.rekey(key)

    def set_load(self, load: LoadReport) -> None:
        """Sets the load that this member reports, starting with its next datagram."""
        self._membership.set_load(load)
        self._publish()

    def announce(self, load: LoadReport) -> None:
        """Sets this member's load and sends it to every member immediately."""
        self.set_load(load)
        for to, message in self._membership.announcement():
            self._send_datagram(to, self._codec.encode(to, message))
            if to in self._unanswered:
                self._by_link(to, self._codec.encode(to, message))

    def without_udp(self) -> list[str]:
        """Returns the members that respond over their control link but not over UDP."""
        return [member for member, answers in self._answers_by_link.items() if answers >= BLOCKED_AFTER]

    async def answers_by_udp(self, member: str, within_s: float) -> bool:
        """Pings `member` and returns whether it responds over UDP within `within_s`."""
        with trio.move_on_after(within_s):
            self._unanswered.add(member)
            while member in self._unanswered:
                self._send([(member, self._membership.ping(member))])
                await trio.sleep(self.tick_s)
            return True
        return False

    def came_by_link(self, _: str, datagram: bytes) -> None:
        """Handles a datagram that another member sent over the control link, through its `by_link`."""
        self._take(datagram, by_link=True)

    def view(self) -> Mapping[str, MemberView]:
        """Returns each member's `state` (alive, suspect or dead), `load` (None if unreported) and `load_age_s`."""
        return self._membership.view()

    def state_of(self, member: str) -> str | None:
        """Returns "alive", "suspect" or "dead", or None for an unknown member."""
        return self._membership.state_of(member)

    def load_of(self, member: str) -> LoadReport | None:
        """Returns the member's last reported load, or None if it has not reported one."""
        return self._membership.load_of(member)

    def subscribe(self, watcher: Watcher) -> Callable[[], None]:
        """Calls `watcher`, which must not raise or block, on every change. Returns a function that unsubscribes."""
        self._watchers.append(watcher)

        def unsubscribe() -> None:
            if watcher in self._watchers:
                self._watchers.remove(watcher)

        return unsubscribe

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Gossips until cancelled, and then closes the socket. Raises OSError if the port cannot be bound."""
        family, bind = await _resolve_bind(self._bind)
        raw = socket.socket(family, socket.SOCK_DGRAM)
        try:
            raw.setblocking(False)
            if family == socket.AF_INET6:
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
                raw.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
            with suppress(OSError):
                raw.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMP, 1)
            raw.bind(bind)
            self._socket = raw
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._resolve_names)
                nursery.start_soon(self._receive, raw)
                nursery.start_soon(self._follow_clock)
                task_status.started()
        finally:
            self._socket = None
            raw.close()

    async def _follow_clock(self) -> None:
        self._tick()
        await repeat(self.tick_s, self._tick)

    def _tick(self) -> None:
        self._refresh_members()
        now = trio.current_time()
        self._send(self._membership.tick(now))
        for member in self.round_trips.due(now, self._is_alive) + self.losses.due(now, self._is_alive):
            self._send([(member, self._membership.ping(member))])
        self._publish()

    def _is_alive(self, member: str) -> bool:
        return self.state_of(member) == "alive"

    async def _receive(self, raw: socket.socket) -> None:
        while True:
            try:
                await self._poller.watch(raw.fileno(), partial(self._receive_burst, raw)).wait()
            except OSError as error:  # an ICMP error of an earlier send, or no buffers: the socket still works
                if error.errno in _CLOSED:
                    raise
                self._lose(error)
                await trio.sleep(ERROR_PAUSE_S)

    def _receive_burst(self, raw: socket.socket) -> None:
        for _ in range(BURST):
            try:
                datagram, stamps, _, _ = raw.recvmsg(MAX_DATAGRAM + 1, _STAMP_BYTES)
            except BlockingIOError:
                return
            if not self.is_cut_off:
                self._take(datagram, waited_s=_waited_s(stamps))

    def _take(self, datagram: bytes, *, by_link: bool = False, waited_s: float = 0.0) -> None:
        now = trio.current_time()
        send = self._by_link if by_link else self._send_datagram
        received = self._codec.decode(datagram, self._addresses, now)
        for to, reply in received.replies:
            send(to, reply)
        sender = received.sender
        message = received.message
        if message is None:
            return
        if message.kind is SwimMessageKind.ACK:
            self._answered(sender, by_link)
            if message.subject == sender:
                round_trip_s = self.round_trips.answered(sender, message.number, now, waited_s + received.held_s)
                if not by_link:
                    self.losses.answered(sender, message.number, now, round_trip_s)
        for to, response in self._membership.receive(sender, message, now):
            held_s = waited_s + trio.current_time() - now if message.kind is SwimMessageKind.PING else 0.0
            send(to, self._codec.encode(to, response, held_s))
        self._publish()

    def _answered(self, member: str, by_link: bool) -> None:
        if not by_link:
            self._unanswered.discard(member)
            del self._answers_by_link[member]
        elif member in self._unanswered:
            self._answers_by_link[member] += 1
            if self._answers_by_link[member] == BLOCKED_AFTER:
                log.warning(
                    "gossip: member %s answers by TCP but not by UDP: firewall? See raftmft doctor",
                    member,
                    extra=fields(member=member),
                )

    def _send(self, outgoing: Outgoing) -> None:
        for to, message in outgoing:
            datagram = self._codec.encode(to, message)
            now = trio.current_time()
            self._send_datagram(to, datagram)
            if message.kind is SwimMessageKind.PING:
                self.round_trips.sent(to, message.number, now)
                self.losses.sent(to, message.number)
                if to in self._unanswered:
                    self._by_link(to, self._codec.encode(to, message))
                self._unanswered.add(to)

    def _send_datagram(self, to: str, datagram: bytes) -> None:
        wanted = self._addresses.get(to)
        address = None if wanted is None else self._resolved.get(wanted)
        if address is None or self._socket is None or self.is_cut_off:
            self.lost["unresolved"] += 1
            return
        host, port = address
        try:
            if self._socket.family == socket.AF_INET6 and ":" not in host:
                host = f"::ffff:{host}"  # a socket on "::" reaches IPv4 members under their mapped addresses
            self._socket.sendto(datagram, (host, port))
        except OSError as error:
            self._lose(error)

    def _lose(self, error: OSError) -> None:
        self.lost[errno.errorcode.get(error.errno or 0, "other")] += 1

    def _publish(self) -> None:
        events = self._membership.take_events()
        if not events:
            return
        for event in events:
            self._log(event)
            for watcher in tuple(self._watchers):
                watcher(event.member, event.what)

    def _log(self, event: SwimEvent) -> None:
        if event.what != "load" and event.member in self._addresses:
            log.log(
                logging.INFO if event.what == "alive" else logging.WARNING,
                "gossip: member %s is %s",
                event.member,
                event.what,
                extra=fields(member=event.member),
            )

    def _refresh_members(self) -> None:
        """Updates the members from the directory. Numeric addresses do not need to be resolved."""
        addresses = dict(self._directory())
        addresses.pop(self._me, None)
        if addresses == self._addresses:
            return
        for member in self._addresses.keys() - addresses.keys():
            self._codec.forget(member)
            self._unanswered.discard(member)
            del self._answers_by_link[member]
        self._addresses = addresses
        self._named = {(host, port) for host, port in addresses.values() if not _is_numeric(host)}
        self._resolved |= {address: address for address in addresses.values() if address not in self._named}
        for gone in self._resolved.keys() - set(addresses.values()):
            del self._resolved[gone]
        self._membership.set_members(addresses)
        self.round_trips.set_members(addresses)
        self.losses.set_members(addresses)

    async def _resolve_names(self) -> None:
        """Resolves the members' host names periodically, one at a time."""
        due: dict[tuple[str, int], float] = {}
        while True:
            due = {address: due.get(address, 0.0) for address in self._named}
            # A member that answers only over its control link may have a new address.
            doubtful = {self._addresses.get(member) for member in self._answers_by_link}
            for address, at in due.items():
                if trio.current_time() >= at or address in doubtful:
                    found = await self._resolve(address)
                    due[address] = trio.current_time() + (RESOLVE_EVERY_S if found else self.resolve_failed_every_s)
            await repeat(self.resolve_failed_every_s, lambda: bool(self._named))

    async def _resolve(self, address: tuple[str, int]) -> bool:
        """Resolves a host name, keeping the last known address on failure. Returns whether an address is known."""
        assert self._socket is not None
        host, port = address
        try:
            with trio.fail_after(RESOLVE_TIMEOUT_S):
                found = await trio.socket.getaddrinfo(
                    host, port, self._socket.family, socket.SOCK_DGRAM, flags=socket.AI_V4MAPPED
                )
        except (OSError, UnicodeError, trio.TooSlowError) as error:
            if host not in self._unresolvable:
                self._unresolvable.add(host)
                log.warning(
                    "gossip: the host name %s cannot be resolved (%s)",
                    host,
                    str(error) or "no answer in time",
                    extra=fields(address=address_text(host, port)),
                )
            return address in self._resolved
        self._unresolvable.discard(host)
        if address in self._addresses.values():
            _, _, _, _, (numeric_host, *_) = found[0]
            self._resolved[address] = (str(numeric_host), port)
        return True


async def _resolve_bind(bind: tuple[str, int]) -> tuple[socket.AddressFamily, tuple[str, int]]:
    """Returns the address family and numeric address to bind to. Raises OSError."""
    host, port = bind
    found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE)
    family, _, _, _, (numeric_host, *_) = found[0]
    return family, (str(numeric_host), port)


def _waited_s(stamps: list[tuple[int, int, bytes]]) -> float:
    """Returns how long ago the datagram with this ancillary data arrived, or 0.0 if that is unknown."""
    if not stamps:
        return 0.0
    _, _, timeval = stamps[0]
    if len(timeval) != _TIMEVAL.size:
        return 0.0
    seconds, microseconds = _TIMEVAL.unpack(timeval)
    waited_s: float = time.time() - seconds - microseconds / 1e6
    return waited_s if 0 < waited_s < MAX_WAITED_S else 0.0


def _is_numeric(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True

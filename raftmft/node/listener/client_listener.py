"""Where SFTP connections come in: which client it is, whether it may try, which member serves it.

In this order, and each step within a bound: the PROXY header, which a trusted balancer must send and nobody else is
asked for; bans, closed without a byte; the rate of the client's address, which delays before it refuses; the early drop
while many have not logged in (sshd's MaxStartups); then the member is picked, and the socket goes to a local worker or
the stream is relayed. All of that counts in the time in which a client must have logged in, wherever it does.

If this node has no quorum or no valid boot epoch, the connection is relayed to a member that has both. If there is none
within PATIENCE_S, it is refused before authentication with SSH_MSG_DISCONNECT, SERVICE_NOT_AVAILABLE
(docs/contract.md, promise 7).
"""

from __future__ import annotations

import logging
import random
import select
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress

import trio

from raftmft.cluster.accepting import accept
from raftmft.cluster.limited_log import LimitedLog
from raftmft.core.identity.credentials.bans import Address, Network, covers, parse_host
from raftmft.logs.lines import fields
from raftmft.node.host import filters
from raftmft.node.listener import early_drop
from raftmft.node.listener.origins import Origins
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.listener.throttle import AddressRates, drop_chance
from raftmft.node.workers.workers import Worker, Workers
from raftmft.store import descriptors
from raftmft.wire.frames import FrameError
from raftmft.wire.proxy_header import MAX_BYTES, HeaderReader
from raftmft.wire.refusal import NO_QUORUM, refusal

log = logging.getLogger(__name__)

MAX_CONNECTIONS = 4000
"""Accepted connections that are being handed over, refused or relayed at once; more wait in the kernel's backlog."""
MAX_DELAYED = 1000
"""Connections that wait because their address makes too many; further ones are refused."""
PROXY_LIMIT_S = 5.0
"""Within this a trusted balancer must have sent its header."""
PATIENCE_S = 3.0
LOOK_AGAIN_S = 0.05
REFUSAL_LIMIT_S = 2.0
CLOSING_S = 0.3
"""In this time a handshake that has begun is over, and the other members have heard that this one stops."""
LASTING_S = 5.0
"""A relayed connection that is younger will mostly end in the time that a stop gives it."""
MAX_LINGERING = 16
"""Connections over the limit of open files that wait until the client has read why; others may lose it in a reset."""
TOO_MANY = "too many clients are logging in: try again in a moment"
_WHY = {"banned": "closing connections from banned addresses, most recently from %s",
        "proxy": "the trusted load balancer at %s sent no valid PROXY header: %s",
        "rate": "refusing connections that exceed login.rate_per_address, most recently from %s",
        "dropped": "too many clients have not logged in yet (login.max_startups); dropped a connection from %s",
        "files": "this process has hardly any open files left (raise ulimit -n or LimitNOFILE=); refused %s",
        "slow": "the connection from %s timed out before a worker accepted it"}


class ClientListener:
    """`choose` names the member for a new connection, but none of those given (None: nobody can serve it); `relay`
    carries one to another member, owning it: when that member answers it asks, once, for the seconds that the client
    has left to log in, and tells them; it raises OSError, with the connection open and unread, if the member does not.
    `can_serve` returns whether this node could commit a login now.
    """

    def __init__(self, me: str, workers: Workers, rules: ListenerPolicy,
                 choose: Callable[[Collection[str]], str | None],
                 relay: Callable[[socket.socket, str, str, Callable[[], float]], Awaitable[None]],
                 draw: Callable[[], float] = random.random, can_serve: Callable[[], bool] = lambda: True) -> None:
        self._me, self._workers, self._rules, self._choose, self._relay = me, workers, rules, choose, relay
        self._draw, self._can_serve = draw, can_serve
        self._open = True
        self._listener: trio.socket.SocketType | None = None
        self._accepting = trio.CancelScope()
        self._relayed_at: dict[trio.CancelScope, float] = {}
        self._rates = AddressRates()
        self._delayed = self._deciding = self._lingering = 0
        self.origins = Origins(workers)
        self._held: dict[trio.CancelScope, Address | None] = {}
        self._says = {what: LimitedLog(log, logging.INFO if what == "banned" else logging.WARNING) for what in _WHY}
        self._unaccepted, self._untaken = LimitedLog(log), LimitedLog(log)
        self.accepted = self.refused = self.relayed = 0
        self.counts: Counter[str] = Counter()
        """Closed connections by reason, the keys of _WHY."""

    @property
    def half_open(self) -> int:
        """Connections on this node that have not logged in: those in hand, and those that workers have. One relayed
        elsewhere counts there.
        """
        return self._deciding + sum(worker.waiting for worker in self._workers.live.values())

    def lasting_relays(self) -> int:
        """Connections that have been passed on to other members for more than LASTING_S."""
        return sum(trio.current_time() - began > LASTING_S for began in self._relayed_at.values())

    async def close(self) -> None:
        """Closes the port so that nobody is reset: whoever has connected is served, and all others hear "connection
        refused", at which clients and balancers go to their next address. No more sessions begin here.
        """
        if self._listener is not None:
            with suppress(OSError):
                filters.drop(self._listener, filters.NEW_CONNECTIONS)
            await trio.sleep(CLOSING_S)
            backlog = select.poll()
            backlog.register(self._listener.fileno(), select.POLLIN)
            with trio.move_on_after(PATIENCE_S):
                while backlog.poll(0):
                    await trio.sleep(LOOK_AGAIN_S)
        self._open = False
        self._accepting.cancel()

    async def emptied(self) -> None:
        """Returns when nothing is held or relayed here any more."""
        while self._held:
            await trio.sleep(LOOK_AGAIN_S)

    def cut(self, network: Network) -> None:
        """Closes what is held or relayed here for clients of a network (a new ban)."""
        for scope, address in list(self._held.items()):
            if covers(network, address):
                scope.cancel()

    async def run(self, listener: trio.socket.SocketType) -> None:
        """Accepts until `close`, and returns when the last connection is over."""
        self._listener = listener
        async with trio.open_nursery() as nursery:
            with self._accepting:
                await self._accept(listener, nursery)
            listener.close()

    async def _accept(self, listener: trio.socket.SocketType, nursery: trio.Nursery) -> None:
        slots = trio.Semaphore(MAX_CONNECTIONS)
        while True:
            await slots.acquire()
            connection, address = await accept(listener, self._unaccepted, "the SFTP port")
            self.accepted += 1
            if descriptors.are_few(connection.fileno()):
                slots.release()
                self._closes("files", format_address((address[0], address[1])))
                nursery.start_soon(self._refuse_one_more_file, connection)
                continue
            nursery.start_soon(self._serve, connection, (address[0], address[1]), slots)

    async def arrived(self, connection: socket.socket, address: tuple[str, int], left_s: float, by: str = "") -> None:
        """A connection that the member `by` relayed here; `address` is the client's, and `left_s` what that member left
        it to log in: never more than a client of this door would have. It is never sent on, so that no connection goes
        in circles. If it cannot be served here it is closed without a word, and that member tries another.
        """
        try:
            client = format_address(address)
            if not await self._is_let_in(connection, client) or self._worker() is None or not self._can_serve():
                return
            with self._decide():
                await self._here(connection, client, trio.current_time() + min(left_s, self._rules.limit_s()), by)
        finally:
            connection.close()

    async def _serve(self, connection: socket.socket, peer: tuple[str, int], slots: trio.Semaphore) -> None:
        limit_s = self._rules.limit_s()
        client = format_address(peer)
        try:
            with trio.move_on_after(limit_s) as scope:
                self._held[scope] = parse_host(client)
                given = await self._client(connection, peer)
                if given is None:
                    return
                client = format_address(given)
                self._held[scope] = parse_host(client)
                if not await self._waits_its_turn(client) or not await self._is_let_in(connection, client):
                    return
                await self._pick(connection, client, scope)
            if scope.cancelled_caught and trio.current_time() >= scope.deadline:
                self._closes("slow", client)
        finally:
            self._held.pop(scope, None)
            connection.close()
            slots.release()

    async def _pick(self, connection: socket.socket, client: str, scope: trio.CancelScope) -> None:
        deadline = scope.deadline

        def left_s() -> float:
            scope.deadline = float("inf")  # the target counts from here on, and a session lasts as long as it does
            return deadline - trio.current_time()

        tried: set[str] = set()
        while True:
            with self._decide():
                target = await self._target(tried)
            if target is None or target == self._me:
                break
            tried.add(target)
            self.relayed += 1
            self._relayed_at[scope] = trio.current_time()
            try:
                await self._relay(connection, client, target, left_s)
                return
            except OSError as error:
                self.relayed -= 1
                scope.deadline = deadline
                self._untaken.say("member %s did not accept a connection (%s); trying another", target, error,
                                  extra=fields(member=target, address=client))
            finally:
                del self._relayed_at[scope]
        with self._decide():
            if target is None:
                await self.refuse(connection)
            else:
                await self._here(connection, client, deadline)

    # --- may it try? ------------------------------------------------------------------------------
    async def _client(self, connection: socket.socket, peer: tuple[str, int]) -> tuple[str, int] | None:
        """Whose connection it is. None: a trusted balancer did not say it in time and form."""
        host = parse_host(peer[0])
        if not any(covers(network, host) for network in self._rules.trusted()):
            return peer
        try:
            with trio.fail_after(PROXY_LIMIT_S):
                return await _read_proxy_header(connection) or peer
        except trio.TooSlowError:
            self._closes("proxy", format_address(peer), f"timed out after {PROXY_LIMIT_S:g} s")
        except (FrameError, OSError) as error:
            self._closes("proxy", format_address(peer), error)
        return None

    async def _waits_its_turn(self, client: str) -> bool:
        """False if the address makes too many connections. A banned one is not even counted."""
        address = parse_host(client)
        if address is None or self._rules.is_banned(address):
            return True
        wait_s = self._rates.take(address, self._rules.rate_per_address(), trio.current_time())
        if wait_s == 0:
            return True
        if wait_s is None or self._delayed >= MAX_DELAYED:
            self._closes("rate", client)
            return False
        with self._delay():
            await trio.sleep(wait_s)
        return True

    async def _is_let_in(self, connection: socket.socket, client: str) -> bool:
        """False if the client is banned (nothing is answered) or dropped (it is told why)."""
        if self._rules.is_banned(parse_host(client)):
            self._closes("banned", client)
            return False
        if await self._has_place() or await self._has_place(early_drop.FRESH_S):
            return True
        self._closes("dropped", client)
        _turn_away(connection, TOO_MANY)
        return False

    async def _has_place(self, wait_s: float = 0) -> bool:
        """Whether one more may try to log in, if need be in place of another one."""
        if wait_s:
            if self._delayed >= MAX_DELAYED:
                return False
            with self._delay():
                await trio.sleep(wait_s)
        chance = drop_chance(self.half_open, self._rules.startups())
        if chance == 0 or self._draw() >= chance:
            return True
        found = early_drop.longest(self._workers.live.values(), self._rules.limit_s(), trio.current_time())
        if found is None:
            return False
        worker, number = found
        address, _ = worker.half_open.pop(number)
        self._closes("dropped", address)
        await worker.kill_half_open([number], TOO_MANY)
        return True

    def _closes(self, why: str, address: str, *values: object) -> None:
        self.counts[why] += 1
        self._says[why].say(_WHY[why], address, *values, extra=fields(address=address, reason=why))

    @contextmanager
    def _delay(self) -> Iterator[None]:
        self._delayed += 1
        try:
            yield
        finally:
            self._delayed -= 1

    # --- who serves it? ---------------------------------------------------------------------------
    @contextmanager
    def _decide(self) -> Iterator[None]:
        self._deciding += 1
        try:
            yield
        finally:
            self._deciding -= 1

    async def _target(self, tried: Collection[str]) -> str | None:
        """The member that serves the next session. An election takes a moment, so "nobody" is only believed after
        PATIENCE_S.
        """
        with trio.move_on_after(PATIENCE_S):
            while (target := self._choose(tried)) is None:
                await trio.sleep(LOOK_AGAIN_S)
            return target
        return None

    def _worker(self) -> Worker | None:
        return self._workers.least_loaded() if self._open else None

    async def _here(self, connection: socket.socket, client: str, deadline: float, by: str = "") -> None:
        self.origins.note(client, by)
        worker = self._worker()
        if worker is None:
            await self.refuse(connection)
            return
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await worker.hand_over(connection, client, deadline)
        except OSError as error:
            log.warning("worker %d did not accept a connection: %s", worker.number, error,
                        extra=fields(worker=worker.number, address=client))
            connection.close()

    async def _refuse_one_more_file(self, connection: socket.socket) -> None:
        text = "too many connections: try again in a moment"
        if self._lingering < MAX_LINGERING:
            self._lingering += 1
            try:
                await self.refuse(connection, text)
            finally:
                self._lingering -= 1
        else:
            _turn_away(connection, text)
            connection.close()

    async def refuse(self, connection: socket.socket, text: str = NO_QUORUM) -> None:
        """Says why, then closes; a client that does not read costs at most REFUSAL_LIMIT_S."""
        self.refused += 1
        with trio.move_on_after(REFUSAL_LIMIT_S):
            try:
                stream = trio.SocketStream(trio.socket.from_stdlib_socket(connection))
                await stream.send_all(refusal(text))
                await stream.send_eof()
                while await stream.receive_some(4096):
                    pass  # read what the client sends, so that the close is no reset that eats our message
            except (trio.BrokenResourceError, trio.ClosedResourceError, OSError):
                pass
        connection.close()


def format_address(address: tuple[str, int]) -> str:
    """HOST:PORT, with brackets around IPv6; IPv4 in IPv6's clothes as IPv4, as which it is banned and counted."""
    host, port = str(parse_host(address[0]) or address[0]), address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def _read_proxy_header(connection: socket.socket) -> tuple[str, int] | None:
    """The client's address, None if the connection is the balancer's own. Exactly the header is taken."""
    reader = HeaderReader()
    while reader.header is None:
        try:
            seen = connection.recv(MAX_BYTES, socket.MSG_PEEK)
        except BlockingIOError:
            await trio.lowlevel.wait_readable(connection)
            continue
        if not seen:
            raise FrameError("the connection ended")
        # What was looked at and is the header's is there to be taken whole; an incomplete header is taken all, so that
        # the next look waits for more of it.
        connection.recv(reader.feed(seen))
        await trio.lowlevel.checkpoint()
    return reader.header.client


def _turn_away(connection: socket.socket, text: str) -> None:
    """Says why as far as that needs no waiting: there may be very many to say it to."""
    try:
        connection.send(refusal(text), socket.MSG_DONTWAIT)
        connection.shutdown(socket.SHUT_WR)
        # Mostly its banner: left unread, our message would be lost in a reset.
        connection.recv(4096, socket.MSG_DONTWAIT)
    except OSError:
        pass

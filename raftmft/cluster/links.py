"""Peer links for control traffic: one TLS connection per pair of members, for small, latency-sensitive messages.

The member with the greater id dials. A newer connection replaces an older one, unless its greeting reveals a clone. An
isolated member also dials out of turn (dialling.py). If two members dial each other at the same time, both keep the
link that was dialed in turn.

`send` never blocks. On an idle link, a message goes directly to the kernel, and messages sent inside `with together`
are combined into one write per member. Data that the kernel does not accept is queued for the link's writer. While that
queue exceeds CONGESTED_BYTES, large messages are refused, because clients can cause them faster than a slow line
carries them. A link whose queue still reaches MAX_BUFFER_BYTES is dropped. Raft and requests tolerate lost messages.

Messages are received in callbacks of the poller (polling.py), so a message costs no task switch.

Both sides send pings unless they have just sent something else, and a link that is silent for SILENCE_LIMIT_S is
dropped. If this process was itself paused, the peer gets more time, because its pings may be waiting unread.

Requests (`request`, `handle`) use the same link. Each link handles at most MAX_REQUESTS of the peer's requests at a
time.

After RETIRE_BYTES, a link is replaced to renew its TLS keys. The member that dialed it announces a successor (SUCCEED)
and dials again. Later messages use the new link, which is read only after LAST has arrived on the old one. The old link
stays open for LINGER_S to receive outstanding responses. No message is lost or reordered, and no link failure is
reported.
"""

from __future__ import annotations

import logging
import random
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

import trio

from raftmft.cluster.dialling import ALONE_S, DialSchedule
from raftmft.cluster.hello import (
    DIAL_TIMEOUT_S,
    Directory,
    LocalIdentity,
    PeerRefused,
    PeerRemovedUs,
    PeerUnreachable,
    dial,
)
from raftmft.cluster.tls import RETIRE_BYTES, PeerTlsStream
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.polling import Poller
from raftmft.text.addresses import address_text
from raftmft.wakeups import beat, next_beat, repeat
from raftmft.wire import peer
from raftmft.wire.frames import NONSENSE, FrameError, FrameReader

PING_PERIOD_S = 0.5
SILENCE_LIMIT_S = 2.5
HEARD_WITHIN_S = 3 * PING_PERIOD_S
"""A member that has been silent for this long counts as unreachable, although its link may stay open."""
MAX_BUFFER_BYTES = 64 << 20
CONGESTED_BYTES = 16 << 20
SMALL_BYTES = 1400
"""A congested link still accepts frames of this size, such as heartbeats, votes and acknowledgments."""
MAX_WRITE_BYTES = 1 << 20
BACKOFF_MIN_S = 0.05
MEMBERS_PERIOD_S = 0.5
MAX_REQUESTS = 64
REQUEST_TIMEOUT_S = 5.0
LOOK_AT_KEYS_S = 5.0
"""How often the dialing member checks whether a link has carried RETIRE_BYTES."""
WORN_OUT_BYTES = 2 * RETIRE_BYTES
"""A link that could not be replaced is dropped after this much data."""
LINGER_S = 30.0
"""Longer than the timeout of any request."""
SUCCEED = "link.succeed"

log = logging.getLogger(__name__)

OnMessage = Callable[[str, bytes], None]
Handler = Callable[[str, dict[str, Any]], Awaitable[object]]
Addresses = Callable[[], Mapping[str, tuple[str, int]]]
"""Returns the other members' peer addresses, as a mapping from member id to (host, port)."""

_PING = peer.encode_control(peer.PING, b"")
_LAST = peer.encode_control(peer.LAST, b"")


class RequestFailed(RaftmftError):
    """The peer reported that the request failed. The message gives its reason in one line."""


class RequestLost(RaftmftError):
    """No response arrived. The peer may or may not have executed the request."""


class PeerLinks:
    """This member's control links. `run` must be running, and `serve` is the listener's `on_control`.

    `on_up(member)`, `on_down(member)` and message callbacks are called synchronously and must not block. A callback
    that raises FrameError for a malformed message drops the link. Any other exception is a bug and stops the node.

    While `dial_all()` is true, this member dials all others, because its address has changed and they still dial the
    old one. `on_removed()` is called when a listed member reports that this member was removed. The report is needed
    because the entry that removes a member also disconnects it, so it may never see that entry committed.
    """

    def __init__(
        self,
        me: LocalIdentity,
        addresses: Addresses,
        directory: Directory,
        *,
        on_up: Callable[[str], None] = lambda member: None,
        on_down: Callable[[str], None] = lambda member: None,
        dial_all: Callable[[], bool] = lambda: False,
        voters: Callable[[], tuple[str, ...]] = tuple,
        on_removed: Callable[[], object] = lambda: None,
        poller: Poller | None = None,
        dial_timeout_s: float = DIAL_TIMEOUT_S,
        look_at_keys_s: float = LOOK_AT_KEYS_S,
        linger_s: float = LINGER_S,
        alone_s: float = ALONE_S,
    ) -> None:
        self._poller = poller or Poller()
        self.dial_timeout_s = dial_timeout_s
        self.look_at_keys_s = look_at_keys_s
        self.linger_s = linger_s
        self._me = me
        self._addresses = addresses
        self._directory = directory
        self._on_up = on_up
        self._on_down = on_down
        self._dial_all = dial_all
        self._on_removed = on_removed
        self._links: dict[str, _Link] = {}
        self._dialling: dict[str, trio.CancelScope] = {}
        self._callbacks: dict[str, OnMessage] = {}
        self._handlers: dict[str, Handler] = {SUCCEED: self._expect_successor}
        self._asked: dict[int, _OpenRequest] = {}
        self._next_seq = 0
        self._schedule = DialSchedule(me.member, voters, alone_s=alone_s)
        self._changed = trio.Event()
        self.together = _Together()
        self.counts: Counter[str] = Counter()

    # --- public interface ---------------------------------------------------------------------------------------------
    def on_message(self, kind: str, callback: OnMessage) -> None:
        """Registers `callback(member, body)` for all messages of this kind. Call it once per kind, before `run`."""
        assert kind not in self._callbacks and kind not in (peer.PING, peer.ASK, peer.ANSWER, peer.LAST), kind
        self._callbacks[kind] = callback

    def handle(self, op: str, handler: Handler) -> None:
        """Registers `handler(member, args)` for `op`. Its RaftmftError or ValueError is the peer's RequestFailed."""
        assert op not in self._handlers, op
        self._handlers[op] = handler

    def connected(self) -> frozenset[str]:
        """Returns the members to which a link is up."""
        return frozenset(self._links)

    def hears(self, member: str) -> bool:
        """Returns whether the member is reachable: its link is up and delivered data within HEARD_WITHIN_S.

        A busy member is reachable, but a suspended or partitioned one is not. The result may be wrongly False just
        after this process was paused.
        """
        link = self._links.get(member)
        return link is not None and trio.current_time() - link.heard_at <= HEARD_WITHIN_S

    def send(self, member: str, kind: str, body: bytes) -> bool:
        """Sends or queues a message, in order and without blocking.

        Returns False if there is no link, or it is congested or has just been dropped. True does not guarantee
        delivery.
        """
        link = self._links.get(member)
        if link is None:
            return False
        if self.together.links is None:
            return link.add(peer.encode_control(kind, body)) and link.flush()
        self.together.links[link] = None
        return link.add(self.together.frame(kind, body))

    async def request(
        self, member: str, op: str, args: dict[str, Any] | None = None, *, timeout_s: float = REQUEST_TIMEOUT_S
    ) -> Any:
        """Sends a request to `member`, and returns the result of its handler for `op`.

        Raises PeerUnreachable if the request was not sent, RequestFailed if the peer refused it or failed, and
        RequestLost if the link broke or `timeout_s` passed. After RequestLost or cancellation, the request may have
        been executed.
        """
        link = self._links.get(member)
        seq = self._next_seq
        self._next_seq += 1
        if link is None or not link.send(peer.encode_control(peer.ASK, peer.encode_ask(seq, op, args or {}))):
            problem = "behind a congested link" if link is not None and link.is_congested else "not connected"
            raise PeerUnreachable(f"{member} is {problem}: see `raftmft status`")
        request = self._asked[seq] = _OpenRequest(link, done=trio.Event())
        try:
            with trio.move_on_after(timeout_s):
                await request.done.wait()
        finally:
            del self._asked[seq]
        if request.answer is None:
            if link.down:
                raise RequestLost(f"the link to {member} broke during the request {op}")
            raise RequestLost(f"{member} did not answer {op} in {timeout_s:g} s")
        status, value = request.answer
        if status != peer.OK:
            raise RequestFailed(f"{member}: {value}")
        return value

    def cut_off(self, member: str) -> None:
        """Closes the link to `member` immediately. It is reopened only if the directory still lists the member."""
        if link := self._links.get(member):
            self._drop(link, "cut off")

    def refresh(self) -> None:
        """Closes the links whose certificates are not listed. Call it whenever members or addresses change."""
        self._changed.set()
        listed = self._directory()
        for current in list(self._links.values()):
            for link in (current.older, current):
                if link is not None and listed.get(link.fingerprint) != link.member:
                    self._drop(link, "no longer listed")

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Maintains the links that this member dials, until cancelled. All links are then closed."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(repeat, MEMBERS_PERIOD_S, lambda: self._changed.set())
                task_status.started()
                while True:
                    self._changed = trio.Event()
                    wanted = self._schedule.wanted(
                        trio.current_time(), self._addresses(), self._links, is_moved=self._dial_all()
                    )
                    for member in wanted - set(self._dialling):
                        self._dialling[member] = trio.CancelScope()
                        nursery.start_soon(self._keep_dialling, member, self._dialling[member])
                    for member in set(self._dialling) - wanted:
                        if member not in self._links or member not in self._addresses():
                            self._dialling[member].cancel()
                    await self._changed.wait()
        finally:
            for link in list(self._links.values()):
                self._drop(link, "stopping")

    async def serve(self, member: str, stream: PeerTlsStream) -> None:
        """Serves `stream`, which `member` opened, as the link to that member. Closes it when the link goes down."""
        await self._serve(member, stream, is_in_turn=not self._schedule.is_mine(member))

    # --- internals ----------------------------------------------------------------------------------------------------
    async def _serve(self, member: str, stream: PeerTlsStream, *, is_in_turn: bool) -> None:
        if older := self._links.get(member):
            if older.is_in_turn and not is_in_turn and trio.current_time() - older.opened_at < self.dial_timeout_s:
                return  # both sides dialed at the same time, and the peer keeps the same link
            if trio.current_time() > older.successor_expected_until:
                self._drop(older, "replaced by a newer connection")
        link = _Link(member, stream, is_in_turn)
        try:
            async with trio.open_nursery() as nursery:
                link.scope = nursery.cancel_scope
                self._links[member] = link
                if older is None or older.down:
                    self._on_up(member)
                else:
                    older.hand_over(link, self.linger_s)
                nursery.start_soon(self._guarded, link, link.write)
                nursery.start_soon(self._guarded, link, link.watch)
                await self._guarded(link, lambda: self._read(link, nursery))
                nursery.cancel_scope.cancel()
        finally:
            self._drop(link, "closed")

    async def _keep_dialling(self, member: str, scope: trio.CancelScope) -> None:
        is_in_turn = self._schedule.is_mine(member)
        with scope:
            backoff_s = BACKOFF_MIN_S
            last_error = ""
            try:
                while (address := self._addresses().get(member)) is not None:
                    if member in self._links:  # already linked, so there is no need to dial
                        if not is_in_turn:
                            return
                        await beat(MEMBERS_PERIOD_S)
                        continue
                    try:
                        stream = await dial(self._me, member, address, peer.CONTROL, self._directory)
                    except (PeerUnreachable, PeerRefused) as error:
                        self.counts["dial_failed"] += 1
                        if isinstance(error, PeerRemovedUs):
                            self._on_removed()
                        if str(error) != last_error:  # once per reason, not once per attempt
                            last_error = str(error)
                            log.warning("%s", last_error, extra=fields(member=member, address=address_text(*address)))
                        await trio.sleep(backoff_s * random.uniform(0.5, 1.0))
                        backoff_s = min(backoff_s * 2, self._schedule.backoff_max_s(member, is_moved=self._dial_all()))
                        continue
                    backoff_s = BACKOFF_MIN_S
                    last_error = ""
                    await self._serve_dialled(member, stream, is_in_turn)
                    if not is_in_turn:
                        return  # `run` restarts this task if it is still needed
                    await trio.sleep(BACKOFF_MIN_S)
            finally:
                del self._dialling[member]

    async def _serve_dialled(self, member: str, first: PeerTlsStream, is_in_turn: bool) -> None:
        """Serves a dialed stream and each of its successors, until all of them are down."""

        async def serve(stream: PeerTlsStream, is_over: trio.Event) -> None:
            try:
                await self._serve(member, stream, is_in_turn=is_in_turn)
            finally:
                stream.close()
                is_over.set()

        stream: PeerTlsStream | None = first
        async with trio.open_nursery() as nursery:
            while stream is not None:
                is_over = trio.Event()
                nursery.start_soon(serve, stream, is_over)
                stream = await self._dial_successor(member, stream, is_over)

    async def _dial_successor(self, member: str, stream: PeerTlsStream, is_over: trio.Event) -> PeerTlsStream | None:
        """Dials a successor once the stream has carried RETIRE_BYTES. Returns None if the stream ends first."""
        while not is_over.is_set():
            with trio.move_on_at(next_beat(self.look_at_keys_s)):
                await is_over.wait()
            link = self._links.get(member)
            address = self._addresses().get(member)
            if is_over.is_set() or stream.moved_bytes < RETIRE_BYTES:
                continue
            if link is None or link.stream is not stream or address is None:
                continue
            if stream.moved_bytes > WORN_OUT_BYTES:
                self._drop(link, "its TLS keys reached their usage limit, and no replacement link could be opened")
                continue
            try:
                await self.request(member, SUCCEED)
                await self._expect_successor(member, {})
            except RaftmftError:
                pass  # the peer does not expect a successor then, so the link goes down briefly
            try:
                return await dial(self._me, member, address, peer.CONTROL, self._directory)
            except (PeerUnreachable, PeerRefused) as error:
                log.warning(
                    "cannot replace the link to %s to renew its TLS keys: %s",
                    member,
                    error,
                    extra=fields(member=member),
                )
        return None

    async def _expect_successor(self, member: str, _: dict[str, Any]) -> None:
        if link := self._links.get(member):
            link.successor_expected_until = trio.current_time() + 2 * self.dial_timeout_s

    async def _guarded(self, link: _Link, part: Callable[[], Awaitable[None]]) -> None:
        """Runs one of a link's tasks. Connection and protocol errors end only the link."""
        try:
            await part()
        except (trio.BrokenResourceError, trio.ClosedResourceError, FrameError) as error:
            self._drop(link, str(error))

    def _drop(self, link: _Link, reason: str) -> None:
        if link.down:
            return
        link.down = True
        link.stream.close()
        link.scope.cancel()
        self.counts["dropped"] += 1
        log.info("link to %s is down: %s", link.member, reason, extra=fields(member=link.member, reason=reason))
        for request in self._asked.values():
            if request.link is link:
                request.done.set()
        if link.older is not None:
            self._drop(link.older, reason)
        if link.successor is not None:
            link.successor.older = None
            if not link.is_read.is_set():
                self._drop(link.successor, "messages on the link that it replaced were lost")
        if self._links.get(link.member) is link:
            del self._links[link.member]
            self._on_down(link.member)

    async def _read(self, link: _Link, nursery: trio.Nursery) -> None:
        """Handles the link's messages as they arrive, until it raises the error that ends the connection."""
        if link.older is not None:  # its messages were sent earlier, and must be handled first
            await link.older.is_read.wait()
        receive = partial(self._receive, link, FrameReader(peer.MAX_CONTROL), nursery)
        watch = link.stream.watch(self._poller, receive)
        try:
            receive()  # messages may have arrived together with the greeting
            await watch.wait()
        finally:
            watch.stop()

    def _receive(self, link: _Link, reader: FrameReader, nursery: trio.Nursery) -> None:
        data = link.stream.receive_now()
        if not data:
            return
        link.heard_at = link.clock.current_time()
        if link.successor is not None:
            link.successor.heard_at = link.heard_at
        for value in reader.feed(data):
            kind, body = peer.decode_control(value)
            if kind in self._callbacks:
                self._callbacks[kind](link.member, body)
            elif kind == peer.ASK:
                self._take_request(link, body, nursery)
            elif kind == peer.ANSWER:
                self._take_answer(link, body)
            elif kind == peer.LAST:
                link.is_read.set()
            elif kind != peer.PING:
                self.counts["unknown_kind"] += 1
            if link.down:
                return

    def _take_answer(self, link: _Link, body: bytes) -> None:
        seq, status, value = peer.decode_answer(body)
        if seq not in self._asked:
            return  # the request has timed out or was cancelled
        request = self._asked[seq]
        if request.link is link and request.answer is None:  # only the link that carried a request may answer it
            request.answer = status, value
            request.done.set()

    def _take_request(self, link: _Link, body: bytes, nursery: trio.Nursery) -> None:
        seq, op, args = peer.decode_ask(body)
        handler = self._handlers.get(op)
        # SUCCEED may exceed the limit by one, because refusing it would interrupt the link.
        limit = MAX_REQUESTS + 1 if op == SUCCEED else MAX_REQUESTS
        if handler is None:
            self._answer(link, seq, peer.FAILED, f"this member knows no request {op!r}")
        elif link.requests >= limit:
            self.counts["busy"] += 1
            self._answer(link, seq, peer.BUSY, "too many concurrent requests; try again")
        else:
            link.requests += 1
            nursery.start_soon(self._run_request, link, handler, seq, args)

    async def _run_request(self, link: _Link, handler: Handler, seq: int, args: dict[str, Any]) -> None:
        try:
            self._answer(link, seq, peer.OK, await handler(link.member, args))
        except (RaftmftError, *NONSENSE) as error:
            text = str(error)
            if not isinstance(error, RaftmftError | ValueError):  # raised by arguments of the wrong shape
                text = f"wrong arguments ({type(error).__name__}: {error})"
                log.warning("a request from %s failed", link.member, exc_info=True, extra=fields(member=link.member))
            self._answer(link, seq, peer.FAILED, text[: peer.MAX_TEXT])
        finally:
            link.requests -= 1

    @staticmethod
    def _answer(link: _Link, seq: int, status: str, value: object) -> None:
        if not link.send(peer.encode_control(peer.ANSWER, peer.encode_answer(seq, status, value))):
            refusal = peer.encode_answer(seq, peer.FAILED, "the link is too congested for the response; try again")
            link.send(peer.encode_control(peer.ANSWER, refusal))


@dataclass(slots=True)
class _OpenRequest:
    """A request of this member. `done` is set when its `answer` (status, value) arrives, or its link goes down."""

    link: _Link
    done: trio.Event
    answer: tuple[str, Any] | None = None


class _Together:
    """A context manager that delays messages until the end of its block. The block must not await anything."""

    links: dict[_Link, None] | None = None

    def __init__(self) -> None:
        self._frames: dict[tuple[str, int], tuple[bytes, bytes]] = {}

    def frame(self, kind: str, body: bytes) -> bytes:
        """Returns the frame of a message. A body that goes to several members in one block is encoded once."""
        key = kind, id(body)
        if key not in self._frames:
            self._frames[key] = peer.encode_control(kind, body), body  # keeping the body keeps its id unique
        frame, _ = self._frames[key]
        return frame

    def __enter__(self) -> None:
        assert self.links is None, "batches cannot be nested"
        self.links = {}

    def __exit__(self, *_: object) -> None:
        links = self.links or {}
        self.links = None
        self._frames.clear()
        for link in links:
            link.flush()


class _Link:
    """The outgoing queue and the liveness of one connection."""

    def __init__(self, member: str, stream: PeerTlsStream, is_in_turn: bool) -> None:
        self.member = member
        self.stream = stream
        self.is_in_turn = is_in_turn
        self.fingerprint = stream.peer_fingerprint()
        self.scope = trio.CancelScope()
        self.clock = trio.lowlevel.current_clock()
        self.opened_at = self.heard_at = self._sent_at = self.clock.current_time()
        self.down = False
        self._failing = False
        self.requests = 0
        self.successor_expected_until = float("-inf")
        self.older: _Link | None = None
        self.successor: _Link | None = None
        self.retire_at = float("inf")
        self.is_read = trio.Event()  # set once everything that the peer sent before switching links has been read
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._wake = trio.Event()

    @property
    def is_congested(self) -> bool:
        return self._queued_bytes > CONGESTED_BYTES

    def hand_over(self, successor: _Link, linger_s: float) -> None:
        """Switches to the successor. Only responses and pings continue to use this link."""
        self.successor = successor
        successor.older = self
        self.retire_at = trio.current_time() + linger_s
        self.send(_LAST)

    def send(self, frame: bytes) -> bool:
        return self.add(frame) and self.flush()

    def flush(self) -> bool:
        """Sends the queued frames immediately if possible, and otherwise wakes the writer."""
        self._sent_at = self.clock.current_time()
        try:
            if self.stream.idle and self.stream.send_now(self._batch()) and not self._queue:
                return True
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return self._fail()
        self._wake.set()
        return True

    def add(self, frame: bytes) -> bool:
        """Queues a frame until the next `flush`. Returns False if it is refused, or overflows the queue."""
        if self.down or self._failing or (len(frame) > SMALL_BYTES and self.is_congested):
            return False
        self._queued_bytes += len(frame)
        self._queue.append(frame)
        if self._queued_bytes > MAX_BUFFER_BYTES:
            log.warning(
                "the link to %s lags by more than %d MiB and is dropped",
                self.member,
                MAX_BUFFER_BYTES >> 20,
                extra=fields(member=self.member),
            )
            return self._fail()
        return True

    def _fail(self) -> bool:
        """Ends the link after the current call, so that `on_down` never runs inside a sender's call."""
        self._failing = True
        self.scope.cancel()
        return False

    async def write(self) -> None:
        while True:
            await self._wake.wait()
            while self._queue or not self.stream.idle:
                await self.stream.send_all(self._batch())
            self._wake = trio.Event()

    def _batch(self) -> bytes:
        """Takes up to MAX_WRITE_BYTES of whole frames from the queue, or one larger frame."""
        if self._queued_bytes <= MAX_WRITE_BYTES:
            data = b"".join(self._queue)
            self._queue.clear()
            self._queued_bytes = 0
            return data
        batch: list[bytes] = []
        size = 0
        while self._queue and (not batch or size + len(self._queue[0]) <= MAX_WRITE_BYTES):
            batch.append(self._queue.popleft())
            size += len(batch[-1])
        self._queued_bytes -= size
        return b"".join(batch)

    async def watch(self) -> None:
        """Sends pings, and breaks the link if nothing has been received for SILENCE_LIMIT_S."""
        checked_at = trio.current_time()

        def check() -> None:
            nonlocal checked_at
            now = trio.current_time()
            if now - checked_at > 2 * PING_PERIOD_S:  # this process was paused, so pings may be waiting unread
                self.heard_at = now
            checked_at = now
            if now - self.heard_at > SILENCE_LIMIT_S:
                raise trio.BrokenResourceError(f"nothing received for {SILENCE_LIMIT_S:g} s")
            if now > self.retire_at:
                raise trio.BrokenResourceError("replaced by a link with new TLS keys")
            if now - self._sent_at > PING_PERIOD_S / 2:
                self.send(_PING)

        await repeat(PING_PERIOD_S, check)


__all__ = ["PeerLinks", "PeerRefused", "PeerUnreachable", "RequestFailed", "RequestLost"]

"""The client side of bulk connections, which transfer chunks between members separately from the control link.

A put can name further members to which the receiver forwards the chunk (a chain). Each member's result is reported
separately, as soon as that member has stored the chunk or is known to have failed. The put counts against the first
member's budget only until that member has answered.

Up to CONNECTIONS_PER_PEER connections are opened to each peer on demand. Each carries many concurrent requests, which
are matched to their responses by number. MAX_IN_FLIGHT_BYTES limits the unanswered data per peer, and further callers
wait in order. A request belongs to its connection rather than its caller, so cancelling the caller only ends the wait.

A connection is replaced after RETIRE_BYTES, to renew its TLS keys, and when its line no longer needs a small window.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

import trio

from raftmft.cluster.hello import PeerRefused, PeerUnreachable
from raftmft.cluster.tls import RETIRE_BYTES, PeerTlsStream
from raftmft.core.manifest import MAX_STORED
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.wire import peer
from raftmft.wire.frames import FrameError

CONNECTIONS_PER_PEER = 2
MAX_IN_FLIGHT_BYTES = 32 << 20
REQUEST_COST_BYTES = 1 << 10
"""Charged per request in addition to its body, which limits the number of tiny chunks too (32,768 per peer)."""
SECOND_CONNECTION_BYTES = 12 << 20
"""Another connection is opened when the least busy one has more than this in flight, which exceeds one upload's window.
Alternating between two costs about 10% more CPU, because their buffers drop out of the CPU caches
(bench/cluster/links.py).
"""
DIAL_PAUSE_S = 0.25
"""After a failed dial, requests fail immediately for this long instead of dialing again."""
MAX_WRITE_BYTES = 4 << 20
"""Queued requests are passed to the stream, and thus to its thread, in batches of about this size."""
SMALL_BYTES = 15 << 10
"""A body of this size fits into one TLS record with its header, and is sent immediately if nothing is queued."""
PROGRESS_LIMIT_S = 30.0
"""A connection with unanswered requests is closed after this long without progress. A suspended peer keeps its
connections open. The control link detects that much sooner (see `cut_off`).
"""
PROGRESS_LOOK_S = 1.0
SLOW_BODY_S = 0.05
"""A response that takes this long from its first byte to its last was delayed by the line, and not by a disk."""

log = logging.getLogger(__name__)
Buffer = bytes | bytearray | memoryview
Request = peer.Put | peer.Get | peer.GetMany
OnResult = Callable[[str, str], None]
"""Called with the member and "" if the chunk is durable there, or a one-line reason if it is not."""
_NO_SEQ = 0
"""A placeholder. The connection that sends a request gives it its number."""
_RESPONSES: dict[type, tuple[type, ...]] = {
    peer.Put: (peer.Ack, peer.Passed),
    peer.Get: (peer.GetResponse,),
    peer.GetMany: (peer.GetResponse,),
}


class PutRefused(RaftmftError):
    """The peer responded that it has not stored the chunk durably. The message gives its reason."""


class BulkPool:
    """Sends chunks to peers and requests chunks from them. `run` must be running.

    `dial(member)` opens a bulk stream, or raises PeerUnreachable or PeerRefused. A member is not dialed while
    `is_link_broken(member)`, because the sender of a chain would wait for each dial to time out.
    `window_bytes(member)` is Line.window_bytes.
    """

    def __init__(
        self,
        dial: Callable[[str], Awaitable[PeerTlsStream]],
        is_link_broken: Callable[[str], bool] = lambda member: False,
        *,
        progress_limit_s: float = PROGRESS_LIMIT_S,
        progress_look_s: float = PROGRESS_LOOK_S,
        window_bytes: Callable[[str], int] = lambda member: 0,
    ) -> None:
        self._window_bytes = window_bytes
        self._dial = dial
        self._is_link_broken = is_link_broken
        self.progress_limit_s = progress_limit_s
        self.progress_look_s = progress_look_s
        self._peers: dict[str, _Peer] = {}
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serves the pool's connections until cancelled. Requests in progress then fail with PeerUnreachable."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    async def put(self, member: str, chunk_id: bytes, data: Buffer) -> None:
        """Stores the chunk durably on `member`.

        Raises PutRefused if the member refuses it, and PeerUnreachable if the connection cannot be opened or breaks.
        The chunk may then have been stored, and a retry is safe. `data` must never change, because a cancelled put may
        still be sent.
        """
        refusals: list[str] = []
        await self.chain((member,), chunk_id, data, lambda _, refusal: refusals.append(refusal))
        if refusals != [""]:
            raise PutRefused(f"{member}: {''.join(refusals)}")

    async def chain(self, members: Sequence[str], chunk_id: bytes, data: Buffer, on_result: OnResult) -> None:
        """Sends the chunk to the first of `members`, which forwards it to the second, and so on.

        Calls `on_result` once per member, when it answers or an earlier member gives up on it, and returns after the
        last call. Raises PeerUnreachable if some results will never arrive. `data` is as in `put`. After cancellation,
        `on_result` may still be called.
        """
        first, *then = members
        await self._ask(first, peer.Put(_NO_SEQ, chunk_id, tuple(then)), data, cost=len(data), on_result=on_result)

    async def get(self, member: str, chunk_id: bytes) -> bytearray | None:
        """Returns the unverified data that `member` sends for the chunk, or None if it has no copy.

        Raises PeerUnreachable as `put` does. After cancellation, the response is discarded when it arrives.
        """
        return await self._ask(member, peer.Get(_NO_SEQ, chunk_id), body=b"", cost=MAX_STORED) or None

    async def get_many(self, member: str, ids: Sequence[bytes]) -> list[memoryview]:
        """Like `get`, for as many of the first chunks as fit into one response. A chunk without a copy is empty."""
        body = await self._ask(member, peer.GetMany(_NO_SEQ, tuple(ids)), body=b"", cost=MAX_STORED)
        try:
            return peer.decode_chunks(body, len(ids))
        except FrameError as error:
            raise PeerUnreachable(f"{member} sent {error}") from None

    def cut_off(self, member: str) -> None:
        """Closes all connections to `member` immediately, because it was unlisted or declared dead."""
        if target := self._peers.get(member):
            for connection in list(target.connections):
                connection.fail(f"{member} was disconnected")

    def in_flight_bytes(self, member: str) -> int:
        """Returns the bytes charged for the requests that `member` has not answered yet."""
        target = self._peers.get(member)
        return target.budget.used if target else 0

    def trickled_bytes(self, member: str) -> int:
        """Returns a number that changes while responses of `member` arrive slowly."""
        target = self._peers.get(member)
        return sum(connection.trickled_bytes for connection in target.connections) if target else 0

    async def _ask(
        self, member: str, message: Request, body: Buffer, cost: int, on_result: OnResult = lambda member, refusal: None
    ) -> bytearray:
        """Sends a request and returns the body of its response. `cost` bytes are charged to the member's budget."""
        target = self._peers.setdefault(member, _Peer())
        cost += REQUEST_COST_BYTES
        await target.budget.take(cost)
        try:
            connection = await self._connection(member, target)
            request = connection.start(message, body, lambda: target.budget.give(cost), on_result)
        except BaseException:
            target.budget.give(cost)
            raise
        await request.done.wait()
        if request.error is not None:
            raise request.error
        return request.body

    async def _connection(self, member: str, target: _Peer) -> _Connection:
        """Returns the least busy connection. Dials if there is none, or if all are busy and more are allowed."""
        connection, is_sufficient = target.least_busy()
        if connection is not None and is_sufficient:
            return connection
        async with target.dialling:
            connection, is_sufficient = target.least_busy()  # another task may have dialed in the meantime
            if connection is not None and is_sufficient:
                return connection
            if trio.current_time() >= target.dial_again_at and not self._is_link_broken(member):
                try:
                    stream = await self._dial(member)
                except (PeerUnreachable, PeerRefused) as error:
                    target.dial_again_at = trio.current_time() + DIAL_PAUSE_S
                    target.dial_error = str(error)
                else:
                    if self._nursery is None:
                        stream.close()
                        raise PeerUnreachable("this member is stopping")
                    connection = _Connection(
                        member,
                        stream,
                        limit_s=self.progress_limit_s,
                        look_s=self.progress_look_s,
                        window_bytes=self._window_bytes,
                    )
                    target.connections.append(connection)
                    self._nursery.start_soon(self._run_connection, target, connection)
            if connection is None or not connection.usable:
                raise PeerUnreachable(target.dial_error or f"{member} is not reachable")
            return connection

    @staticmethod
    async def _run_connection(target: _Peer, connection: _Connection) -> None:
        try:
            await connection.run()
        finally:
            target.connections.remove(connection)
            connection.fail("this member is stopping")


class _Peer:
    def __init__(self) -> None:
        self.budget = ByteBudget(MAX_IN_FLIGHT_BYTES)
        self.dialling = trio.Lock()
        self.connections: list[_Connection] = []
        self.dial_again_at = float("-inf")
        self.dial_error = ""

    def least_busy(self) -> tuple[_Connection | None, bool]:
        """Returns the least busy connection, and whether to use it instead of dialing another one."""
        usable = [c for c in self.connections if c.usable]
        connection = min(usable, key=lambda c: c.waiting_bytes, default=None)
        if connection is None:
            return None, False
        return connection, len(usable) >= CONNECTIONS_PER_PEER or connection.waiting_bytes <= SECOND_CONNECTION_BYTES


class _Request:
    """A request that remains open until the first member and all later members of its chain have answered."""

    __slots__ = ("body", "done", "error", "on_result", "release", "responses", "size", "waits_for")

    def __init__(
        self, member: str, message: Request, size: int, release: Callable[[], None], on_result: OnResult
    ) -> None:
        self.size = size
        self.release = release
        self.on_result = on_result
        self.responses = _RESPONSES[type(message)]
        self.waits_for = {member, *message.then} if isinstance(message, peer.Put) else {member}
        self.done = trio.Event()
        self.body = bytearray()
        self.error: RaftmftError | None = None

    def answered(self, member: str, first: str, refusal: str) -> bool:
        """Records the result of `member` and returns whether it was the last. `first` received the request."""
        self.waits_for.remove(member)
        if member == first:
            self.release()
        self.on_result(member, refusal)
        if not self.waits_for:
            self.done.set()
        return not self.waits_for

    def fail(self, first: str, error: RaftmftError) -> None:
        """Fails the request because no further responses will arrive."""
        self.error = error
        if first in self.waits_for:
            self.release()
        self.done.set()


class _Connection:
    """A bulk connection that this member dialed."""

    def __init__(
        self, member: str, stream: PeerTlsStream, limit_s: float, look_s: float, window_bytes: Callable[[str], int]
    ) -> None:
        self.member = member
        self._stream = stream
        self.limit_s = limit_s
        self.look_s = look_s
        self._requests: dict[int, _Request] = {}
        self._queue: deque[tuple[bytes, Buffer]] = deque()
        self._wake = trio.Event()
        self._next_seq = 0
        self._failed = False
        self._unanswered = 0
        self.waiting_bytes = 0
        self._scope = trio.CancelScope()
        self._window_bytes = window_bytes
        self._window = 0
        self._is_outgrown = False
        """Whether the line no longer needs the limit on the socket's buffers, which cannot be lifted."""
        self._trickled_bytes = 0
        self._moved_before_body: int | None = None

    @property
    def trickled_bytes(self) -> int:
        """The size of the bodies that arrived slowly, plus the data moved since the current body began."""
        if self._moved_before_body is None:
            return self._trickled_bytes
        return self._trickled_bytes + self._stream.moved_bytes - self._moved_before_body

    @property
    def usable(self) -> bool:
        return not self._failed and not self._is_outgrown and self._stream.moved_bytes < RETIRE_BYTES

    def start(self, message: Request, body: Buffer, release: Callable[[], None], on_result: OnResult) -> _Request:
        if self._failed:
            raise PeerUnreachable(f"the connection to {self.member} broke")
        seq = self._next_seq
        self._next_seq += 1
        request = _Request(self.member, message, len(body), release, on_result)
        self._requests[seq] = request
        self._unanswered += 1
        self.waiting_bytes += request.size
        head = peer.encode_bulk(replace(message, seq=seq), len(body))
        is_sent = not self._queue and len(body) <= SMALL_BYTES and self._stream.try_send(head + body)
        if not is_sent:
            self._queue.append((head, body))
        if self._queue or not self._stream.idle:
            self._wake.set()
        return request

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            self._scope = nursery.cancel_scope
            if self._failed:
                return
            nursery.start_soon(self._guarded, self._write)
            nursery.start_soon(self._guarded, self._watch)
            await self._guarded(self._read)

    async def _guarded(self, part: Callable[[], Awaitable[None]]) -> None:
        try:
            await part()
            self.fail("the peer closed the connection")
        except (trio.BrokenResourceError, trio.ClosedResourceError, FrameError) as error:
            self.fail(str(error))

    def fail(self, reason: str) -> None:
        if self._failed:
            return
        self._failed = True
        self._stream.close()
        self._scope.cancel()
        self._queue.clear()
        requests = self._requests
        self._requests = {}
        if requests:
            log.info(
                "bulk connection to %s failed with %d requests in progress: %s",
                self.member,
                len(requests),
                reason,
                extra=fields(member=self.member, count=len(requests), reason=reason),
            )
        for request in requests.values():
            request.fail(self.member, PeerUnreachable(f"the connection to {self.member} broke: {reason}"))

    async def _write(self) -> None:
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            while self._queue or not self._stream.idle:
                batch: list[Buffer] = []
                size = 0
                while self._queue and size < MAX_WRITE_BYTES:
                    head, body = self._queue.popleft()
                    if len(body) > SMALL_BYTES:
                        batch += (head, body)  # a large body is not copied
                    else:
                        batch += (b"".join((head, body)),)  # a small one shares a TLS record with its header
                    size += len(body)
                await self._stream.send_all(*batch)
                # An idle connection must not keep the buffers in use.
                batch = []
                body = b""

    async def _watch(self) -> None:
        """Breaks the connection if it makes no progress, and adapts its window. Returns if it is outgrown and idle."""
        moved = -1
        moved_at = 0.0
        while True:
            now = trio.current_time()
            if moved != self._stream.moved_bytes or not self._unanswered:
                moved = self._stream.moved_bytes
                moved_at = now
            elif now - moved_at > self.limit_s:
                raise trio.BrokenResourceError(f"no progress for {self.limit_s:g} s")
            window = self._window_bytes(self.member)
            if window != self._window and not self._failed:
                self._window = window
                self._is_outgrown = not window
                if window:
                    self._stream.limit_window(window)
                elif not self._requests:
                    return
            await trio.sleep(self.look_s)

    async def _receive_body(self, body: bytearray) -> bool:
        began = trio.current_time()
        self._moved_before_body = self._stream.moved_bytes
        is_complete = await self._stream.receive_exactly_into(memoryview(body))
        self._moved_before_body = None
        if trio.current_time() - began >= SLOW_BODY_S:
            self._trickled_bytes += len(body)
        return is_complete

    async def _read(self) -> None:
        stream = self._stream
        prefix = memoryview(bytearray(peer.BULK_PREFIX.size))
        while await stream.receive_exactly_into(prefix):
            header_length, body_length = peer.bulk_lengths(prefix)
            header = bytearray(header_length)
            body = bytearray(body_length)
            is_complete = await stream.receive_exactly_into(memoryview(header))
            if is_complete and body:
                is_complete = await self._receive_body(body)
            if not is_complete:
                raise FrameError("the peer closed the connection in the middle of a response")
            message = peer.decode_bulk(header, body_length)
            request = self._requests.get(message.seq)
            member = message.member if isinstance(message, peer.Passed) else self.member
            if (
                request is None
                or member not in request.waits_for
                or (isinstance(message, peer.Passed) and member == self.member)  # its own result must be an Ack
                or type(message) not in request.responses
                or not isinstance(message, peer.Ack | peer.GetResponse | peer.Passed)  # only narrows the type
            ):
                raise FrameError(f"{self.member} sent an invalid response")
            if member == self.member:
                self._unanswered -= 1
                self.waiting_bytes -= request.size
                request.body = body
            refusal = "" if isinstance(message, peer.GetResponse) else message.refusal
            if request.answered(member, self.member, refusal):
                del self._requests[message.seq]
            if not self.usable and not self._requests:
                return


class ByteBudget:
    """Limits the bytes in use to `limit`. Callers that would exceed it wait in order.

    A single request may exceed the limit if nothing else is in use.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0
        self._queue: deque[tuple[int, trio.Event]] = deque()

    async def take(self, size: int) -> None:
        """Acquires `size` bytes, which the caller must release with `give`. If cancelled, nothing is acquired."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if self.try_take(size):
            return
        granted = trio.Event()
        entry = (size, granted)
        self._queue.append(entry)
        try:
            await granted.wait()
        except BaseException:
            if granted.is_set():
                self.give(size)
            else:
                self._queue.remove(entry)
                self._admit()
            raise

    def try_take(self, size: int) -> bool:
        """Acquires `size` bytes if that needs no waiting, and returns whether it did."""
        if self._queue or not self._fits(size):
            return False
        self.used += size
        return True

    def give(self, size: int) -> None:
        """Releases `size` bytes and wakes the waiting callers whose requests then fit."""
        self.used -= size
        assert self.used >= 0, "more bytes were released than acquired"
        self._admit()

    def _fits(self, size: int) -> bool:
        return self.used + size <= self.limit or not self.used

    def _admit(self) -> None:
        while self._queue and self._fits(self._queue[0][0]):
            size, granted = self._queue.popleft()
            self.used += size
            granted.set()

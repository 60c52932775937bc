"""The server side of bulk connections: stores the chunks that peers send, and serves the chunks that they request.

A Put is read into a buffer, verified and appended. It is acknowledged after the next sync of its segment. One sync
covers all chunks that arrived in the meantime, and their acknowledgments are sent in one write. While one thread hashes
and appends a large chunk, another receives and decrypts the next one. Each connection stores at most RECEIVE_BUFFERS
chunks and reads at most MAX_GETS chunks at a time. Beyond that, it is not read, so TCP applies backpressure.

A chunk that is already stored is appended again, unless deduplication applies across all users (`shares`). Otherwise,
an uploader could infer other users' content from timing and disk usage. Chunks that the same user already has are not
sent at all (node/chunks/dedup.py).

A put that names further members is forwarded to them concurrently (forwarding.py).
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable

import trio

from raftmft.cluster.forwarding import Forwarding
from raftmft.cluster.local_chunks import INLINE_BYTES, ChunkDamaged, LocalChunks
from raftmft.cluster.tls import PeerTlsStream
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.store.chunk_memory import CHUNK_MEMORY
from raftmft.wire import peer
from raftmft.wire.frames import FrameError

RECEIVE_BUFFERS = 3
MAX_GETS = 4
MAX_UNSYNCED_BYTES = 64 << 20
"""The unsynced data that one connection may have. Beyond it, the connection is not read until a sync finishes."""

log = logging.getLogger(__name__)


class BulkServer:
    """Serves peers' bulk connections from the local chunks. `serve` is the listener's `on_bulk`.

    `on_damaged(chunk_id)` is called for a damaged local copy, so that it can be repaired. `other` supplies data that is
    not a chunk, namely the parts of snapshots. `shares()` returns whether a put of an already stored chunk is
    deduplicated (`dedup.scope`). Without `forwarding`, chunks are not forwarded.
    """

    def __init__(
        self,
        local_chunks: LocalChunks,
        *,
        on_damaged: Callable[[bytes], None] = lambda chunk_id: None,
        other: Callable[[bytes], Awaitable[bytes | None]] | None = None,
        shares: Callable[[], bool] = lambda: False,
        forwarding: Forwarding | None = None,
    ) -> None:
        self._local_chunks = local_chunks
        self._on_damaged = on_damaged
        self._other = other
        self._shares = shares
        self.forwarding = forwarding
        self.counts: Counter[str] = Counter()

    async def serve(self, member: str, stream: PeerTlsStream) -> None:
        """Serves until the peer closes or violates the protocol. If cancelled, unacknowledged chunks may remain."""
        await _Served(self, member, stream).run()

    # --- store operations for a connection ----------------------------------------------------------------------------
    async def keep(self, served: _Served, put: peer.Put, data: memoryview) -> None:
        """Stores one chunk and acknowledges it once it is durable, or sends a refusal."""
        seq = put.seq
        size = len(data)

        def acknowledge(refusal: str) -> None:
            served.acknowledge(seq, size, refusal)

        if self._shares() and self._local_chunks.touch(put.chunk_id, acknowledge):
            self.counts["hits"] += 1
            return
        try:
            place = await self._local_chunks.add(put.chunk_id, data, again=True)
        except (ChunkDamaged, RaftmftError, OSError) as error:
            self.counts["refused"] += 1
            acknowledge(str(error) or "the chunk could not be stored")
            return
        self.counts["kept"] += 1
        # Sync before the reply: the sender counts this copy toward the write quorum.
        self._local_chunks.when_durable(place, acknowledge)

    async def find(self, get: peer.Get) -> bytes:
        """Returns the chunk, or b"" if it is not stored on this node or is damaged."""
        try:
            data = await self._local_chunks.read(get.chunk_id) or b""
            if not data and self._other is not None:
                data = await self._other(get.chunk_id) or b""
        except (ChunkDamaged, OSError) as error:
            self.counts["damaged"] += 1
            log.error(
                "chunk %s cannot be read and is not served: %s",
                get.chunk_id.hex()[:16],
                error,
                extra=fields(chunk=get.chunk_id),
            )
            self._on_damaged(get.chunk_id)
            return b""
        self.counts["served" if data else "missed"] += 1
        return data

    async def find_many(self, get: peer.GetMany) -> bytes:
        """Returns the response with as many of the first chunks as fit."""
        space_bytes = peer.MAX_BULK_BODY - len(get.ids) * peer.CHUNK_LENGTH.size
        read = await self._local_chunks.read_many(get.ids, space_bytes)
        self.counts["served"] += len([data for data in read if data])
        return peer.encode_chunks(
            [
                await self.find(peer.Get(get.seq, chunk_id)) if data is None else data
                for chunk_id, data in zip(get.ids, read, strict=False)
            ]
        )


_Outgoing = tuple[bytes, bytes, trio.Event | None]
"""A header, a body, and an optional event that is set once they have been sent."""


class _Served:
    """A bulk connection that a peer dialed."""

    def __init__(self, server: BulkServer, member: str, stream: PeerTlsStream) -> None:
        self._server = server
        self._member = member
        self._stream = stream
        self._buffers = trio.Semaphore(RECEIVE_BUFFERS)
        self._gets = trio.Semaphore(MAX_GETS)
        self._out: list[_Outgoing] = []
        self._wake = trio.Event()
        self._unsynced_bytes = 0
        self._synced = trio.Event()
        self._ended = False

    async def run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._guarded, self._write, nursery)
                await self._guarded(lambda: self._read(nursery), nursery)
        finally:
            self._ended = True

    def acknowledge(self, seq: int, size: int, refusal: str) -> None:
        """Queues the response to a Put of `size` bytes for the next write, unless the connection has ended."""
        self._unsynced_bytes -= size
        self._synced.set()
        if not self._ended:
            self._send(peer.encode_bulk(peer.Ack(seq, refusal)))

    async def _guarded(self, part: Callable[[], Awaitable[None]], nursery: trio.Nursery) -> None:
        try:
            await part()
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            log.info("bulk connection from %s ended: %s", self._member, error, extra=fields(member=self._member))
        except FrameError as error:
            self._server.counts["malformed"] += 1
            log.warning("bulk connection from %s dropped: %s", self._member, error, extra=fields(member=self._member))
        nursery.cancel_scope.cancel()

    async def _read(self, nursery: trio.Nursery) -> None:
        stream = self._stream
        prefix = memoryview(bytearray(peer.BULK_PREFIX.size))
        while await stream.receive_exactly_into(prefix):
            header_length, body_length = peer.bulk_lengths(prefix)
            header = memoryview(bytearray(header_length))
            await self._receive_exactly(header)
            message = peer.decode_bulk(header, body_length)
            if isinstance(message, peer.Put):
                await self._take_put(message, body_length, nursery)
            elif isinstance(message, peer.Get | peer.GetMany):
                await self._gets.acquire()
                nursery.start_soon(self._answer_get, message)
            elif isinstance(message, peer.Probe):
                await self._skip(body_length, peer.Ack(message.seq))
            elif isinstance(message, peer.Unknown):
                self._server.counts["unknown_kind"] += 1
                await self._skip(body_length, peer.Ack(message.seq, "this member does not know such a request"))
            else:
                raise FrameError("an unsolicited response from the peer")

    async def _take_put(self, put: peer.Put, size: int, nursery: trio.Nursery) -> None:
        while self._unsynced_bytes > MAX_UNSYNCED_BYTES:
            self._synced = trio.Event()
            await self._synced.wait()
        if self._buffers.value:
            self._buffers.acquire_nowait()  # `acquire` would yield to the event loop even if a buffer is free
        else:
            await self._buffers.acquire()
        body = memoryview(bytearray(size)) if size <= INLINE_BYTES else CHUNK_MEMORY.take()[:size]
        await self._receive_exactly(body)
        self._unsynced_bytes += size
        if put.then and await self._begin_forwarding(put):
            nursery.start_soon(self._forward, put, body)
        if size <= INLINE_BYTES:
            await self._keep(put, body)
        else:
            nursery.start_soon(self._keep, put, body)

    async def _begin_forwarding(self, put: peer.Put) -> bool:
        """Returns whether the chunk can be forwarded. If not, sends a refusal for each further member."""
        forwarding = self._server.forwarding
        refusal = forwarding.begin(self._member, put.then) if forwarding else "this member does not forward chunks"
        if refusal:
            sent = trio.Event()
            for number, member in enumerate(put.then, 1):
                is_last = number == len(put.then)
                self._send(peer.encode_bulk(peer.Passed(put.seq, member, refusal)), sent=sent if is_last else None)
            await sent.wait()  # stop reading, so that a peer that never reads cannot use up memory
        return not refusal

    async def _skip(self, size: int, answer: peer.Ack) -> None:
        """Discards a body of `size` bytes, and sends the answer."""
        await self._receive_exactly(memoryview(bytearray(size)))
        self._send(peer.encode_bulk(answer))
        if self._out:
            sent = trio.Event()
            self._send(head=b"", sent=sent)
            await sent.wait()  # as in _begin_forwarding

    async def _keep(self, put: peer.Put, body: memoryview) -> None:
        await self._server.keep(self, put, body)
        self._buffers.release()

    async def _forward(self, put: peer.Put, body: memoryview) -> None:
        assert self._server.forwarding is not None
        await self._server.forwarding.run(
            put, body, lambda member, refusal: self._send(peer.encode_bulk(peer.Passed(put.seq, member, refusal)))
        )

    async def _answer_get(self, get: peer.Get | peer.GetMany) -> None:
        data = await (self._server.find(get) if isinstance(get, peer.Get) else self._server.find_many(get))
        # The semaphore is released only after sending, which limits the queued data to MAX_GETS chunks.
        sent = trio.Event()
        self._send(peer.encode_bulk(peer.GetResponse(get.seq), len(data)), data, sent)
        await sent.wait()
        self._gets.release()

    async def _receive_exactly(self, view: memoryview) -> None:
        if not await self._stream.receive_exactly_into(view):
            raise FrameError("the peer closed the connection in the middle of a message")

    def _send(self, head: bytes, body: bytes = b"", sent: trio.Event | None = None) -> None:
        may_bypass_queue = not body and sent is None and not self._out
        if not (may_bypass_queue and self._stream.try_send(head)):
            self._out.append((head, body, sent))
        if self._out or not self._stream.idle:
            self._wake.set()

    async def _write(self) -> None:
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            while self._out or not self._stream.idle:
                batch = self._out
                self._out = []
                await self._stream.send_all(*_gathered(batch))
                for _, _, sent in batch:
                    if sent is not None:
                        sent.set()


def _gathered(batch: list[_Outgoing]) -> list[bytes]:
    """Returns the buffers to send. Consecutive headers are joined, and bodies are not copied."""
    buffers: list[bytes] = []
    heads: list[bytes] = []
    for head, body, _ in batch:
        heads.append(head)
        if body:
            buffers += (b"".join(heads), body)
            heads = []
    return [*buffers, b"".join(heads)]

"""Sends chunks to the workers of other members, as the node orders (node/chunks/outgoing.py). It decides nothing.

The request PUT has a chunk as its payload, and as its arguments the chunk's id and the members to forward it to. Each
member of that chain has one result, `[member, refusal]`, where "" means that its copy is durable and indexed. The last
result is the reply, and the earlier ones are reported as progress.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.files.node_link import NodeLink
from raftmft.files.write.outbox import Encoded, Outbox
from raftmft.store.format import Location, make_location
from raftmft.store.reader import SegmentReader
from raftmft.transport.connection import TransportReply
from raftmft.transport.peers import Peers
from raftmft.wire.worker.copies import ChunksSent, SendChunk

PUT = "put"
MAX_REFUSAL_CHARACTERS = 300
MAX_OPEN_SEGMENTS = 2


def send_along(
    peers: Peers,
    members: Sequence[str],
    chunk: Encoded,
    on_result: Callable[[str, str], None],
    on_failure: Callable[[str], None],
) -> None:
    """Sends a chunk along a chain. Calls `on_result` once per member, or `on_failure` once for all that remain."""
    left = set(members)

    def take(result: object) -> None:
        match result:
            case [str(member), str(refusal)] if member in left:
                left.remove(member)
                on_result(member, refusal[:MAX_REFUSAL_CHARACTERS])

    def ended(reply: asyncio.Future[TransportReply]) -> None:
        reason = f"{members[0]} sent an invalid response"
        try:
            take(reply.result()[0])
        except RaftmftError as error:
            reason = str(error)[:MAX_REFUSAL_CHARACTERS] or reason
        if left:
            on_failure(reason)

    peers.request(
        members[0], PUT, (chunk.id, members[1:]), chunk.stored, is_encrypted=chunk.is_encrypted, on_progress=take
    ).add_done_callback(ended)


class CopySender:
    """Carries out the node's orders. The node limits how many bytes are in progress for each member."""

    def __init__(self, link: NodeLink, peers: Peers, outbox: Outbox, directory: str) -> None:
        self._link = link
        self._peers = peers
        self._outbox = outbox
        self._segments = SegmentReader(directory, open_segments_max=MAX_OPEN_SEGMENTS)
        self._report: ChunksSent | None = None
        outbox.is_open = self._has_others
        outbox.is_stored_here = self._owns

    def send(self, order: SendChunk) -> None:
        """Starts sending a chunk. Its results are reported to the node later."""
        key = order.source if isinstance(order.source, int) else make_location(order.source)
        if not self._peers.is_usable(order.members[0]):
            self._failed(order.order, f"there is no data connection to {order.members[0]}")
        elif (chunk := self._outbox.get(key)) is not None:
            self._send(order, chunk)
            if len(order.members) > 1 and not isinstance(key, int):
                self._outbox.discard(key)  # a chain is normally the only order for its chunk
        elif isinstance(key, int):
            self._failed(order.order, "the upload has ended")
        else:
            reading = asyncio.get_running_loop().run_in_executor(None, self._read_back, key, order.id)
            reading.add_done_callback(partial(self._was_read, order))

    def _has_others(self) -> bool:
        view = self._peers.view
        return any(member.id != view.me for member in view.storing)

    def _owns(self, chunk_id: bytes) -> bool:
        view = self._peers.view
        return view.me in placement.owners(chunk_id, view.storing, view.replicas)

    def _read_back(self, place: Location, chunk_id: bytes) -> Encoded:
        # Only a full chunk shows by its length that it is encrypted. The receiver verifies the data.
        return Encoded(chunk_id, self._segments.read_unverified(place, chunk_id), place.length > CHUNK_SIZE)

    def _was_read(self, order: SendChunk, reading: asyncio.Future[Encoded]) -> None:
        if (error := reading.exception()) is not None:
            self._failed(order.order, f"the chunk cannot be read: {error}")
        else:
            self._send(order, reading.result())

    def _send(self, order: SendChunk, chunk: Encoded) -> None:
        send_along(
            self._peers, order.members, chunk, partial(self._answered, order.order), partial(self._failed, order.order)
        )

    def _answered(self, order: int, member: str, refusal: str) -> None:
        self._next_report().results.append((order, member, refusal))

    def _failed(self, order: int, reason: str) -> None:
        self._next_report().failures.append((order, reason))

    def _next_report(self) -> ChunksSent:
        """Returns the message that collects the results of this turn of the event loop."""
        if self._report is None:
            self._report = ChunksSent([], [])
            asyncio.get_running_loop().call_soon(self._flush, self._report)
        return self._report

    def _flush(self, report: ChunksSent) -> None:
        self._report = None
        self._link.notify(report)

"""Messages about chunks: a worker stores and reads them, and its node replicates, locates and fetches them."""

from raftmft.wire.worker.lanes import BACKGROUND, CHUNKS, CONTROL
from raftmft.wire.worker.message import Notification, WorkerRequest, message

Place = tuple[str, int, int]
"""The segment, offset and length of a chunk on this node, as in store/format.py's Location."""


@message("chunk.put", CHUNKS)
class PutChunk(WorkerRequest[None]):
    """Replicates a chunk that the worker has appended to its segment. The reply means that a write quorum stores it."""

    upload: int
    id: bytes
    segment: str
    offset: int
    length: int
    is_index: bool = False


@message("chunk.pass", CHUNKS)
class PassChunk(WorkerRequest[None]):
    """Stores a chunk on other members only, because this node's disk is full."""

    upload: int
    id: bytes
    data: bytes
    is_index: bool = False


@message("chunk.offer", CHUNKS)
class OfferChunk(WorkerRequest[bool]):
    """Returns whether a write quorum already stores the chunk and the user may know that. If so, no put is needed."""

    upload: int
    id: bytes


@message("chunk.locate", CONTROL)
class LocateChunks(WorkerRequest[list[Place | None]]):
    """Returns the place of each chunk, or None for a chunk that this node does not store."""

    ids: list[bytes]


@message("chunk.places", CONTROL)
class SharePlaces(WorkerRequest[None]):
    """Asks the node to hand over the shared cache of chunk locations."""


@message("chunk.fetch", CHUNKS)
class FetchChunk(WorkerRequest[Place | bytes]):
    """Fetches a chunk from another member. Returns its new place, or its verified content if this disk is full."""

    id: bytes


@message("chunk.bad")
class BadChunk(Notification):
    """Reports that the copy at this place does not match its hash."""

    id: bytes
    segment: str
    offset: int


@message("store.roll", BACKGROUND)
class TidySegment(WorkerRequest[None]):
    """Asks a worker to release the space that it allocated ahead, and with `finish` to finish its segment."""

    finish: bool
    of_copies: bool = False
    """Whether this concerns the segment of received copies instead of that of uploads."""

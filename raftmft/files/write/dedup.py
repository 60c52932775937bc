"""The worker's part of deduplication: decides which chunks of an upload need not be stored again.

A chunk that this upload has already put successfully is skipped at no cost, as with blocks of zeros in a disk image.
Other chunks are *offered* to the node before they are appended (`ChunkWriter.offer`, node/chunks/dedup.py). An offer
costs a round trip between two event loops, so small chunks are not offered. After several misses in a row, only
occasional chunks are offered until one is a hit. This works because most uploads consist of new bytes, and changes to
existing content tend to come in long runs.

An upload of new bytes thus pays for one offer per PROBE_EVERY chunks (bench/transfer/deduplication.py).
"""

from __future__ import annotations

from raftmft.core.fs.home_content import LEAST_OFFERED

PATIENCE = 8
"""After this many misses in a row, only occasional chunks are offered."""
PROBE_EVERY = 16
"""The distance between those occasional offers, in chunks."""
MAX_REPEATS = 256
"""How many of an upload's most recent chunk ids are remembered."""


class DuplicateChunks:
    """The deduplication state of one upload. Use it on the event loop; only `in` is safe in another thread."""

    def __init__(self) -> None:
        self._ids: dict[bytes, None] = {}
        self._misses = self._passed = 0

    def __contains__(self, chunk_id: object) -> bool:
        return chunk_id in self._ids

    def acknowledged(self, chunk_id: bytes) -> None:
        """Remembers a chunk that enough owners store durably, or will before this upload is published."""
        self._ids[chunk_id] = None
        if len(self._ids) > MAX_REPEATS:
            del self._ids[next(iter(self._ids))]

    def is_offered(self, length: int) -> bool:
        """Counts the next chunk, which has this length, and returns whether to offer it to the node."""
        if length < LEAST_OFFERED:
            return False
        self._passed += 1
        return self._misses < PATIENCE or self._passed >= PROBE_EVERY

    def answered(self, held: bool) -> None:
        """Records the result of an offer."""
        self._passed = 0
        self._misses = 0 if held else self._misses + 1

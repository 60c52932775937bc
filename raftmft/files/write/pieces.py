"""The pieces in which checkpoints store a growing slot, so that each checkpoint stores only the new bytes.

Each piece is a chunk. The first one is the beginning of the slot, like any short chunk. The content of a later one is
MAGIC, its position in the slot, and its bytes. A manifest has no lengths, so they are found backward: the last piece
ends with the file, and each other piece ends where the next one begins.

Other chunks reveal by their expected length whether they are encrypted. A later piece is unencrypted if its stored form
begins with MAGIC, where a ciphertext has the name of its key. Each piece can therefore have another key, or none.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES, MAX_PIECES
from raftmft.errors import RaftmftError
from raftmft.files.read.content import ChunkReader
from raftmft.files.write.chunk_writer import Buffer
from raftmft.store.format import Location

MAGIC = b"RMFTPCE1"
_HEADER = struct.Struct("<8sI")
READ_AT_ONCE = 8
_DAMAGED = "the end of this partial upload is damaged; upload the whole file again"


@dataclass(slots=True)
class Pieces:
    """The pieces of a slot after the first. The `starts` of a resumed upload are empty until the slot is read."""

    ids: list[bytes]
    starts: list[int]

    def followed_by(self, chunk_id: bytes, start: int) -> Pieces:
        """Returns the pieces with a new last one, which replaces those from `start` on."""
        kept = sum(earlier < start for earlier in self.starts)
        return Pieces([*self.ids[:kept], chunk_id], [*self.starts[:kept], start])


def next_start(starts: Sequence[int], stored: int, length: int) -> int:
    """Returns where the next piece begins, for a slot that has grown from `stored` to `length` bytes.

    `starts` is as in Pieces. At MAX_PIECES, the new piece replaces the longest run of last ones whose first is not
    far above their average length. A result of 0 means that the slot is stored as one chunk.
    """
    if not stored < length <= CHUNK_SIZE - _HEADER.size:
        return 0
    if len(starts) + 1 < MAX_PIECES:
        return stored
    return next(
        start
        for number, (start, end) in enumerate(pairwise([0, *starts, stored]))
        if (end - start) * (MAX_PIECES - number) <= 2 * (stored - start)
    )


def encode(slot: Buffer, start: int) -> bytes:
    """Returns the content of the piece that has a slot's bytes from `start` on."""
    return _HEADER.pack(MAGIC, start) + slot[start:]


async def read(reader: ChunkReader, first_id: bytes, pieces: Pieces, length: int, last_place: Location | None) -> bytes:
    """Returns the `length` bytes of a slot, and sets `pieces.starts`. Raises RaftmftError."""
    places = await reader.locate(pieces.ids)
    places[-1] = last_place or places[-1]
    stored: list[bytes] = []
    for at in range(0, len(places), READ_AT_ONCE):
        stored += await asyncio.gather(*map(reader.load, pieces.ids[at : at + READ_AT_ONCE], places[at:], strict=False))
    parts = list[Buffer]()
    starts = list[int]()
    end = length
    for piece in reversed(stored):
        content = piece if piece.startswith(MAGIC) else await reader.decrypt(piece, len(piece) - ENCRYPTION_BYTES)
        start = end - (len(content) - _HEADER.size)
        if not 0 < start < end or content[: _HEADER.size] != _HEADER.pack(MAGIC, start):
            raise RaftmftError(_DAMAGED)
        parts.append(content[_HEADER.size :])
        starts.append(start)
        end = start
    pieces.starts = starts[::-1]
    return b"".join([await reader.content(first_id, end), *reversed(parts)])

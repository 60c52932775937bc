"""A snapshot that is read directly from the sender's checkpoint and written directly into the receiver's.

    header   = MAGIC, msgpack [index, term, configuration command, bytes of the state, hash of its sums]
    part id  = the first 24 bytes of the root, part number (u64, little-endian)
    parts    = the sums in parts of SUMS_PER_PART, then zlib of each PART_BLOCKS blocks

The offer names the header by its hash, the header verifies the sums, and the sums verify the blocks. No message grows
with the state. The receiver skips parts that it has, so a transfer also resumes with a later checkpoint.
"""

from __future__ import annotations

import math
import os
import zlib
from collections.abc import Callable, Iterable
from dataclasses import astuple

import msgpack

from raftmft.immutable import immutable
from raftmft.raft.checkpoint import BLOCK_BYTES, SUM_BYTES, StateCheckpoint, blocks_in, opened, write_at
from raftmft.raft.deflate import LEVEL
from raftmft.raft.snapshots import digest
from raftmft.wire.frames import FrameError, unpack

MAGIC = b"raftmft-stream 1"
PART_BLOCKS = 15
SUMS_PER_PART = 16_384
"""Both kinds of part stay below the limit of one bulk message."""
MAX_STATE_BYTES = 1 << 44
"""The limit of SQLite with pages of 4 KiB."""
_PREFIX_BYTES = 24


@immutable
class StreamHeader:
    """The header of a streamed snapshot."""

    index: int
    term: int
    configuration: bytes
    size_bytes: int
    sums_root: bytes

    def header(self) -> bytes:
        """Returns the encoded header."""
        return MAGIC + bytes(msgpack.packb(astuple(self)))

    @property
    def root(self) -> bytes:
        """The hash of the header."""
        return digest(self.header())

    @property
    def sum_parts(self) -> range:
        """The numbers of the parts that contain sums."""
        return range(math.ceil(len(blocks_in(self.size_bytes)) / SUMS_PER_PART))

    @property
    def block_parts(self) -> range:
        """The numbers of the parts that contain blocks."""
        first = len(self.sum_parts)
        return range(first, first + math.ceil(len(blocks_in(self.size_bytes)) / PART_BLOCKS))

    def id_of(self, part: int) -> bytes:
        """Returns the id by which a part is requested."""
        return self.root[:_PREFIX_BYTES] + part.to_bytes(8, "little")

    def part_of(self, wanted: bytes) -> int | None:
        """Returns the number of the part with this id, or None if there is none."""
        part = int.from_bytes(wanted[_PREFIX_BYTES:], "little")
        return part if part < self.block_parts.stop and wanted == self.id_of(part) else None

    def read(self, source: StateCheckpoint, part: int, on_damaged: Callable[[range], object]) -> bytes | None:
        """Returns a part, or None if its blocks fail their sums. Call it in a thread."""
        if part in self.sum_parts:
            size = SUMS_PER_PART * SUM_BYTES
            return bytes(source.sums[part * size : (part + 1) * size])
        data = self._stored(source, part)
        if data is None:
            on_damaged(self._blocks(part))
            return None
        return zlib.compress(data, LEVEL)

    def missing(self, target: StateCheckpoint, parts: Iterable[int]) -> list[int]:
        """Returns those of the parts that the target's copy does not contain yet. Call it in a thread."""
        return [part for part in parts if self._stored(target, part) is None]

    def write(self, target: StateCheckpoint, parts: dict[int, bytes | bytearray]) -> None:
        """Verifies, writes and syncs received parts. Raises FrameError or OSError. Call it in a thread."""
        with opened(target.path) as fd:
            for part, packed in parts.items():
                try:
                    data = zlib.decompressobj().decompress(packed, PART_BLOCKS * BLOCK_BYTES)
                except zlib.error as error:
                    raise FrameError(f"the received data cannot be decompressed ({error})") from None
                if not self._matches(target, part, data):
                    raise FrameError("the received data does not match its hash")
                write_at(fd, self._blocks(part).start * BLOCK_BYTES, data)
            try:
                os.fdatasync(fd)
            except OSError:
                target.path.unlink()  # the next attempt would find parts in the cache that are not on the disk
                raise

    def _blocks(self, part: int) -> range:
        first = (part - self.block_parts.start) * PART_BLOCKS
        return blocks_in(self.size_bytes)[first : first + PART_BLOCKS]

    def _stored(self, checkpoint: StateCheckpoint, part: int) -> bytes | None:
        try:
            with open(checkpoint.path, "rb", buffering=0) as file:
                data = b"".join(checkpoint.read(file.fileno(), block) for block in self._blocks(part))
        except OSError:
            return None
        return data if self._matches(checkpoint, part, data) else None

    def _matches(self, checkpoint: StateCheckpoint, part: int, data: bytes) -> bool:
        return all(
            checkpoint.matches(block, data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES])
            for at, block in enumerate(self._blocks(part))
        )


def read_stream(header: bytes | bytearray) -> StreamHeader | None:
    """Decodes a header. Returns None for that of a snapshot file, and raises FrameError if it is malformed."""
    if not header.startswith(MAGIC):
        return None
    value = unpack(bytes(header[len(MAGIC) :]), max_bytes=len(header))
    if type(value) is not list or [type(item) for item in value] != [int, int, bytes, int, bytes]:
        raise FrameError("a malformed snapshot header")
    stream = StreamHeader(*value)
    if stream.index < 1 or stream.term < 0 or not 0 < stream.size_bytes <= MAX_STATE_BYTES:
        raise FrameError("a snapshot header with numbers out of range")
    return stream

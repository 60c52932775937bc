"""The repair queue: the chunks that this member lacks, ordered by their remaining copies, and the progress of the walk
that finds them (repairer.py).

The queue consists of *blocks* of chunks with the same number of copies. `save` writes each new block to a file that
never changes, and then replaces the file `head`, which lists the blocks and has the walk's progress. A crash therefore
restores the queue and the progress of one moment. Only that list stays in memory. Every file has a magic number with a
version, and a CRC-32. All of this can be found again by a walk, which is what happens if a file is damaged.
"""

from __future__ import annotations

import logging
import struct
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from itertools import starmap
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

import trio

from raftmft.cluster.certificates import write_file
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields

log = logging.getLogger(__name__)

MAGIC = b"RMFTRPRQ\0\1"
BLOCK_CHUNKS = 4096
MAX_PEEKED_BLOCKS = 4
"""Limits the blocks that are fetched together, without a gap between them."""
MAX_PEEKED_BYTES = 128 << 20
"""Limits the size of the content of those blocks."""
MAX_UNSAVED_CHUNKS = 1 << 16
"""The number of chunks (44 bytes each) from which the queue must be saved or drained before it grows."""
HEAD = "head"
_WANTED = struct.Struct(">Q32sI")
_BLOCK = struct.Struct(">6Q")  # the fields of a RepairBlock, up to `size`
_OWED = struct.Struct(">QQ")  # a position, and the number of its chunks
_HEAD = struct.Struct(">QqQQI")  # the stamp, placement and position of the RepairProgress, and the number of blocks

Wanted = tuple[int, bytes, int]
"""The position of a reference, the id of a chunk, and the chunk's approximate size."""


class QueueDamaged(RaftmftError):
    """A file of the queue cannot be read."""


class RepairProgress(NamedTuple):
    """Under `placement`, each chunk up to `position` is stored durably, is queued, or belongs to a position in `owed`.

    This applies only while the repair marker has this `stamp`.
    """

    stamp: tuple[int, int]
    placement: int
    position: int
    owed: dict[int, int]


@dataclass(slots=True, eq=False)
class RepairBlock:
    """`first` is the lowest position of its chunks, and `since_s` is a Unix time. `unsaved` is None once on disk."""

    number: int
    copies: int
    first: int
    since_s: int
    chunks: int = 0
    size: int = 0
    unsaved: bytearray | None = None


class RepairQueue:
    """A queue in `directory`, or only in memory without one. One task at a time may change it."""

    def __init__(self, directory: Path | None = None) -> None:
        self._directory = directory
        self._blocks: list[RepairBlock] = []
        self._open: dict[int, RepairBlock] = {}
        """The newest block for each number of copies."""
        self._last_number = 0
        self._unsaved_chunks = 0
        self.chunks = self.bytes = 0
        """The totals. A chunk that several files share is counted once per file."""
        self.has_files = directory is not None and directory.exists()

    @property
    def is_full(self) -> bool:
        """Whether the queue has used up its memory."""
        return self._unsaved_chunks >= MAX_UNSAVED_CHUNKS

    def positions(self) -> list[int]:
        """Returns the lowest position of each block."""
        return [block.first for block in self._blocks]

    def age_s(self) -> float:
        """Returns how long the oldest chunk has been queued, or 0 if there is none."""
        return max(0.0, time.time() - self._blocks[0].since_s) if self._blocks else 0.0

    def add(self, wanted: Iterable[Wanted], copies: Iterable[int]) -> None:
        """Queues chunks, each with the number of its copies on other members."""
        for (position, chunk_id, size), count in zip(wanted, copies, strict=True):
            block = self._open.get(count)
            if block is None or block.unsaved is None or block.chunks >= BLOCK_CHUNKS:
                self._last_number += 1
                block = RepairBlock(self._last_number, copies=count, first=position, since_s=int(time.time()))
                block.unsaved = bytearray()
                self._open[count] = block
                self._blocks.append(block)
            block.unsaved += _WANTED.pack(position, chunk_id, size)
            if position < block.first:
                block.first = position
            block.chunks += 1
            block.size += size
            self.chunks += 1
            self.bytes += size
            self._unsaved_chunks += 1

    async def peek(self) -> dict[RepairBlock, list[Wanted]]:
        """Returns the oldest blocks with the fewest copies, and their chunks. Raises QueueDamaged.

        Chunks without a known copy come last, and a block at a time, because fetching them will probably fail.
        """
        copies = min({block.copies for block in self._blocks} - {0}, default=0)
        limit = MAX_PEEKED_BLOCKS if copies else 1
        blocks = [block for block in self._blocks if block.copies == copies][:limit]
        while len(blocks) > 1 and sum(block.size for block in blocks) > MAX_PEEKED_BYTES:
            blocks.pop()
        peeked = {}
        for block in blocks:
            data: bytearray | memoryview
            if block.unsaved:
                data = block.unsaved
            else:
                data = await trio.to_thread.run_sync(self._read, str(block.number))
            peeked[block] = list(_WANTED.iter_unpack(data))
        return peeked

    def remove(self, block: RepairBlock) -> None:
        """Removes a block. Its file stays until the next `save`."""
        self._blocks.remove(block)
        self.chunks -= block.chunks
        self.bytes -= block.size
        if block.unsaved is not None:
            self._unsaved_chunks -= block.chunks
            block.unsaved = None

    def clear(self) -> None:
        """Removes all blocks."""
        self._blocks = []
        self._open = {}
        self.chunks = self.bytes = self._unsaved_chunks = 0

    async def load(self) -> RepairProgress | None:
        """Restores the saved blocks and returns the saved progress, or None if there is none. Raises QueueDamaged."""
        if self._directory is None or not (self._directory / HEAD).exists():
            return None
        data = await trio.to_thread.run_sync(self._read, HEAD)
        inode, mtime_ns, placement, position, blocks = _HEAD.unpack_from(data)
        end = _HEAD.size + blocks * _BLOCK.size
        self._blocks = list(starmap(RepairBlock, _BLOCK.iter_unpack(data[_HEAD.size : end])))
        self._last_number = max((block.number for block in self._blocks), default=0)
        self.chunks = sum(block.chunks for block in self._blocks)
        self.bytes = sum(block.size for block in self._blocks)
        return RepairProgress((inode, mtime_ns), placement, position, dict(_OWED.iter_unpack(data[end:])))

    async def save(self, progress: RepairProgress) -> None:
        """Saves the queue durably. If that fails, the previous save still applies and new blocks stay in memory."""
        if self._directory is None:
            return
        self.has_files = True
        try:
            await trio.to_thread.run_sync(self._write, self._directory, progress)
        except OSError as error:
            log.warning("cannot save the repair queue: %s", error, extra=fields(file=self._directory))
            return
        for block in self._blocks:
            block.unsaved = None
        self._unsaved_chunks = 0

    async def delete(self) -> None:
        """Empties the queue and deletes its files."""
        self.clear()
        if self.has_files and self._directory is not None:
            with suppress(OSError):  # the next call tries again
                await trio.to_thread.run_sync(_delete, self._directory)
                self.has_files = False

    def _write(self, directory: Path, progress: RepairProgress) -> None:
        directory.mkdir(0o700, exist_ok=True)
        files = {str(block.number): bytes(block.unsaved) for block in self._blocks if block.unsaved}
        files[HEAD] = b"".join(
            [
                _HEAD.pack(*progress.stamp, progress.placement, progress.position, len(self._blocks)),
                *(_BLOCK.pack(b.number, b.copies, b.first, b.since_s, b.chunks, b.size) for b in self._blocks),
                *starmap(_OWED.pack, progress.owed.items()),
            ]
        )
        for name, data in files.items():  # the head comes last, so that it never lists a block that is not durable
            write_file(directory / name, _header(data) + data)
        needed = {HEAD, *(str(block.number) for block in self._blocks)}
        for path in directory.iterdir():
            if path.name not in needed:
                path.unlink()

    def _read(self, name: str) -> memoryview:
        assert self._directory is not None
        path = self._directory / name
        try:
            content = path.read_bytes()
        except OSError as error:
            raise QueueDamaged(f"{path} cannot be read ({error.strerror})") from None
        data = memoryview(content)[len(_header(b"")) :]
        if not data or not content.startswith(_header(data)):
            raise QueueDamaged(f"{path} is damaged or was written by another version")
        return data


def _header(data: bytes | memoryview) -> bytes:
    return MAGIC + crc32(data).to_bytes(4, "big")


def _delete(directory: Path) -> None:
    (directory / HEAD).unlink(missing_ok=True)  # first, so that it never lists a block that is gone
    for path in directory.iterdir():
        path.unlink()
    directory.rmdir()

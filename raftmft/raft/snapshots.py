"""Snapshot files: the state at one Raft index, compressed in blocks that are identified by their hashes.

    file   = MAGIC(16) version(u32) block* header footer
    block  = zlib of up to BLOCK_BYTES of the state file
    header = msgpack [index, term, configuration command, bytes of the state file, block sizes (u32 each), block ids]
    footer = offset(u64) length(u32) crc32(u32) of the header, crc32(u32) of these 16 bytes;  integers little-endian

A block's id is its BLAKE2b-256 hash, and the *root* is the hash of the header. A member that knows the root can fetch
the header and the blocks from any member, in any order, and verify them. A file gets its final name only after it has
been fsynced, read back and verified. The last two snapshots are kept, because the older one may still be in transfer
and is the fallback if the newer one is damaged.
"""

from __future__ import annotations

import hashlib
import logging
import os
import struct
import zlib
from collections.abc import Callable, Iterator
from typing import BinaryIO

import msgpack

from raftmft.errors import CorruptFile
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.raft.deflate import Deflater
from raftmft.wire.frames import FrameError, unpack

logger = logging.getLogger(__name__)

MAGIC = b"raftmft-snapshot"
VERSION = 1
LIKELY_VERSIONS = range(1, 100)
"""A version number outside this range is treated as damage rather than as a later format."""
BLOCK_BYTES = 960 << 10
"""The size before compression. Even an incompressible block stays below the limit of one bulk message."""
MAX_BLOCKS = 100_000_000
"""The header has to fit the footer's 32-bit length, which allows 100 TB of blocks."""
GUARD = ".guard"
"""The suffix of a file that versions 0.4.0 to 0.6.0 leave after a crash. It is not a snapshot."""
KEPT = 2
SYNC_BYTES = 8 << 20
"""The file is synced in steps of this size, because the journal's syncs, and thus commits, queue behind each step."""
_HEAD = struct.Struct("<16sI")
_FOOTER = struct.Struct("<QIII")
_CRC_BYTES = 4
HEAD_BYTES = _HEAD.size
"""The offset of the first block."""
_ID_BYTES = 32
_SIZE_BYTES = 4
_MAX_COMPRESSED_BYTES = 1 << 20
_MAX_HEADER_BASE_BYTES = 1 << 20
"""The maximum size of a header without its list of blocks."""
_PERSON = b"raftmft snapshot"


def digest(data: bytes | bytearray) -> bytes:
    """Returns the id of a block or the root of a header. It differs from the chunk id of the same bytes."""
    return hashlib.blake2b(data, digest_size=_ID_BYTES, person=_PERSON).digest()


@immutable
class SnapshotHeader:
    """The content of a snapshot's header. `blocks` has (size, id) for each block, in order."""

    index: int
    term: int
    configuration: bytes
    raw_bytes: int
    blocks: tuple[tuple[int, bytes], ...]

    def header(self) -> bytes:
        """Returns the encoded header, which is identical on every member that has this snapshot."""
        sizes = b"".join(size.to_bytes(_SIZE_BYTES, "little") for size, _ in self.blocks)
        ids = b"".join(block for _, block in self.blocks)
        return bytes(msgpack.packb([self.index, self.term, self.configuration, self.raw_bytes, sizes, ids]))

    @property
    def root(self) -> bytes:
        """The hash of the header."""
        return digest(self.header())

    @property
    def size_bytes(self) -> int:
        """The total size of the compressed blocks."""
        return sum(size for size, _ in self.blocks)


def read_header(data: bytes | bytearray) -> SnapshotHeader:
    """Decodes a header. Raises FrameError for anything that `SnapshotHeader.header` does not produce."""
    value = unpack(bytes(data), len(data))
    if type(value) is not list or [type(item) for item in value] != [int, int, bytes, int, bytes, bytes]:
        raise FrameError("a malformed snapshot header")
    index, term, configuration, raw_bytes, sizes, ids = value
    count = len(sizes) // _SIZE_BYTES
    if not 0 < count <= MAX_BLOCKS or len(sizes) != _SIZE_BYTES * count or len(ids) != _ID_BYTES * count:
        raise FrameError("a snapshot header with too many or no blocks")
    block_sizes = struct.unpack(f"<{count}I", sizes)
    block_ids = [ids[at : at + _ID_BYTES] for at in range(0, len(ids), _ID_BYTES)]
    if (
        index < 1
        or term < 0
        or not 0 < raw_bytes <= count * BLOCK_BYTES
        or any(not 0 < size <= _MAX_COMPRESSED_BYTES for size in block_sizes)
    ):
        raise FrameError("a snapshot header with numbers out of range")
    return SnapshotHeader(index, term, configuration, raw_bytes, tuple(zip(block_sizes, block_ids, strict=True)))


class SnapshotFolder:
    """The snapshot files with the prefix `path`.

    Only one thread may write at a time. Use `latest` on the event loop.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.held: list[SnapshotHeader] = []
        """The snapshots with an intact header, oldest first."""
        self.unread: list[str] = []
        """The paths of the files that are damaged or unreadable."""
        folder, start = os.path.split(path)
        for name in sorted(os.listdir(folder or ".")):
            if not name.startswith(start + ".") or name.endswith(GUARD):
                continue
            full = os.path.join(folder, name)
            if name.endswith(".new"):
                os.unlink(full)
                continue
            try:
                self.held.append(read_file(full))
            except (FrameError, OSError) as error:
                logger.warning("ignoring the snapshot %s: %s", full, error)
                self.unread.append(full)

    @property
    def latest(self) -> SnapshotHeader | None:
        """The newest snapshot, or None."""
        return self.held[-1] if self.held else None

    def name(self, snapshot: SnapshotHeader) -> str:
        """Returns the path of the snapshot's file."""
        return f"{self.path}.{snapshot.index:016d}"

    def make(
        self, state: str, index: int, term: int, configuration: bytes, between: Callable[[], object] = lambda: None
    ) -> SnapshotHeader:
        """Creates a durable snapshot of the file `state`, whose last applied entry is `index`. Call it in a thread.

        Raises OSError or any exception from `between`, which is called before each block. An unfinished snapshot leaves
        no file.
        """
        with open(state, "rb") as source:
            size = os.fstat(source.fileno()).st_size
            with SnapshotWriter(self, index) as writer, Deflater() as deflate:
                while raw := source.read(BLOCK_BYTES):
                    between()
                    block = deflate(raw)
                    writer.add(block, digest(block))
                return writer.finish(term, configuration, size)

    def restore(self, snapshot: SnapshotHeader, target: str) -> None:
        """Unpacks the snapshot's state into the new file `target`, without syncing it. Call it in a thread.

        Raises CorruptFile or OSError, in which case `target` is removed.
        """
        with open(self.name(snapshot), "rb") as source:
            unpack_to(source, source.name, snapshot, target)

    def find(self, wanted: bytes) -> bytes | None:
        """Returns the header or block with this hash, unverified, or None if there is none. Blocks briefly."""
        for snapshot in reversed(self.held):
            offset = _HEAD.size
            for size, block in snapshot.blocks:
                if block == wanted:
                    with open(self.name(snapshot), "rb") as file:
                        file.seek(offset)
                        return file.read(size)
                offset += size
            if snapshot.root == wanted:
                return snapshot.header()
        return None

    def adopt(self, snapshot: SnapshotHeader) -> list[SnapshotHeader]:
        """Registers a snapshot from `make` or a writer as the latest. Returns the surplus ones, for `discard`."""
        held = [other for other in self.held if other.index < snapshot.index] + [snapshot]
        self.held = held[-KEPT:]
        return held[:-KEPT]

    def discard(self, snapshot: SnapshotHeader) -> None:
        """Deletes a snapshot unless it is in `held`. Call it in a thread, because deleting a large file is slow."""
        if snapshot not in self.held:
            self._remove(snapshot)

    def drop(self, snapshot: SnapshotHeader) -> None:
        """Deletes a snapshot that is damaged or obsolete."""
        self.held.remove(snapshot)
        self._remove(snapshot)

    def drop_beyond(self, index: int) -> None:
        """Deletes snapshots beyond the end of the log, which were fetched but not installed before the node stopped."""
        while self.held and self.held[-1].index > index:
            self._remove(self.held.pop())

    def _remove(self, snapshot: SnapshotHeader) -> None:
        try:
            os.unlink(self.name(snapshot))
        except FileNotFoundError:
            return


class SnapshotWriter:
    """A context manager that writes one snapshot. It leaves no file unless `finish` completes."""

    def __init__(self, folder: SnapshotFolder, index: int) -> None:
        self._folder = folder
        self._index = index
        self._path = f"{folder.path}.{index:016d}.new"
        self._blocks: list[tuple[int, bytes]] = []
        self._file: BinaryIO | None = None
        self._unsynced = 0

    def __enter__(self) -> SnapshotWriter:
        fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        self._file = os.fdopen(fd, "w+b")
        self._file.write(_HEAD.pack(MAGIC, VERSION))
        return self

    def __exit__(self, *_: object) -> None:
        assert self._file is not None
        self._file.close()
        if os.path.exists(self._path):
            os.unlink(self._path)

    def add(self, block: bytes | bytearray, block_id: bytes) -> None:
        """Appends the next block."""
        assert self._file is not None
        self._file.write(block)
        self._blocks.append((len(block), block_id))
        self._unsynced += len(block)
        if self._unsynced >= SYNC_BYTES:
            self._file.flush()
            os.fdatasync(self._file.fileno())
            self._unsynced = 0

    def finish(self, term: int, configuration: bytes, raw_bytes: int) -> SnapshotHeader:
        """Completes, syncs and verifies the file, and gives it its final name. Raises CorruptFile on a mismatch."""
        file = self._file
        assert file is not None
        snapshot = SnapshotHeader(self._index, term, configuration, raw_bytes, tuple(self._blocks))
        file.write(_tail(snapshot.header(), file.tell()))
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # verify the disk, not the page cache
        file.seek(_HEAD.size)
        for size, block in self._blocks:
            if digest(file.read(size)) != block:
                raise CorruptFile(f"{self._path} reads back differently than it was written: check this disk")
        if read_file(self._path) != snapshot:
            raise CorruptFile(f"{self._path} reads back differently than it was written: check this disk")
        os.rename(self._path, self._folder.name(snapshot))
        folder = os.open(os.path.dirname(os.path.abspath(self._path)), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
        logger.info(
            "snapshot of entry %d: %d bytes of state, compressed to %d",
            snapshot.index,
            raw_bytes,
            snapshot.size_bytes,
            extra=fields(index=snapshot.index),
        )
        return snapshot


def frame_of(header: bytes) -> tuple[bytes, bytes]:
    """Returns the bytes before and after the blocks in the backup file that has this header."""
    return _HEAD.pack(MAGIC, VERSION), _tail(header, _HEAD.size + read_header(header).size_bytes)


def file_bytes(snapshot: SnapshotHeader, header: bytes) -> int:
    """Returns the size of the file for this snapshot and its encoded header."""
    return _HEAD.size + snapshot.size_bytes + len(header) + _FOOTER.size


def _tail(header: bytes, offset: int) -> bytes:
    footer = struct.pack("<QII", offset, len(header), zlib.crc32(header))
    return header + footer + struct.pack("<I", zlib.crc32(footer))


def unpack_to(source: BinaryIO, name: str, snapshot: SnapshotHeader, target: str) -> None:
    """Like SnapshotFolder.restore, but reads an open file. `name` is used in errors."""
    try:
        with open(target, "wb") as out:
            for block in blocks_of(source, name, snapshot):
                out.write(_inflated(name, block))
            if out.tell() != snapshot.raw_bytes:
                raise CorruptFile(f"{name} contains {out.tell()} bytes, but its header says {snapshot.raw_bytes}")
    except BaseException:
        if os.path.exists(target):
            os.unlink(target)
        raise


def blocks_of(source: BinaryIO, name: str, snapshot: SnapshotHeader) -> Iterator[bytes]:
    """Yields the verified blocks of a snapshot file in order. Raises CorruptFile or OSError."""
    source.seek(_HEAD.size)
    for size, block in snapshot.blocks:
        data = source.read(size)
        if digest(data) != block:
            raise CorruptFile(f"{name} is damaged at byte {source.tell() - len(data)}; nothing was changed")
        yield data


def read_file(path: str) -> SnapshotHeader:
    """Reads a snapshot file's header. Raises FrameError if it is damaged, or CorruptFile for another format version."""
    with open(path, "rb") as file:
        return read_open(file, path)


def read_open(file: BinaryIO, path: str) -> SnapshotHeader:
    """Like `read_file`, but reads an open file."""
    file.seek(0)
    head = file.read(_HEAD.size)
    if len(head) < _HEAD.size or not head.startswith(MAGIC):
        raise FrameError("it is not a raftmft snapshot")
    _, version = _HEAD.unpack(head)
    if version not in LIKELY_VERSIONS:
        raise FrameError("its version is damaged")
    if version != VERSION:
        raise CorruptFile(
            f"{path} has snapshot format {version}, but this version supports only format {VERSION}; "
            "nothing was changed. Run the release that wrote it"
        )
    size = file.seek(0, os.SEEK_END)
    if size < _HEAD.size + _FOOTER.size:
        raise FrameError("it is truncated")
    file.seek(size - _FOOTER.size)
    footer = file.read(_FOOTER.size)
    offset, length, header_crc, crc = _FOOTER.unpack(footer)
    max_length = _MAX_HEADER_BASE_BYTES + (_SIZE_BYTES + _ID_BYTES) * MAX_BLOCKS
    if crc != zlib.crc32(footer[:-_CRC_BYTES]) or offset + length + _FOOTER.size != size or length > max_length:
        raise FrameError("its footer fails its checksum")
    file.seek(offset)
    header = file.read(length)
    if zlib.crc32(header) != header_crc:
        raise FrameError("its header fails its checksum")
    snapshot = read_header(header)
    if _HEAD.size + snapshot.size_bytes != offset:
        raise FrameError("the size of its blocks does not match its header")
    return snapshot


def _inflated(name: str, data: bytes) -> bytes:
    inflate = zlib.decompressobj()
    try:
        raw = inflate.decompress(data, BLOCK_BYTES)
    except zlib.error as error:
        raise CorruptFile(f"{name} contains a block that cannot be decompressed ({error})") from None
    if inflate.unconsumed_tail or not inflate.eof:
        raise CorruptFile(f"{name} contains a block that exceeds the maximum size")
    return raw

"""What is read back from disk: journal segments, snapshots, chunk segments and hint files, cluster keys.

Nobody hostile writes them, but disks do. Where a checksum guards a file, the input also comes behind a right one.
"""

from __future__ import annotations

import os
import struct
import tempfile
import zlib
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import msgpack
from blake3 import blake3

from raftmft.cluster import keyring
from raftmft.errors import CorruptFile
from raftmft.raft import segment, snapshots, streaming
from raftmft.raft.configuration import Configuration
from raftmft.raft.journal import Journal
from raftmft.raft.snapshots import SnapshotHeader
from raftmft.store import format, scan
from raftmft.store.format import Hint, RecordCodec
from raftmft.wire.frames import FrameError
from tests.fuzz.target import Target, chosen, comes_back, for_choice, refused
from tests.sim.disk import SimDisk, SimFile

SALT = 7
STORE_SALT = b"s" * format.SALT_SIZE
JOURNAL = "j.00000001"


def run(data: bytes) -> None:
    """CorruptFile, FrameError or None for what is damaged."""
    choice, body = chosen(data, len(READERS))
    READERS[choice](body)


def _journal(content: bytes) -> None:
    """A journal that opens is the same when it is opened again."""
    disk = SimDisk()
    disk.files[JOURNAL] = SimFile(content)
    first = refused(lambda: _opened(disk), CorruptFile)
    if first is not None:
        assert _opened(disk) == first, "it reads otherwise the second time"


def _opened(disk: SimDisk) -> tuple[object, ...]:
    journal = Journal("j", disk=disk)
    return journal.last_index, journal.base_index, journal._term, journal._vote, journal.configurations


def _journal_batch(records: bytes) -> None:
    """Records as the second batch of a sound segment."""
    start = segment.head(SALT) + segment.batch(SALT, segment.HEAD_SIZE, segment.base(0, 0, b"", reset=False))
    _journal(start + segment.batch(SALT, len(start), records))


def _snapshot_header(body: bytes) -> None:
    found = refused(lambda: snapshots.read_header(body), FrameError)
    if found is not None:
        comes_back(found, SnapshotHeader.header, snapshots.read_header)
    refused(lambda: streaming.read_stream(streaming.MAGIC + body), FrameError)


def _snapshot_file(content: bytes) -> None:
    path = _file(content)
    with open(path, "rb") as source:
        found = refused(lambda: snapshots.read_open(source, path), FrameError, CorruptFile)
        if found is not None:
            refused(lambda: snapshots.unpack_to(source, path, found, path + ".out"), CorruptFile)


def _snapshot_of_block(block: bytes) -> None:
    """A block that is what its header says, and perhaps cannot be unpacked."""
    _snapshot_file(_snapshot(block, 100))


def _snapshot(block: bytes, raw_bytes: int) -> bytes:
    header = SnapshotHeader(5, 1, b"", raw_bytes, ((len(block), snapshots.digest(block)),)).header()
    footer = struct.pack("<QII", snapshots.HEAD_BYTES + len(block), len(header), zlib.crc32(header))
    return (
        snapshots._HEAD.pack(snapshots.MAGIC, snapshots.VERSION)
        + block
        + header
        + footer
        + struct.pack("<I", zlib.crc32(footer))
    )


def _hint(body: bytes) -> None:
    for content in (body, body + struct.pack(">I", zlib.crc32(body))):
        found = format.parse_hint(content)
        if found is not None:
            assert format.pack_hint(found) == content


def _chunks(content: bytes) -> None:
    """Only chunks that are whole are found, in a segment without any synced mark."""
    path = _file(format.pack_segment_header(STORE_SALT) + content)
    fd = os.open(path, os.O_RDONLY)
    try:
        found = scan.scan(fd, STORE_SALT)
        entries = bytes(found.hint.entries)
        assert len(entries) % format.HINT_ENTRY == 0
        for at in range(0, len(entries), format.HINT_ENTRY):
            place = int.from_bytes(entries[at + format.ID_SIZE : at + format.HINT_ENTRY], "big")
            offset, length = place >> 24, place & 0xFFFFFF
            assert 0 < length and offset + length <= os.fstat(fd).st_size
    finally:
        os.close(fd)


def _keys(body: bytes) -> None:
    for content in (body, keyring._HEAD.pack(keyring.MAGIC, keyring.VERSION, zlib.crc32(body)) + body):
        refused(lambda content=content: keyring._decode(Path("cluster.key"), content), CorruptFile)  # type: ignore[misc]


READERS = [_journal, _journal_batch, _snapshot_header, _snapshot_file, _snapshot_of_block, _hint, _chunks, _keys]


def _file(content: bytes) -> str:
    path = os.path.join(_folder().name, "file")
    with open(path, "wb") as file:
        file.write(content)
    return path


@cache
def _folder() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory(prefix="raftmft-fuzz", dir="/dev/shm" if os.path.isdir("/dev/shm") else None)


def seeds() -> Sequence[bytes]:
    """A file of each kind, and the insides of those with a checksum."""

    def entry(index: int, term: int, command: bytes) -> bytes:
        return segment.ENTRY_HEAD.pack(segment.ENTRY, 16 + len(command), index, term) + command

    cut = segment.truncation(2)
    commit = segment.commit(2)
    records = (
        segment.hard_state(1, "m")
        + entry(1, 1, Configuration(("a", "b")).encode())
        + entry(2, 1, b"\0x")
        + cut
        + entry(2, 2, b"\0y")
        + commit
    )
    start = segment.head(SALT) + segment.batch(SALT, segment.HEAD_SIZE, segment.base(0, 0, b"", reset=False))
    codec = RecordCodec(STORE_SALT)
    chunks = b""
    for data in (b"a" * 100, b"b" * 57):
        offset = format.SEGMENT_HEADER + len(chunks)
        chunks += codec.pack(blake3(data).digest(), len(data), offset, 0) + data
        chunks += bytes(-len(chunks) % format.ALIGNMENT)
    hint = format.pack_hint(Hint(format.pack_entry(b"i" * 32, 80, 100), 4096, STORE_SALT))
    block = zlib.compress(bytes(100))
    header = SnapshotHeader(5, 1, b"", 100, ((len(block), snapshots.digest(block)),)).header()
    key = b"k" * 32
    return [
        for_choice(choice, content)
        for choice, content in (
            (0, start + segment.batch(SALT, len(start), records)),
            (1, records),
            (1, records[:-17]),
            (2, header),
            (3, _snapshot(block, 100)),
            (4, block),
            (5, hint),
            (5, hint[:-4]),
            (6, chunks),
            (7, msgpack.packb([[keyring.FIRST, keyring.NO_BASE, key], [keyring.name_of(key), keyring.FIRST, key]])),
        )
    ]


TARGETS = [Target("files", "journal, snapshots, chunk segments, hints and keys on disk", run, seeds)]

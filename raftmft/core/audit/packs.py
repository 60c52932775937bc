"""Packs. A *pack* is one chunk of old audit records that have been moved out of the replicated state.

    pack = MAGIC | zlib-compressed lines of the records (log.py), separated by newlines

Hashes do not compress, so they are omitted and recomputed. For each pack, the state stores its position in the log, the
chain's hash before and after it, and a Bloom filter of the values that queries can select. The number of records in a
pack is a power of two that divides the number of records before it. Each pack is therefore a subtree of the log's
Merkle tree (merkle.py), and the root does not depend on which records are packed.

Like the state itself, packs are not encrypted, so the audit log can be read from a backup without a key.
"""

from __future__ import annotations

import sqlite3
import struct
import zlib
from collections.abc import Callable, Collection, Iterator, Sequence
from hashlib import sha256
from typing import NamedTuple

from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.errors import RaftmftError

MAGIC = b"raftmft-audit 1\n"
MAX_RECORDS = 8192
MAX_LINES_BYTES = 8 << 20
_PROBES = struct.Struct("<5I")
"""With one byte of filter per key, five probes give a false positive rate of about 2%."""

ReadChunk = Callable[[bytes], bytes | bytearray]
"""Returns the bytes of the chunk with this id. May block, and may raise RaftmftError or OSError."""


class Pack(NamedTuple):
    """A pack that was created at Raft index `version`, with the `records` that follow the log's first `start` records.

    `first` and `last` are Raft indexes. The records of one index can be spread over several packs.
    """

    version: int
    start: int
    records: int
    first: int
    last: int
    first_ms: int
    last_ms: int
    previous: bytes
    head: bytes
    root: bytes
    size: int
    chunk_id: bytes

    @property
    def manifest(self) -> Manifest:
        """A manifest that describes the pack as a file of one chunk."""
        return Manifest(self.size, 0, self.chunk_id)


class PackUnreadable(RaftmftError):
    """A pack cannot be read. Queries fail with this error instead of silently omitting its records."""

    def __init__(self, pack: Pack, why: object) -> None:
        super().__init__(
            f"the audit records of index {pack.first} to {pack.last} cannot be read ({why}); see raftmft "
            f"file list --damaged, or ask for later ones by --after {pack.last}"
        )
        self.pack = pack


def listed(
    db: sqlite3.Connection, where: str = "1", *values: int, limit: int = -1, backward: bool = False
) -> list[Pack]:
    """Returns the packs that match an SQL condition, oldest first unless `backward`. None exist below level 5."""
    if db.execute("SELECT 1 FROM sqlite_master WHERE name = 'audit_packs'").fetchone() is None:
        return []
    return [
        Pack(*row)
        for row in db.execute(
            f"SELECT * FROM audit_packs WHERE {where} ORDER BY version {'DESC' * backward} LIMIT ?", (*values, limit)
        )
    ]


def fitting(start: int, most: int) -> int:
    """Returns the largest valid number of records, up to `most`, for a pack that follows `start` packed records."""
    return min(MAX_RECORDS, 1 << (most.bit_length() - 1), start & -start or MAX_RECORDS)


def encode(lines: Sequence[bytes]) -> bytes | None:
    """Returns the bytes of a pack with these lines, or None if they do not fit into one pack."""
    text = b"\n".join(lines)
    if len(text) > MAX_LINES_BYTES:
        return None
    data = MAGIC + zlib.compress(text)
    return data if len(data) <= CHUNK_SIZE else None


def unpack(pack: Pack, read: ReadChunk) -> list[tuple[bytes, bytes]]:
    """Returns (line, hash) for each record in a pack, verified against the chain. Raises PackUnreadable."""
    try:
        data = read(pack.chunk_id)
        if not data.startswith(MAGIC):
            raise RaftmftError("their pack is of an unknown format")
        lines = zlib.decompressobj().decompress(data[len(MAGIC) :], MAX_LINES_BYTES).split(b"\n")
    except (RaftmftError, OSError, zlib.error) as error:
        raise PackUnreadable(pack, error) from None
    head = pack.previous
    records = [(line, head := sha256(head + line).digest()) for line in lines]
    if (len(records), head) != (pack.records, pack.head):
        raise PackUnreadable(pack, "they do not fit the chain")
    return records


def bloom_of(keys: Collection[str]) -> bytes:
    """Returns the Bloom filter for `keys`, which must not be empty."""
    bloom = bytearray(len(keys))
    for key in keys:
        for byte, bit in _bits(key, len(bloom)):
            bloom[byte] |= 1 << bit
    return bytes(bloom)


def may_hold(db: sqlite3.Connection, pack: Pack, keys: Collection[str]) -> bool:
    """Returns False if the Bloom filter shows that one of the keys occurs in no record of the pack."""
    (bloom,) = db.execute("SELECT bloom FROM audit_blooms WHERE version = ?", (pack.version,)).fetchone()
    return all(bloom[byte] >> bit & 1 for key in keys for byte, bit in _bits(key, len(bloom)))


def _bits(key: str, size: int) -> Iterator[tuple[int, int]]:
    return (divmod(probe % (8 * size), 8) for probe in _PROBES.unpack_from(sha256(key.encode()).digest()))

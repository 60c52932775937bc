"""A *pack* is one chunk of old audit records, which have left the replicated state.

    pack = MAGIC | zlib of the records' lines (core/audit/log.py), with a newline between two

Hashes cannot be compressed, so they are left out and made again. The state keeps one row for each pack: where it stands
in the log, the chain's hash before and after it, and a Bloom filter of what queries ask for. The number of records in
a pack is a power of two that divides the number before it. So each pack is a subtree of the log's one Merkle tree
(merkle.py), whose root does not depend on what is packed.

Packs are not encrypted, as the state is not: a backup gives the audit log back without any key.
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
"""With one byte for each key, five bits take 2 % of all other keys for present."""

ReadChunk = Callable[[bytes], bytes | bytearray]
"""The bytes of a chunk by its id. It may block; RaftmftError, OSError."""


class Pack(NamedTuple):
    """Made at Raft index `version`, of the `records` behind the log's first `start`; `first` and `last` are indexes.
    The records of one index may lie in several packs.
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
        """As if it were a file."""
        return Manifest(self.size, 0, self.chunk_id)


class PackUnreadable(RaftmftError):
    """No answer passes over records that cannot be had."""

    def __init__(self, pack: Pack, why: object) -> None:
        super().__init__(f"the audit records of index {pack.first} to {pack.last} cannot be read ({why}); see raftmft "
                         f"file list --damaged, or ask for later ones by --after {pack.last}")
        self.pack = pack


def listed(db: sqlite3.Connection, where: str = "1", *values: int, limit: int = -1,
           backward: bool = False) -> list[Pack]:
    """The packs that fit a condition, oldest first; none in a state of a feature level without them."""
    if db.execute("SELECT 1 FROM sqlite_master WHERE name = 'audit_packs'").fetchone() is None:
        return []
    return [Pack(*row) for row in db.execute(
        f"SELECT * FROM audit_packs WHERE {where} ORDER BY version {'DESC' * backward} LIMIT ?", (*values, limit))]


def fitting(start: int, most: int) -> int:
    """How many records, of `most`, a pack may have behind `start` packed ones."""
    return min(MAX_RECORDS, 1 << (most.bit_length() - 1), start & -start or MAX_RECORDS)


def encode(lines: Sequence[bytes]) -> bytes | None:
    """None if they are too much for one pack."""
    text = b"\n".join(lines)
    if len(text) > MAX_LINES_BYTES:
        return None
    data = MAGIC + zlib.compress(text)
    return data if len(data) <= CHUNK_SIZE else None


def unpack(pack: Pack, read: ReadChunk) -> list[tuple[bytes, bytes]]:
    """(line, hash) of its records, checked against the chain. PackUnreadable."""
    try:
        data = read(pack.chunk_id)
        if not data.startswith(MAGIC):
            raise RaftmftError("their pack is of an unknown format")
        lines = zlib.decompressobj().decompress(data[len(MAGIC):], MAX_LINES_BYTES).split(b"\n")
    except (RaftmftError, OSError, zlib.error) as error:
        raise PackUnreadable(pack, error) from None
    head = pack.previous
    records = [(line, head := sha256(head + line).digest()) for line in lines]
    if (len(records), head) != (pack.records, pack.head):
        raise PackUnreadable(pack, "they do not fit the chain")
    return records


def bloom_of(keys: Collection[str]) -> bytes:
    """The filter of at least one key."""
    bloom = bytearray(len(keys))
    for key in keys:
        for byte, bit in _bits(key, len(bloom)):
            bloom[byte] |= 1 << bit
    return bytes(bloom)


def may_hold(db: sqlite3.Connection, pack: Pack, keys: Collection[str]) -> bool:
    """False if one of the keys is certainly in no record of the pack."""
    (bloom,) = db.execute("SELECT bloom FROM audit_blooms WHERE version = ?", (pack.version,)).fetchone()
    return all(bloom[byte] >> bit & 1 for key in keys for byte, bit in _bits(key, len(bloom)))


def _bits(key: str, size: int) -> Iterator[tuple[int, int]]:
    return (divmod(probe % (8 * size), 8) for probe in _PROBES.unpack_from(sha256(key.encode()).digest()))

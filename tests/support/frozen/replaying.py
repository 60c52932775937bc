"""The format of recorded logs, and their replay. A release's program imports this too, to record its results."""

from __future__ import annotations

import hashlib
import lzma
from collections.abc import Iterable, Iterator
from dataclasses import astuple, dataclass
from pathlib import Path

import msgpack

from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.wire.commands import decode_envelope, encode_outcome

StoredEntry = tuple[int, int, bytes]
"""The index, the timestamp in milliseconds, and the encoded envelope."""
FIRST_LEVEL_WITHOUT_TEXTS = 16
_COLUMNS_WITHOUT_TEXTS = {
    "clock": "applied, time_ms, next_sweep_ms, next_uid, audit_count, audit_head",
    "outcomes": "member, seq",
}


@dataclass(frozen=True)
class Log:
    """A log from its first entry, with the results that a release computed."""

    origin: str
    """The release's test that applied these entries."""
    entries: tuple[StoredEntry, ...]
    outcomes: tuple[bytes, ...]
    digests: dict[int, str]
    """The digest of the state after so many entries. The last one follows the last entry."""


def read_logs(path: Path) -> list[Log]:
    packed = lzma.decompress(path.read_bytes())
    return [Log(*fields) for fields in msgpack.unpackb(packed, use_list=False, strict_map_key=False)]


def write_logs(path: Path, logs: Iterable[Log]) -> None:
    path.write_bytes(lzma.compress(msgpack.packb([astuple(log) for log in logs])))


def decoded(entries: Iterable[StoredEntry]) -> list[CommittedEntry]:
    return [CommittedEntry(index, stamp_ms, decode_envelope(body)) for index, stamp_ms, body in entries]


def digest_of(machine: Machine) -> str:
    """Returns a digest of the state that does not depend on how rejections are worded, unless `apply` records them."""
    if machine.settings.level >= FIRST_LEVEL_WITHOUT_TEXTS:
        return machine.digest()
    rows = {
        table: machine._db.execute(
            f"SELECT {_COLUMNS_WITHOUT_TEXTS.get(table, '*')} FROM {table} ORDER BY {order}"
        ).fetchall()
        for table, order in machine.tables.items()
    }
    return hashlib.sha256(ascii(rows).encode()).hexdigest()


def replay(machine: Machine, entries: list[CommittedEntry], ends: Iterable[int]) -> Iterator[tuple[list[bytes], str]]:
    """Applies the entries in batches with these ends. Yields each batch's encoded outcomes, and the digest after it."""
    start = 0
    for end in ends:
        outcomes = machine.apply_batch(entries[start:end])
        yield list(map(encode_outcome, outcomes)), digest_of(machine)
        start = end

"""The *anchor*: a small file that can replace all bytes of the journal before one position.

The state covers old entries, but the same part of the journal also has the term, the vote, the configuration and
truncations, and damaged bytes do not reveal which of these they were. The anchor has their result at its position. It
stays true while the journal grows, so it does not matter if it is out of date.

    anchor = MAGIC(16) version(u32) segment number(u64) salt(u64) offset(u64) records crc32(u32);  see segment.py
"""

from __future__ import annotations

import os
import struct
import zlib
from contextlib import closing
from dataclasses import dataclass, field

from raftmft.errors import PromisesLost
from raftmft.immutable import immutable
from raftmft.raft import segment
from raftmft.raft.disk import UNREADABLE, Disk
from raftmft.raft.messages import LogEntry
from raftmft.raft.segment import EMPTY_BASE, LogBase
from raftmft.raft.stretches import number_of

MAGIC = b"raftmft-anchor\n\0"
VERSION = 1
_HEAD = struct.Struct("<16sIQQQ")
_CRC_BYTES = 4


@dataclass(slots=True)
class LogImage:
    """A whole journal in memory. `entries` follow `base`."""

    base: LogBase = EMPTY_BASE
    term: int = 0
    vote: str = ""
    entries: list[LogEntry] = field(default_factory=list)

    @property
    def end(self) -> tuple[int, int]:
        """The index and the term of the last entry."""
        if not self.entries:
            return self.base.last_index, self.base.last_term
        _, index, term = self.entries[-1]
        return index, term

    def first_records(self) -> bytes:
        """Returns the records that precede the entries."""
        return segment.base(*self.base, reset=True) + segment.hard_state(self.term, self.vote)

    def records(self) -> bytes:
        """Returns all records."""
        return self.first_records() + b"".join(segment.entry(*entry) for entry in self.entries)

    def replay(self, records: memoryview, *, is_first: bool = False) -> None:
        """Applies the records of the next batch. Raises ValueError if they do not continue this log."""
        for kind, body in segment.split(records):
            last_index, last_term = self.end
            if kind == segment.RESET or (kind == segment.BASE and is_first):
                self.base = segment.read_base(body)
                self.entries = []
            elif kind == segment.BASE and segment.pair(body) == (last_index, last_term):
                pass  # the next segment continues this log
            elif kind == segment.HARD_STATE:
                self.term, self.vote = segment.read_hard_state(body)
            elif kind == segment.ENTRY and segment.number(body) == last_index + 1:
                self.entries.append(segment.read_entry(body))
            elif kind == segment.TRUNCATE and self.base.last_index < segment.number(body) <= last_index:
                del self.entries[segment.number(body) - self.base.last_index - 1 :]
            elif kind != segment.COMMIT:
                raise ValueError(f"a record of kind {kind} does not continue the log")


@immutable
class Anchor:
    """`image` is the journal up to `offset` in the segment with this number and salt. Those bytes were durable."""

    number: int
    salt: int
    offset: int
    image: LogImage

    def check_end(self, name: str, salt: int, offset: int) -> None:
        """Raises PromisesLost if a journal whose intact part ends here has lost bytes that were durable."""
        if number_of(name) < self.number:
            raise PromisesLost(f"the segment after {name} is missing")
        if salt == self.salt and offset < self.offset:
            raise PromisesLost(f"{name} is damaged at byte {offset}: it had {self.offset} intact bytes")

    def write(self, disk: Disk, journal_path: str) -> None:
        """Atomically replaces the journal's anchor. Blocks, and raises OSError."""
        body = _HEAD.pack(MAGIC, VERSION, self.number, self.salt, self.offset) + self.image.records()
        disk.create(anchor_path(journal_path), body + zlib.crc32(body).to_bytes(_CRC_BYTES, "little")).close()


def anchor_path(journal_path: str) -> str:
    """Returns the path of the anchor. It lacks the journal's prefix, by which all releases recognize segments."""
    return os.path.join(os.path.dirname(journal_path), "anchor")


def read_anchor(disk: Disk, journal_path: str) -> Anchor | None:
    """Returns the journal's anchor, or None if it is missing, damaged or of another version."""
    try:
        if (file := disk.open(anchor_path(journal_path))) is None:
            return None
        with closing(file):
            data = file.read()
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return None
    body = memoryview(data)[:-_CRC_BYTES]
    image = LogImage()
    try:
        magic, version, number, salt, offset = _HEAD.unpack_from(body)
        if magic != MAGIC or version != VERSION or zlib.crc32(body) != int.from_bytes(data[-_CRC_BYTES:], "little"):
            return None
        image.replay(body[_HEAD.size :])
    except struct.error, ValueError:
        return None
    return Anchor(number, salt, offset, image)

"""The *anchor*: a small file that can replace all bytes of the journal before one position.

The state covers old entries, but the same part of the journal also has the term, the vote, the configuration and
truncations, and damaged bytes do not reveal which of these they were. The anchor has their result at its position. It
stays true while the journal grows, so it does not matter if it is out of date, or if an earlier release ignores it.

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
from raftmft.raft.stretches import number_of

MAGIC = b"raftmft-anchor\n\0"
VERSION = 1
_HEAD = struct.Struct("<16sIQQQ")


@dataclass(slots=True)
class LogImage:
    """A whole journal in memory. `base` is the index, the term and the configuration that `entries` follow."""

    base: tuple[int, int, bytes] = (0, 0, b"")
    term: int = 0
    vote: str = ""
    entries: list[LogEntry] = field(default_factory=list)

    @property
    def end(self) -> tuple[int, int]:
        """The index and the term of the last entry."""
        return self.entries[-1][1:] if self.entries else self.base[:2]

    def first_records(self) -> bytes:
        """Returns the records that precede the entries."""
        return segment.base(*self.base, reset=True) + segment.hard_state(self.term, self.vote)

    def records(self) -> bytes:
        """Returns all records."""
        return self.first_records() + b"".join(segment.entry(*entry) for entry in self.entries)

    def replay(self, records: memoryview, *, is_first: bool = False) -> None:
        """Applies the records of the next batch. Raises ValueError if they do not continue this log."""
        for kind, body in segment.split(records):
            if kind == segment.RESET or (kind == segment.BASE and is_first):
                self.base = (*segment.pair(body), bytes(body[16:]))
                self.entries = []
            elif kind == segment.HARD_STATE:
                self.term, self.vote = segment.number(body), str(body[8:], "utf-8")
            elif kind == segment.ENTRY and segment.number(body) == self.end[0] + 1:
                self.entries.append((bytes(body[16:]), *segment.pair(body)))
            elif kind == segment.TRUNCATE and self.base[0] < segment.number(body) <= self.end[0]:
                del self.entries[segment.number(body) - self.base[0] - 1 :]
            elif kind != segment.COMMIT and not (kind == segment.BASE and segment.pair(body) == self.end):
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
        disk.create(anchor_path(journal_path), body + zlib.crc32(body).to_bytes(4, "little")).close()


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
    body = memoryview(data)[:-4]
    image = LogImage()
    try:
        magic, version, number, salt, offset = _HEAD.unpack_from(body)
        if (magic, version, zlib.crc32(body)) != (MAGIC, VERSION, int.from_bytes(data[-4:], "little")):
            return None
        image.replay(body[_HEAD.size :])
    except (struct.error, ValueError):
        return None
    return Anchor(number, salt, offset, image)

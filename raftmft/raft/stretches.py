"""Locates the journal's entries on disk and reads old ones back. See journal.py."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.errors import PromisesLost
from raftmft.raft import segment
from raftmft.raft.disk import Disk, File
from raftmft.raft.messages import LogEntry


class Segment:
    """One file of the journal. `can_begin` means that its base was never truncated, so it may become the first one."""

    __slots__ = ("base", "can_begin", "file", "path", "salt", "size")

    def __init__(self, path: str, salt: int, base: tuple[int, int, bytes]) -> None:
        self.path, self.salt, self.base = path, salt, base
        self.file: File | None = None
        self.size = 0
        self.can_begin = True


@dataclass(slots=True, eq=False)
class Stretch:
    """Consecutive batches in a segment, from `offset` to `end`. Replaying them yields the log's entries from `first` up
    to the first entry of the next stretch.
    """

    first: int
    segment: Segment
    offset: int
    end: int


def read_stretch(stretch: Stretch, end: int) -> list[LogEntry]:
    """Replays the stretch up to the offset `end`, and returns the resulting consecutive entries.

    Raises PromisesLost if the stretch is damaged.
    """
    part = stretch.segment
    assert part.file is not None
    data = part.file.read_at(stretch.offset, end - stretch.offset)
    view, at, found = memoryview(data), 0, dict[int, LogEntry]()
    while stretch.offset + at < end:
        records = segment.batch_at(view, part.salt, at, stretch.offset + at)
        if records is None:
            raise PromisesLost(f"{part.path} is damaged at byte {stretch.offset + at}: the record there fails its "
                               "checksum")
        at += segment.BATCH_SIZE + len(records)
        for kind, body in segment.split(records):
            if kind == segment.ENTRY:
                index, term = segment.pair(body)
                found[index] = (bytes(body[16:]), index, term)
            elif kind == segment.TRUNCATE:
                void = segment.number(body)
                found = {index: entry for index, entry in found.items() if index < void}
    return [found[index] for index in sorted(found) if index >= stretch.first]


def delete_segments(disk: Disk, segments: list[Segment]) -> None:
    """Closes and deletes segments. Blocks, and raises OSError."""
    for part in segments:
        if part.file is not None:
            part.file.close()
        disk.remove(part.path)

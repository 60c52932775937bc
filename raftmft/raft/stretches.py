"""Locates the journal's entries on disk and reads old ones back. See journal.py."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.errors import PromisesLost
from raftmft.raft import segment
from raftmft.raft.disk import UNREADABLE, AppendOnlyFile, Disk
from raftmft.raft.messages import LogEntry
from raftmft.raft.segment import LogBase


class LogDamaged(PromisesLost):
    """Entries cannot be read back from a segment. That is fatal only if they have yet to be applied."""


class Segment:
    """One file of the journal. `can_begin` means that its base was never truncated, so it may become the first one."""

    __slots__ = ("base", "can_begin", "damage", "file", "path", "salt", "size")

    def __init__(self, path: str, salt: int, base: LogBase) -> None:
        self.path = path
        self.salt = salt
        self.base = base
        self.file: AppendOnlyFile | None = None
        self.size = 0
        self.can_begin = True
        self.damage = ""
        """Describes the damage that was found in the file, if any."""


@dataclass(slots=True, eq=False)
class Stretch:
    """Consecutive batches in a segment, from `offset` to `end`. Replaying them yields the log's entries from `first` up
    to the first entry of the next stretch.
    """

    first: int
    segment: Segment
    offset: int
    end: int
    is_damaged: bool = False


def segment_names(disk: Disk, path: str) -> list[str]:
    """Returns the paths of the segments of the journal `path`, oldest first."""
    return [name for name in disk.names(path + ".") if name.rpartition(".")[2].isdigit()]


def number_of(name: str) -> int:
    """Returns the number in a segment's path."""
    return int(name.rpartition(".")[2])


def last_run(names: list[str]) -> list[str]:
    """Returns the last run of consecutively numbered names. Segments before a gap are not part of the log."""
    start = len(names) - 1
    while start > 0 and number_of(names[start - 1]) == number_of(names[start]) - 1:
        start -= 1
    return names[start:]


def read_stretch(stretch: Stretch, end: int) -> list[LogEntry]:
    """Replays the stretch up to the offset `end`, and returns the resulting consecutive entries.

    Raises LogDamaged if the stretch is damaged. It is then not read again, because a bad sector can block for seconds.
    """
    part = stretch.segment
    if not stretch.is_damaged:
        try:
            return _read(stretch, end)
        except LogDamaged as damage:
            part.damage = damage.what
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            part.damage = f"{part.path} cannot be read ({error.strerror})"
        stretch.is_damaged = True
    raise LogDamaged(part.damage)


def _read(stretch: Stretch, end: int) -> list[LogEntry]:
    part = stretch.segment
    assert part.file is not None
    data = part.file.read_at(stretch.offset, end - stretch.offset)
    view = memoryview(data)
    at = 0
    found = dict[int, LogEntry]()
    while stretch.offset + at < end:
        records = segment.batch_at(view, part.salt, at, stretch.offset + at)
        if records is None:
            raise LogDamaged(
                f"{part.path} is damaged at byte {stretch.offset + at}: the record there fails its checksum"
            )
        at += segment.BATCH_SIZE + len(records)
        for kind, body in segment.split(records):
            if kind == segment.ENTRY:
                index, term = segment.pair(body)
                found[index] = (bytes(body[segment.PAIR_SIZE :]), index, term)
            elif kind == segment.TRUNCATE:
                truncated_from = segment.number(body)
                found = {index: entry for index, entry in found.items() if index < truncated_from}
    return [found[index] for index in sorted(found) if index >= stretch.first]


def delete_segments(disk: Disk, segments: list[Segment]) -> None:
    """Closes and deletes segments. Blocks, and raises OSError."""
    for part in segments:
        if part.file is not None:
            part.file.close()
        disk.remove(part.path)

"""Stores the Raft log, term and vote in append-only *segments* (segment.py), behind pysyncobj's Journal interface.

Changes accumulate in memory as records. `take()` packs them into one *batch*, `put()` writes and fdatasyncs it (in a
thread, touching only the file), and `settle()` marks it durable. One batch is written at a time, so a crash can tear
only the last batch of the last segment. Recovery follows from this: a bad batch with nothing valid after it was never
acknowledged and is truncated. Anything else is damage, and the journal is refused without being modified.

A new segment starts once the current one exceeds SEGMENT_BYTES. `compact` deletes the oldest segments once a snapshot
covers them. The log then begins at `base_index`, of which only the term is known. `reset_to` restarts the log after an
installed snapshot. Uncommitted entries and the last MEMORY_BYTES stay in memory. Older ones are read from the segments
(*stretches*: runs of batches, indexed by their first entry).
"""

from __future__ import annotations

import errno
import logging
from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pysyncobj.journal import Journal as PysyncobjJournal

from raftmft.errors import PromisesLost, RaftmftError
from raftmft.raft import configuration, segment
from raftmft.raft.disk import Disk, OsDisk
from raftmft.raft.messages import LogEntry
from raftmft.raft.stretches import Segment, Stretch, delete_segments, read_stretch

logger = logging.getLogger(__name__)

SEGMENT_BYTES = 8 << 20
MEMORY_BYTES = 32 << 20
ENTRY_COST_BYTES = 150
"""The approximate memory that an entry needs in addition to its command."""
STRETCH_BYTES = 64 << 10
NO_ROOM = (errno.ENOSPC, errno.EDQUOT)


class JournalFailed(RaftmftError):
    """A write or fsync of the journal failed. The content of the disk is unknown, so the node must stop."""


@dataclass(frozen=True, slots=True)
class Batch:
    """One write. `last_index` is the end of the log when it was taken. If `fresh`, it creates a new segment."""

    data: bytes
    last_index: int
    segment: Segment
    fresh: bool


class Journal(PysyncobjJournal):
    """This member's durable Raft state. Opening a journal reads all of it and truncates a torn tail. It raises
    PromisesLost if the journal is damaged, and CorruptFile if it has another version's format.

    `path` is the prefix of its file names. `was_closed` means that the last run ended with `close`, so a bad last batch
    is damage, not a torn write. Memory and disk are known to agree up to `durable_index`.
    """

    def __init__(self, path: str, *, disk: Disk | None = None, was_closed: bool = False) -> None:
        self.path = path
        self.await_space: Callable[[bool], bool] = lambda refused: not refused
        """Called by `put` before it writes, and with True if the disk was full. May block. False fails the journal."""
        self.run_deletion: Callable[[Callable[[], None]], None] = lambda delete: delete()
        """Gets a function that deletes obsolete segments, which may be called later and in another thread."""
        self.last_index = 0
        """The index of the last entry, 0 for an empty log."""
        self.durable_index = 0
        self.base_index = 0
        self.bytes_written = 0
        """The number of bytes written since the journal was opened."""
        self.closed_whole = False
        """Whether `close` completed, so that no write is torn. This is `was_closed` at the next start."""
        self.configurations: list[tuple[int, bytes]] = []
        """(index, command) of the configuration at the base, if there is one, and of each one in the log."""
        self._entries: list[LogEntry] = []
        self._memory = 0
        self._terms: list[tuple[int, int]] = []
        self._stretches: list[Stretch] = []
        self._read: tuple[Stretch, int, list[LogEntry]] | None = None
        self._term, self._vote = 0, ""
        self._commit = self._commit_written = 1
        self._pending: list[bytes] = []
        self._dirty_from: int | None = None
        self._cut_to: int | None = None
        self._reset = False
        self._under_way: Batch | None = None
        self._failure: str | None = None
        self._disk = disk or OsDisk()
        self._segments: list[Segment] = []
        self._void: list[Segment] = []
        self._compact_to: tuple[int, int] | None = None
        self._written = (0, 0, b"")
        try:
            if not _recover(self, self._disk, was_closed):
                part, data = self._new_segment()
                part.file, part.size = self._disk.create(part.path, data), len(data)
                self._segments.append(part)
        except BaseException:
            self._close_files()
            raise

    @staticmethod
    def exists(path: str) -> bool:
        """Whether any file of a journal with this path exists."""
        return bool(OsDisk().names(path + "."))

    # --- the log -----------------------------------------------------------------------------------------------------
    @property
    def size_bytes(self) -> int:
        """The size of the log on disk."""
        return sum(part.size for part in self._segments)

    @property
    def is_writing(self) -> bool:
        """Whether a batch was taken and is not settled yet."""
        return self._under_way is not None

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if there is no such entry or it is below the base."""
        if not self._terms or index < 1 or not self.base_index <= index <= self.last_index:
            return None
        first, term = self._terms[-1]
        if index >= first:
            return term
        return self._terms[bisect_right(self._terms, (index, 1 << 62)) - 1][1]

    def slice(self, first: int, last: int) -> list[LogEntry]:
        """Returns the entries from `first` to `last`, inclusive. If `first` must be read from disk, it may return
        fewer, but at least one. Raises CorruptFile if they cannot be read.
        """
        assert self.base_index < first <= last <= self.last_index
        start = self._entries[0][1]
        if first >= start and first > self.base_index:
            return self._entries[first - start : last + 1 - start]
        at = bisect_right(self._stretches, first, key=lambda stretch: stretch.first) - 1
        stretch = self._stretches[at]
        readable = stretch.end
        if self._under_way is not None and self._under_way.segment is stretch.segment:
            # The batch may not be in the file yet. Its entries are in memory, because only durable ones are evicted.
            readable = min(readable, stretch.segment.size - len(self._under_way.data))
        if self._read is None or self._read[:2] != (stretch, readable):
            self._read = (stretch, readable, read_stretch(stretch, readable))
        entries = self._read[2]
        # Entries that are in memory must come from there, because the disk may still have truncated ones.
        end = self._stretches[at + 1].first - 1 if at + 1 < len(self._stretches) else last
        offset = first - entries[0][1]
        return entries[offset : offset + min(last, end, max(start - 1, first)) + 1 - first]

    def extend(self, entries: list[LogEntry]) -> None:
        """Appends entries that directly follow the end of the log."""
        if not entries:
            return
        first = entries[0][1]
        assert not self._entries or first == self.last_index + 1, f"entry {first} after {self.last_index}"
        self._remember(entries)
        pending, pack = self._pending, segment.ENTRY_HEAD.pack
        for command, index, term in entries:
            pending += (pack(segment.ENTRY, 16 + len(command), index, term), command)
        self._dirty(first)

    def truncate_from(self, index: int) -> None:
        """Discards the entries from `index` on. The first entry is never discarded."""
        self._forget_from(index)
        self._pending.append(segment.INDEX_RECORD.pack(segment.TRUNCATE, 8, index))
        self._cut_to = index if self._cut_to is None else min(index, self._cut_to)
        self._dirty(index)

    def _remember(self, entries: list[LogEntry]) -> None:
        kind, last_term = configuration.KIND, self._terms[-1][1] if self._terms else None
        for command, index, term in entries:
            self._memory += len(command) + ENTRY_COST_BYTES
            if term != last_term:
                self._terms.append((index, term))
                last_term = term
            if command[:1] == kind:
                self.configurations.append((index, command))
        self._entries += entries
        self.last_index = self._entries[-1][1] if self._entries else 0

    def _forget_from(self, index: int) -> None:
        start = self._entries[0][1]
        assert max(start, self.base_index) < index <= self.last_index
        self._memory -= sum(len(entry[0]) + ENTRY_COST_BYTES for entry in self._entries[index - start :])
        del self._entries[index - start :]
        self.last_index = index - 1
        while self._terms[-1][0] >= index:
            self._terms.pop()
        while self.configurations and self.configurations[-1][0] >= index:
            self.configurations.pop()

    def _dirty(self, index: int) -> None:
        self.durable_index = min(self.durable_index, index - 1)
        if self._dirty_from is None or index < self._dirty_from:
            self._dirty_from = index

    def _trim(self, limit: int) -> None:
        """Evicts entries below `limit`, which must be on disk, if the entries in memory exceed MEMORY_BYTES."""
        if self._memory <= MEMORY_BYTES:
            return
        start, count = self._entries[0][1], 0
        most = min(limit, self.last_index) - start
        while count < most and self._memory > MEMORY_BYTES * 3 // 4:
            self._memory -= len(self._entries[count][0]) + ENTRY_COST_BYTES
            count += 1
        del self._entries[:count]

    # --- snapshots ---------------------------------------------------------------------------------------------------
    def compact(self, upto: int, keep_bytes: int) -> None:
        """Deletes the oldest segments that are not needed for entries after `upto`, but keeps `keep_bytes` of log. It
        is deferred while a batch is being written, because that batch may create the segment that remains.
        """
        if self._under_way is not None:
            self._compact_to = (upto, keep_bytes)
            return
        self._compact_to = None
        size, drop = self.size_bytes, 0
        for at, part in enumerate(self._segments):
            size -= self._segments[at - 1].size if at else 0
            if at and (part.base[0] > upto or size < keep_bytes):
                break
            if part.can_begin:
                drop = at
        if drop:
            self._void += self._segments[:drop]
            del self._segments[:drop]
            self._begin_at(*self._segments[0].base)
            self._remove_void()

    def reset_to(self, index: int, term: int, configured: bytes) -> None:
        """Discards the log and restarts it after entry (index, term), with the encoded configuration `configured`. The
        old segments are deleted when the next batch is settled.
        """
        self._void += self._segments
        self._segments, self._pending, self._cut_to, self._reset = [], [], None, True
        self._written, self._dirty_from, self.durable_index = (index, term, configured), 0, 0
        self._compact_to = None
        self.adopt_base(index, term, configured)

    def adopt_base(self, index: int, term: int, configured: bytes) -> None:
        """Empties the log in memory and makes it begin after entry `index`."""
        self.base_index = self.last_index = index
        self._entries, self._memory = ([(configured or b"\x01", index, term)] if index else []), 0
        self._terms, self._stretches, self._read = ([(index, term)] if index else []), [], None
        self.configurations = [(index, configured)] if configured else []

    def _begin_at(self, index: int, term: int, configured: bytes) -> None:
        self.base_index = index
        start = self._entries[0][1]
        if start < index:
            self._memory -= sum(len(entry[0]) + ENTRY_COST_BYTES for entry in self._entries[: index - start])
            del self._entries[: index - start]
        self._terms = [(index, term), *(run for run in self._terms if run[0] > index)]
        at = bisect_right(self._stretches, index, key=lambda stretch: stretch.first)
        self._stretches = [s for s in self._stretches[max(0, at - 1) :] if s.segment in self._segments]
        base = [(index, configured)] if configured else []
        self.configurations = base + [pair for pair in self.configurations if pair[0] > index]

    def _remove_void(self) -> None:
        void, self._void = self._void, []
        self.run_deletion(lambda: delete_segments(self._disk, void))

    # --- to disk ---------------------------------------------------------------------------------------------------
    def take(self) -> Batch | None:
        """Returns the pending records as a batch, or None if there are none. The previous batch must be settled."""
        assert self._under_way is None, "the batch taken before was not settled"
        if not self._pending and not (self._reset and self._entries):
            return None
        if self._failure:
            raise JournalFailed(self._failure)
        records, fresh = b"".join(self._pending), self._reset or self._segments[-1].size >= SEGMENT_BYTES
        data = b""
        if fresh:
            part, data = self._new_segment()
            self._segments.append(part)
        part = self._segments[-1]
        offset = part.size + len(data)
        if records:
            data += segment.batch(part.salt, offset, records)
        self.note_batch(part, offset, part.size + len(data), self._dirty_from, self._cut_to, self.last_index)
        self._pending, self._dirty_from, self._cut_to, self._reset = [], None, None, False
        self.bytes_written += len(data)
        self._under_way = Batch(data, self.last_index, part, fresh)
        return self._under_way

    def _new_segment(self) -> tuple[Segment, bytes]:
        number = max((int(part.path.rpartition(".")[2]) for part in self._segments + self._void), default=0) + 1
        part = Segment(f"{self.path}.{number:08d}", segment.new_salt(), self._written)
        records = segment.base(*self._written, reset=self._reset)
        records += segment.hard_state(self._term, self._vote)
        records += segment.INDEX_RECORD.pack(segment.COMMIT, 8, self._commit)
        return part, segment.head(part.salt) + segment.batch(part.salt, segment.HEAD_SIZE, records)

    def note_batch(self, part: Segment, offset: int, end: int, dirty_from: int | None, cut_to: int | None,
                   last_index: int) -> None:
        """Records where the entries of a batch are in the segment."""
        part.size = end
        if cut_to is not None:
            for each in self._segments:
                if cut_to <= each.base[0]:
                    each.can_begin = False
        if dirty_from is not None:
            goes_on = dirty_from == self._written[0] + 1 and cut_to is None
            stretches = self._stretches
            while stretches and stretches[-1].first >= dirty_from:
                stretches.pop()
            stretch = stretches[-1] if stretches else None
            if dirty_from > last_index:
                pass  # the batch only truncates
            elif goes_on and stretch and stretch.end == offset and stretch.segment is part and (
                    end - stretch.offset <= STRETCH_BYTES):
                stretch.end = end
            else:
                stretches.append(Stretch(dirty_from, part, offset, end))
        self._written = (last_index, self.term_at(last_index) or 0,
                         self.configurations[-1][1] if self.configurations else b"")

    def put(self, batch: Batch) -> None:
        """Blocks until `batch` is durable, which includes waiting in `await_space` while the disk is full. Raises
        JournalFailed, and does so for every later call as well.
        """
        part, refused = batch.segment, False
        while self._failure is None:
            if not self.await_space(refused):
                self._failure = f"{part.path} cannot be written, as its disk is full: free space, then start the node"
                break
            try:
                if not (refused := not self._append(batch)):
                    return
            except OSError as error:
                self._failure = f"{part.path} cannot be written ({error}): repair the disk, then start the node"
        raise JournalFailed(self._failure)

    def _append(self, batch: Batch) -> bool:
        """Writes and syncs the batch. Returns False, with nothing written, if the disk is full. Raises OSError for
        other errors and for any failed sync of an existing segment, after which the content of the disk is unknown.
        """
        part = batch.segment
        try:
            if batch.fresh:
                part.file = self._disk.create(part.path, batch.data)
                return True
            assert part.file is not None
            part.file.append(batch.data)
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            if part.file is not None:
                part.file.truncate(part.size - len(batch.data))
            return False
        part.file.sync()
        return True

    def settle(self, batch: Batch) -> None:
        """Records that `put(batch)` has returned. Its entries are durable, unless they were replaced since."""
        assert batch is self._under_way and self._failure is None
        self._under_way = None
        last = batch.last_index if self._dirty_from is None else min(batch.last_index, self._dirty_from - 1)
        self.durable_index = max(self.durable_index, last)
        if self._void and not self._reset:
            self._remove_void()
        if self._compact_to is not None and not self._reset:
            self.compact(*self._compact_to)
        self._trim(min(self._commit, self.durable_index))

    def close(self) -> None:
        """Closes the files. First writes the pending records, unless a write has failed or a batch is unsettled."""
        try:
            if self._failure is None and self._under_way is None:
                self.onOneSecondTimer()
                if batch := self.take():
                    self.put(batch)
                    self.settle(batch)
                self.closed_whole = True
        finally:
            self._close_files()

    def _close_files(self) -> None:
        for part in self._segments + self._void:
            if part.file is not None:
                part.file.close()

    # --- pysyncobj's interface ---------------------------------------------------------------------------------------
    def add(self, command: bytes, idx: int, term: int) -> None:
        """Adds one entry at the end."""
        self.extend([(command, idx, term)])

    def __getitem__(self, item: Any) -> Any:
        """Returns an entry or a slice, by position among the entries in memory."""
        return self._entries[item]

    def __len__(self) -> int:
        """Returns the number of entries in memory, which is 0 only if the log is empty."""
        return len(self._entries)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Sets the term and vote. The next batch makes them durable, and messages that depend on them wait for it."""
        vote = votedForNodeId or ""
        if (term, vote) != (self._term, self._vote):
            self._term, self._vote = term, vote
            self._pending.append(segment.hard_state(term, vote))

    def getCurrentTerm(self) -> int:
        """Returns the current term."""
        return self._term

    def getVotedForNodeId(self) -> str | None:
        """Returns the member that this member voted for in the current term, or None."""
        return self._vote or None

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Sets the commit index. It is written only once a second, because it can be learned again if it is lost."""
        self._commit = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        """Returns the stored commit index, limited to the range of the log."""
        return max(1, self.base_index, min(self._commit, self.last_index))

    def onOneSecondTimer(self) -> None:
        """Adds the commit index to the next batch if it has changed."""
        if self._commit != self._commit_written:
            self._commit_written = self._commit
            self._pending.append(segment.INDEX_RECORD.pack(segment.COMMIT, 8, self._commit))

    def _destroy(self) -> None:
        self.close()


__all__ = ["Batch", "Journal", "JournalFailed"]


class _NoBeginningError(Exception):
    """The first segment cannot begin the log, because a later record truncates entries before its base."""


def _recover(journal: Journal, disk: Disk, was_closed: bool) -> bool:
    """Loads a new Journal from its files. Returns False if there are none. CorruptFile leaves them unchanged."""
    names = [name for name in disk.names(journal.path + ".") if name.rpartition(".")[2].isdigit()]
    if not names:
        if disk.names(journal.path):
            file = disk.open(journal.path)
            if file is not None:
                try:
                    segment.read_head(journal.path, file.read())
                finally:
                    file.close()
        return False
    run = _last_run(names)
    while not _replay(journal, disk, run, was_closed):
        # Compaction deleted this segment and those before it, but it reappeared after a power failure.
        journal._close_files()
        journal._segments, journal._void, run = [], [], run[1:]
        if not run:
            raise PromisesLost(f"{names[-1]} truncates entries that precede its own base")
    for name in names[: len(names) - len(run)]:
        disk.remove(name)
    journal._remove_void()
    return True


def _replay(journal: Journal, disk: Disk, run: list[str], was_closed: bool) -> bool:
    """Reads the segments in `run`. Returns False if the first one cannot begin the log."""
    torn: tuple[Segment, int] | None = None
    for name in run:
        file = disk.open(name)
        assert file is not None
        part = Segment(name, 0, (0, 0, b""))
        part.file = file
        journal._segments.append(part)
        data = file.read()
        part.salt = segment.read_head(name, data)
        try:
            end = _replay_segment(journal, part, data)
        except _NoBeginningError:
            return False
        if end < len(data):
            later = segment.later_batch(data, part.salt, end)
            if later is not None or name != run[-1] or was_closed:
                what = "more segments follow" if name != run[-1] else "it was closed cleanly"
                what = what if later is None else f"intact records follow at byte {later}"
                raise PromisesLost(f"{name} is damaged at byte {end}: the record there fails its checksum and {what}")
            torn = (part, len(data) - end)
        journal._trim(min(journal._commit, journal.last_index))
    last = journal._segments[-1]
    assert last.file is not None
    if torn is not None:
        text = "%s: truncated %d bytes of an unfinished write at byte %d"
        logger.warning(text, last.path, torn[1], last.size)
        last.file.truncate(last.size)
    # A killed process may have left unsynced bytes. They count as durable from here on, so sync them.
    last.file.sync()
    journal.durable_index = journal.last_index
    return True


def _last_run(names: list[str]) -> list[str]:
    """Returns the last run of consecutively numbered names. Segments before a gap were deleted by compaction."""
    numbers = [int(name.rpartition(".")[2]) for name in names]
    start = len(names) - 1
    while start and numbers[start - 1] == numbers[start] - 1:
        start -= 1
    return names[start:]


def _replay_segment(journal: Journal, part: Segment, data: bytes) -> int:
    """Replays a segment into the journal, and returns the offset after its last valid batch."""
    view, offset = memoryview(data), segment.HEAD_SIZE
    while (records := segment.batch_at(view, part.salt, offset, offset)) is not None:
        end = offset + segment.BATCH_SIZE + len(records)
        try:
            if offset == segment.HEAD_SIZE:
                _replay_base(journal, part, records)
                part.size = end
            else:
                _replay_batch(journal, part, records, offset, end)
        except ValueError as error:
            raise PromisesLost(f"{part.path}: the batch at byte {offset} is invalid ({error})") from None
        offset = end
    if offset == segment.HEAD_SIZE:
        raise PromisesLost(f"{part.path} is damaged at byte {offset}: the segment's base is missing")
    return offset


def _replay_base(journal: Journal, part: Segment, records: memoryview) -> None:
    for at, (kind, body) in enumerate(segment.split(records)):
        if at == 0:
            index, term = segment.pair(body)
            part.base = (index, term, bytes(body[16:]))
            first = journal._segments[0] is part
            if kind == segment.RESET:
                journal._void += journal._segments[:-1]
                journal._segments = [part]
                journal.adopt_base(*part.base)
            elif kind != segment.BASE:
                raise ValueError("it does not begin with a base")
            elif first:
                journal.adopt_base(*part.base)
            elif part.base[:2] != journal._written[:2]:
                raise ValueError(f"it continues from entry {index} but the previous segment ends at entry "
                                 f"{journal._written[0]}")
            journal._written = part.base
        elif kind == segment.HARD_STATE:
            _hard_state(journal, body)
        elif kind == segment.COMMIT:
            journal._commit = journal._commit_written = segment.number(body)
        else:
            raise ValueError(f"record kind {kind} in a base")


def _replay_batch(journal: Journal, part: Segment, records: memoryview, offset: int, end: int) -> None:
    """Replays one batch. Raises ValueError for records that no correct writer produces."""
    dirty_from: int | None = None
    cut_to: int | None = None
    run: list[LogEntry] = []
    expected, newest = journal.last_index + 1, journal.term_at(journal.last_index) or 0
    for kind, body in segment.split(records):
        if kind == segment.ENTRY:
            index, term = segment.pair(body)
            if (index != expected and (journal._entries or run)) or term < newest:
                raise ValueError(f"entry {index} of term {term} follows entry {expected - 1} of term {newest}")
            run.append((bytes(body[16:]), index, term))
            expected, newest = index + 1, term
            dirty_from = index if dirty_from is None else min(dirty_from, index)
            continue
        if run:
            journal._remember(run)
            run = []
        if kind == segment.TRUNCATE:
            index = segment.number(body)
            if 1 < index <= journal.base_index:
                raise _NoBeginningError
            first = journal._entries[0][1] if journal._entries else 0
            if not first < index <= journal.last_index:
                raise ValueError(f"truncation at {index} is outside the log from {first} to {journal.last_index}")
            journal._forget_from(index)
            expected, newest = index, journal.term_at(index - 1) or 0
            cut_to = index if cut_to is None else min(cut_to, index)
            dirty_from = index if dirty_from is None else min(dirty_from, index)
        elif kind == segment.HARD_STATE:
            _hard_state(journal, body)
        elif kind == segment.COMMIT:
            journal._commit = journal._commit_written = segment.number(body)
        else:
            raise ValueError(f"record kind {kind} is unknown")
    journal._remember(run)
    journal.note_batch(part, offset, end, dirty_from, cut_to, journal.last_index)


def _hard_state(journal: Journal, body: memoryview) -> None:
    journal._term = segment.number(body)
    journal._vote = str(body[8:], "utf-8")

"""Stores the Raft log, term and vote in append-only *segments* (segment.py), behind pysyncobj's Journal interface.

Changes accumulate in memory as records. `take()` packs them into one *batch*, `put()` writes and fdatasyncs it (in a
thread, touching only the file), and `settle()` marks it durable. One batch is written at a time, so a crash can tear
only the last batch of the last segment. Recovery follows from this: a bad batch with nothing valid after it was never
acknowledged and is truncated. Anything else is damage, and the journal is refused without being modified.
salvage.py then decides whether it can be repaired. A running member repairs it with `rewrite_after`.

A new segment starts once the current one exceeds SEGMENT_BYTES. `compact` deletes the oldest segments once a snapshot
covers them. The log then begins at `base_index`, of which only the term is known. `reset_to` restarts the log after an
installed snapshot. Uncommitted entries and the last MEMORY_BYTES stay in memory. Older ones are read from the segments
(*stretches*: runs of batches, indexed by their first entry).
"""

from __future__ import annotations

import builtins
import errno
import logging
from bisect import bisect_right
from collections.abc import Callable
from typing import overload

from raftmft.errors import PromisesLost, RaftmftError
from raftmft.immutable import immutable
from raftmft.raft import segment
from raftmft.raft.anchor import Anchor, LogImage, read_anchor
from raftmft.raft.disk import UNREADABLE, Disk, OsDisk
from raftmft.raft.journal_index import ENTRY_COST_BYTES, CachedStretch, JournalIndex, NoBeginningError
from raftmft.raft.library import PysyncobjJournal
from raftmft.raft.messages import LogEntry
from raftmft.raft.segment import EMPTY_BASE, LogBase
from raftmft.raft.stretches import Segment, delete_segments, last_run, number_of, read_stretch, segment_names

logger = logging.getLogger(__name__)

SEGMENT_BYTES = 8 << 20
MEMORY_BYTES = 32 << 20
STRETCH_BYTES = 64 << 10
UNLIMITED_BYTES = 1 << 62
NO_ROOM = (errno.ENOSPC, errno.EDQUOT)


class JournalFailed(RaftmftError):
    """A write or fsync of the journal failed. The content of the disk is unknown, so the node must stop."""


@immutable
class JournalBatch:
    """One write. `last_index` is the end of the log when it was taken. If `fresh`, it creates a new segment."""

    data: bytes
    last_index: int
    segment: Segment
    fresh: bool


class Journal(JournalIndex, PysyncobjJournal):
    """This member's durable Raft state. Opening a journal reads all of it and truncates a torn tail. It raises
    PromisesLost if the journal is damaged, and CorruptFile if it has another version's format.

    `path` is the prefix of its file names. `was_closed` means that the last run ended with `close`, so a bad last batch
    is damage, not a torn write. Memory and disk are known to agree up to `durable_index`.

    `on_gap(names, base_index)` is called before the segments that precede a missing one are deleted, and may raise.
    """

    def __init__(
        self,
        path: str,
        *,
        disk: Disk | None = None,
        was_closed: bool = False,
        on_gap: Callable[[list[str], int], None] = lambda names, base_index: None,
    ) -> None:
        JournalIndex.__init__(self, STRETCH_BYTES)
        self.path = path
        self.max_segment_bytes = UNLIMITED_BYTES
        self.await_space: Callable[[bool], bool] = lambda was_full: not was_full
        """Called by `put` before it writes, and with True if the disk was full. May block. False fails the journal."""
        self.run_deletion: Callable[[Callable[[], None]], None] = lambda delete: delete()
        """Gets a function that deletes obsolete segments, which may be called later and in another thread."""
        self.durable_index = 0
        self.bytes_written = 0
        """The number of bytes written since the journal was opened."""
        self.closed_whole = False
        """Whether `close` completed, so that no write is torn. This is `was_closed` at the next start."""
        self._pending: list[bytes] = []
        self._dirty_from: int | None = None
        """The lowest index that the pending records add or truncate."""
        self._truncated_from: int | None = None
        self._must_reset = False
        """Whether the next batch begins a segment that replaces all others."""
        self._must_roll = False
        """Whether the next batch begins a segment, however small the current one is."""
        self._unsettled: JournalBatch | None = None
        self._failure: str | None = None
        self._disk = disk or OsDisk()
        self._deferred_compaction: tuple[int, int] | None = None
        """The arguments of a deferred `compact`."""
        self._rewrite_after: int | None = None
        try:
            if not self._recover(self._disk, was_closed, on_gap):
                part, data = self._new_segment()
                part.file = self._disk.create(part.path, data)
                part.size = len(data)
                self._segments.append(part)
        except BaseException:
            self._close_files()
            raise
        self._settled = (self._segments[-1], self._segments[-1].size, self.last_index)
        """The segment, the offset and the index at which the last durable batch ends."""

    @staticmethod
    def exists(path: str) -> bool:
        """Whether any file of a journal with this path exists."""
        try:
            return bool(OsDisk().names(path + "."))
        except FileNotFoundError:
            return False

    def _recover(self, disk: Disk, was_closed: bool, on_gap: Callable[[list[str], int], None]) -> bool:
        """Loads a new Journal from its files. Returns False if there are none. CorruptFile leaves them unchanged."""
        names = segment_names(disk, self.path)
        if not names:
            if disk.names(self.path):  # format 1 was a single file, which `read_head` refuses
                file = disk.open(self.path)
                if file is not None:
                    try:
                        segment.read_head(self.path, file.read())
                    finally:
                        file.close()
            return False
        run = last_run(names)
        while not self._replay(disk, run, was_closed):
            # Compaction deleted this segment and those before it, but it reappeared after a power failure.
            self._close_files()
            self._segments = []
            self._obsolete = []
            run = run[1:]
            if not run:
                raise PromisesLost(f"{names[-1]} truncates entries that precede its own base")
        if stray := names[: len(names) - len(run)]:
            on_gap(stray, self.base_index)
        for name in stray:
            disk.remove(name)
        self._remove_obsolete()
        return True

    def _replay(self, disk: Disk, run: list[str], was_closed: bool) -> bool:
        """Reads the segments in `run`. Returns False if the first one cannot begin the log."""
        torn_bytes = 0
        for name in run:
            file = disk.open(name)
            assert file is not None
            part = Segment(name, salt=0, base=EMPTY_BASE)
            part.file = file
            self._segments.append(part)
            try:
                data = file.read()
            except OSError as error:
                if error.errno not in UNREADABLE:
                    raise
                raise PromisesLost(f"{name} cannot be read ({error.strerror})") from None
            part.salt = segment.read_head(name, data)
            try:
                end = self._replay_segment(part, data)
            except NoBeginningError:
                return False
            if end < len(data):
                if proof := _why_not_torn(part, data, end, is_last=name == run[-1], was_closed=was_closed):
                    raise PromisesLost(
                        f"{name} is damaged at byte {end}: the record there fails its checksum and {proof}"
                    )
                torn_bytes = len(data) - end
            self._evict(min(self._commit, self.last_index))
        last = self._segments[-1]
        assert last.file is not None
        if anchor := read_anchor(disk, self.path):
            anchor.check_end(last.path, last.salt, last.size)
        if torn_bytes:
            logger.warning("%s: truncated %d bytes of an unfinished write at byte %d", last.path, torn_bytes, last.size)
            last.file.truncate(last.size)
        # A killed process may have left unsynced bytes. They count as durable from here on, so sync them.
        last.file.sync()
        self.durable_index = self.last_index
        return True

    # --- the log -----------------------------------------------------------------------------------------------------
    @property
    def size_bytes(self) -> int:
        """The size of the log on disk."""
        return sum(part.size for part in self._segments)

    @property
    def is_writing(self) -> bool:
        """Whether a batch was taken and is not settled yet."""
        return self._unsettled is not None

    def slice(self, first: int, last: int) -> list[LogEntry]:
        """Returns the entries from `first` to `last`, inclusive. If `first` must be read from disk, it may return
        fewer, but at least one. Raises LogDamaged if they cannot be read.
        """
        assert self.base_index < first <= last <= self.last_index
        _, start, _ = self._entries[0]
        if first >= start and first > self.base_index:
            return self._entries[first - start : last + 1 - start]
        at = bisect_right(self._stretches, first, key=lambda stretch: stretch.first) - 1
        stretch = self._stretches[at]
        readable = stretch.end
        if self._unsettled is not None and self._unsettled.segment is stretch.segment:
            # The batch may not be in the file yet. Its entries are in memory, because only durable ones are evicted.
            readable = min(readable, stretch.segment.size - len(self._unsettled.data))
        if self._cached is None or self._cached.stretch is not stretch or self._cached.end != readable:
            self._cached = CachedStretch(stretch, readable, read_stretch(stretch, readable))
        entries = self._cached.entries
        _, entries_start, _ = entries[0]
        if at + 1 < len(self._stretches):
            last = min(last, self._stretches[at + 1].first - 1)
        # Entries that are in memory must come from there, because the disk may still have truncated ones.
        last = min(last, start - 1)
        return entries[first - entries_start : last + 1 - entries_start]

    def extend(self, entries: list[LogEntry]) -> None:
        """Appends entries that directly follow the end of the log."""
        if not entries:
            return
        _, first, _ = entries[0]
        assert not self._entries or first == self.last_index + 1, f"entry {first} after {self.last_index}"
        self._remember(entries)
        pending = self._pending
        pack = segment.ENTRY_HEAD.pack
        for command, index, term in entries:  # like `segment.entry`, without a call and a copy for each entry
            pending += (pack(segment.ENTRY, segment.PAIR_SIZE + len(command), index, term), command)
        self._mark_dirty(first)

    def truncate_from(self, index: int) -> None:
        """Discards the entries from `index` on. The first entry is never discarded."""
        self._forget_from(index)
        self._pending.append(segment.truncation(index))
        self._truncated_from = index if self._truncated_from is None else min(index, self._truncated_from)
        self._mark_dirty(index)

    def _mark_dirty(self, index: int) -> None:
        self.durable_index = min(self.durable_index, index - 1)
        if self._dirty_from is None or index < self._dirty_from:
            self._dirty_from = index

    def _evict(self, limit: int) -> None:
        """Evicts entries below `limit`, which must be on disk, if the entries in memory exceed MEMORY_BYTES."""
        if self._memory_bytes <= MEMORY_BYTES:
            return
        _, start, _ = self._entries[0]
        count = 0
        evictable = min(limit, self.last_index) - start
        while count < evictable and self._memory_bytes > MEMORY_BYTES * 3 // 4:
            command, _, _ = self._entries[count]
            self._memory_bytes -= len(command) + ENTRY_COST_BYTES
            count += 1
        del self._entries[:count]

    # --- snapshots ---------------------------------------------------------------------------------------------------
    def compact(self, upto: int, keep_bytes: int) -> None:
        """Deletes the oldest segments that are not needed for entries after `upto`, but keeps `keep_bytes` of log. It
        is deferred while a batch is being written, because that batch may create the segment that remains.
        """
        if self._unsettled is not None:
            self._deferred_compaction = (upto, keep_bytes)
            return
        self._deferred_compaction = None
        size = self.size_bytes
        drop = 0
        for at, part in enumerate(self._segments):
            if at and (part.base.last_index > upto or size < keep_bytes):
                break
            if part.can_begin:
                drop = at
            size -= part.size
        if drop:
            self._obsolete += self._segments[:drop]
            del self._segments[:drop]
            self._begin_at(self._segments[0].base)
            self._remove_obsolete()

    def cut_after(self, index: int) -> int | None:
        """Returns the index to which `compact` must go to delete the entries up to `index`. If no segment begins after
        them yet, it makes the next batch begin one, and returns None.
        """
        for part in self._segments:
            if part.can_begin and part.base.last_index >= index:
                return part.base.last_index
        self._must_roll = True
        self._pending.append(segment.hard_state(self._term, self._vote))  # an idle member has no other record to write
        return None

    def reset_to(self, index: int, term: int, configured: bytes) -> None:
        """Discards the log and restarts it after entry (index, term), with the encoded configuration `configured`. The
        old segments are deleted when the next batch is settled.
        """
        self._obsolete += self._segments
        self._segments = []
        self._pending = []
        self._truncated_from = None
        self._must_reset = True
        self._written = base = LogBase(index, term, configured)
        self._dirty_from = 0
        self.durable_index = 0
        self._deferred_compaction = self._rewrite_after = None
        self._adopt_base(base)

    def _remove_obsolete(self) -> None:
        obsolete = self._obsolete
        self._obsolete = []
        self.run_deletion(lambda: delete_segments(self._disk, obsolete))

    # --- damage ------------------------------------------------------------------------------------------------------
    def durable_segments(self) -> list[tuple[Segment, int]]:
        """Returns the segments that are on disk, each with the number of its bytes that are durable."""
        durable = []
        for part in self._segments:
            size = part.size
            if self._unsettled is not None and self._unsettled.segment is part:
                size -= len(self._unsettled.data)
            if size:
                durable.append((part, size))
        return durable

    def damaged_segments(self) -> list[Segment]:
        """Returns the segments with known damage that the next start would read."""
        return [part for part in self._obsolete + self._segments if part.damage]

    def anchor(self, index: int) -> Anchor | None:
        """Returns the durable log after the applied entry `index`. It also works after `close`.

        Returns None if those entries are not in memory, or while a truncation or a new base is not durable.
        """
        part, offset, last = self._settled
        if last != self.durable_index or part not in self._segments or not self.memory_base <= index <= last:
            return None
        image = LogImage(self._base_at(index), self._term, self._vote, self._entries_after(index)[: last - index])
        return Anchor(number_of(part.path), part.salt, offset, image)

    def rewrite_after(self, index: int) -> None:
        """Makes the next batch replace all segments with one that has the term, the vote and the entries after `index`,
        which a snapshot must cover. Nothing happens if those entries are not in memory by then.
        """
        self._rewrite_after = index

    def _rewrite(self, index: int) -> None:
        """`durable_index` stays valid, because the old segments are deleted only when the new one is durable."""
        self._pending = [segment.entry(*entry) for entry in self._entries_after(index)]
        self._obsolete += self._segments
        self._segments = []
        self._cached = None
        self._written = base = self._base_at(index)
        self._begin_at(base)
        self._dirty_from = index + 1
        self._truncated_from = None
        self._must_reset = True

    # --- to disk ---------------------------------------------------------------------------------------------------
    def take(self) -> JournalBatch | None:
        """Returns the pending records as a batch, or None if there are none. The previous batch must be settled."""
        assert self._unsettled is None, "the batch taken before was not settled"
        if self._rewrite_after is not None:
            if self.memory_base <= self._rewrite_after:
                self._rewrite(self._rewrite_after)
            self._rewrite_after = None
        if not self._pending and not (self._must_reset and self._entries):
            return None
        if self._failure:
            raise JournalFailed(self._failure)
        if self._dirty_from is not None and self.configurations and self.configurations[-1][0] >= self._dirty_from:
            self._add_commit_index()  # the batch has a configuration; see `setRaftCommitIndex`
        records = b"".join(self._pending)
        is_ended = self._must_reset or self._must_roll
        fresh = is_ended or self._segments[-1].size >= min(SEGMENT_BYTES, self.max_segment_bytes)
        data = b""
        if fresh:
            part, data = self._new_segment()
            self._segments.append(part)
        part = self._segments[-1]
        offset = part.size + len(data)
        if records:
            data += segment.batch(part.salt, offset, records)
            if self._must_reset:  # Damage to the last batch would pass for a torn write, so that one has no entries.
                data += segment.batch(part.salt, len(data), segment.hard_state(self._term, self._vote))
        self._note_batch(part, offset, part.size + len(data), self._dirty_from, self._truncated_from)
        self._pending = []
        self._dirty_from = None
        self._truncated_from = None
        self._must_reset = False
        self._must_roll = False
        self.bytes_written += len(data)
        self._unsettled = JournalBatch(data, self.last_index, part, fresh)
        return self._unsettled

    def _add_commit_index(self) -> None:
        if self._commit != self._commit_written:
            self._commit_written = self._commit
            self._pending.append(segment.commit(self._commit))

    def _new_segment(self) -> tuple[Segment, bytes]:
        number = max((number_of(part.path) for part in self._segments + self._obsolete), default=0) + 1
        if self._must_reset and self.damaged_segments():
            number += 1  # a start does not read the segments before a gap
        part = Segment(f"{self.path}.{number:08d}", segment.new_salt(), LogBase(*self._written))
        records = segment.base(*self._written, reset=self._must_reset)
        records += segment.hard_state(self._term, self._vote)
        records += segment.commit(self._commit)
        return part, segment.head(part.salt) + segment.batch(part.salt, segment.HEAD_SIZE, records)

    def put(self, batch: JournalBatch) -> None:
        """Blocks until `batch` is durable, which includes waiting in `await_space` while the disk is full. Raises
        JournalFailed, and does so for every later call as well.
        """
        part = batch.segment
        was_full = False
        while self._failure is None:
            if not self.await_space(was_full):
                self._failure = f"{part.path} cannot be written, as its disk is full: free space, then start the node"
                break
            try:
                if self._append(batch):
                    return
                was_full = True
            except OSError as error:
                self._failure = f"{part.path} cannot be written ({error}): repair the disk, then start the node"
        raise JournalFailed(self._failure)

    def _append(self, batch: JournalBatch) -> bool:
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
        part.file.sync()  # votes and acknowledgments are sent after this, and must survive a power failure
        return True

    def settle(self, batch: JournalBatch) -> None:
        """Records that `put(batch)` has returned. Its entries are durable, unless they were replaced since."""
        assert batch is self._unsettled and self._failure is None
        self._unsettled = None
        self._settled = (batch.segment, batch.segment.size, batch.last_index)
        last = batch.last_index if self._dirty_from is None else min(batch.last_index, self._dirty_from - 1)
        self.durable_index = max(self.durable_index, last)
        if self._obsolete and not self._must_reset:  # until a reset is durable, the old segments are the log
            self._remove_obsolete()
        if self._deferred_compaction is not None and not self._must_reset:
            self.compact(*self._deferred_compaction)
        self._evict(min(self._commit, self.durable_index))

    def close(self) -> None:
        """Closes the files. First writes the pending records, unless a write has failed or a batch is unsettled."""
        try:
            if self._failure is None and self._unsettled is None:
                self._add_commit_index()
                if batch := self.take():
                    self.put(batch)
                    self.settle(batch)
                self.closed_whole = True
        finally:
            self._close_files()

    def _close_files(self) -> None:
        for part in self._segments + self._obsolete:
            if part.file is not None:
                part.file.close()

    # --- pysyncobj's interface ---------------------------------------------------------------------------------------
    def add(self, command: bytes, idx: int, term: int) -> None:
        """Adds one entry at the end."""
        self.extend([(command, idx, term)])

    @overload
    def __getitem__(self, item: int) -> LogEntry: ...
    @overload
    def __getitem__(self, item: builtins.slice) -> list[LogEntry]: ...
    def __getitem__(self, item: int | builtins.slice) -> LogEntry | list[LogEntry]:
        """Returns an entry or a slice, by position among the entries in memory."""
        return self._entries[item]

    def __len__(self) -> int:
        """Returns the number of entries in memory, which is 0 only if the log is empty."""
        return len(self._entries)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Sets the term and vote. The next batch makes them durable, and messages that depend on them wait for it."""
        vote = votedForNodeId or ""
        if (term, vote) != (self._term, self._vote):
            self._term = term
            self._vote = vote
            self._pending.append(segment.hard_state(term, vote))

    def getCurrentTerm(self) -> int:
        """Returns the current term."""
        return self._term

    def getVotedForNodeId(self) -> str | None:
        """Returns the member that this member voted for in the current term, or None."""
        return self._vote or None

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Sets the commit index. It is written only once a second, because a leader can supply it again.

        It is also written with every configuration. A member accepts peer links only from those whose admission it has
        applied, so after a crash it could otherwise need the vote of a member that it refuses.
        """
        self._commit = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        """Returns the stored commit index, limited to the range of the log."""
        return max(1, self.base_index, min(self._commit, self.last_index))

    def onOneSecondTimer(self) -> None:
        """Adds the commit index to the next batch if it has changed."""
        self._add_commit_index()

    def _destroy(self) -> None:
        self.close()


def _why_not_torn(part: Segment, data: bytes, end: int, *, is_last: bool, was_closed: bool) -> str:
    """Returns why the invalid bytes at `end` cannot be an unfinished write, or "" if they can."""
    later = segment.later_batch(data, part.salt, end)
    if later is not None:
        return f"intact records follow at byte {later}"
    if not is_last:
        return "more segments follow"
    return "it was closed cleanly" if was_closed else ""

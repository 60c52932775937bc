"""What the journal keeps in memory, and how that is rebuilt from the bytes of its segments. It performs no I/O."""

from __future__ import annotations

from bisect import bisect_right
from typing import NamedTuple

from raftmft.errors import PromisesLost
from raftmft.raft import configuration, segment
from raftmft.raft.messages import LogEntry
from raftmft.raft.segment import EMPTY_BASE, LogBase
from raftmft.raft.stamped import NO_OP
from raftmft.raft.stretches import Segment, Stretch

ENTRY_COST_BYTES = 150
"""The approximate memory that an entry needs in addition to its command."""
_ABOVE_ANY_TERM = 1 << 62


class NoBeginningError(Exception):
    """The first segment cannot begin the log, because a later record truncates entries before its base."""


class CachedStretch(NamedTuple):
    """The entries that were read from a stretch, up to the offset `end`."""

    stretch: Stretch
    end: int
    entries: list[LogEntry]


class JournalIndex:
    """The recent entries, the terms and configurations of all entries, and their places on disk. See Journal."""

    def __init__(self, stretch_bytes: int) -> None:
        self._stretch_bytes = stretch_bytes
        self.last_index = 0
        """The index of the last entry, 0 for an empty log."""
        self.base_index = 0
        self.configurations: list[tuple[int, bytes]] = []
        """(index, command) of the configuration at the base, if there is one, and of each one in the log."""
        self._entries: list[LogEntry] = []
        """The end of the log. The first item may be a placeholder for the entry at the base."""
        self._memory_bytes = 0
        self._terms: list[tuple[int, int]] = []
        """(first index, term) for each term in the log."""
        self._stretches: list[Stretch] = []
        self._cached: CachedStretch | None = None
        self._term = 0
        self._vote = ""
        self._commit = self._commit_written = 1
        self._segments: list[Segment] = []
        self._obsolete: list[Segment] = []
        """The segments that were replaced or compacted, but are not deleted yet."""
        self._written: tuple[int, int, bytes] = EMPTY_BASE
        """The fields of the LogBase that a new segment would have. A plain tuple is faster to create for each batch."""

    @property
    def memory_base(self) -> int:
        """The lowest index after which all entries are in memory."""
        start = self._entries[0][1] if self._entries else 0
        return self.base_index if start <= self.base_index + 1 else start

    def recent_base(self, limit_bytes: int) -> int:
        """Returns the lowest index after which the entries are in memory and take at most `limit_bytes`."""
        for command, index, _ in reversed(self._entries):
            limit_bytes -= len(command) + ENTRY_COST_BYTES
            if limit_bytes < 0:
                return index
        return self.memory_base

    def _base_at(self, index: int) -> LogBase:
        configured = next((command for at, command in reversed(self.configurations) if at <= index), b"")
        return LogBase(index, self.term_at(index) or 0, configured)

    def _entries_after(self, index: int) -> list[LogEntry]:
        return self._entries[len(self._entries) - (self.last_index - index) :]

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if there is no such entry or it is below the base."""
        if not self._terms or index < 1 or not self.base_index <= index <= self.last_index:
            return None
        first, term = self._terms[-1]
        if index < first:
            _, term = self._terms[bisect_right(self._terms, (index, _ABOVE_ANY_TERM)) - 1]
        return term

    def _remember(self, entries: list[LogEntry]) -> None:
        kind = configuration.KIND
        last_term = self._terms[-1][1] if self._terms else None
        for command, index, term in entries:
            self._memory_bytes += len(command) + ENTRY_COST_BYTES
            if term != last_term:
                self._terms.append((index, term))
                last_term = term
            if command[:1] == kind:
                self.configurations.append((index, command))
        self._entries += entries
        self.last_index = self._entries[-1][1] if self._entries else 0

    def _forget_from(self, index: int) -> None:
        _, start, _ = self._entries[0]
        assert max(start, self.base_index) < index <= self.last_index
        self._memory_bytes -= sum(len(command) + ENTRY_COST_BYTES for command, _, _ in self._entries[index - start :])
        del self._entries[index - start :]
        self.last_index = index - 1
        while self._terms[-1][0] >= index:
            self._terms.pop()
        while self.configurations and self.configurations[-1][0] >= index:
            self.configurations.pop()

    def _adopt_base(self, base: LogBase) -> None:
        """Empties the log in memory and makes it begin after `base`."""
        index, term, configured = base
        self.base_index = self.last_index = index
        self._entries = [(configured or NO_OP, index, term)] if index else []
        self._memory_bytes = 0
        self._terms = [(index, term)] if index else []
        self._stretches = []
        self._cached = None
        self.configurations = [(index, configured)] if configured else []

    def _begin_at(self, base: LogBase) -> None:
        """Forgets the log before `base`, and keeps the rest."""
        index, term, configured = base
        self.base_index = index
        _, start, _ = self._entries[0]
        if start < index:
            self._memory_bytes -= sum(
                len(command) + ENTRY_COST_BYTES for command, _, _ in self._entries[: index - start]
            )
            del self._entries[: index - start]
        later_terms = [(first, later) for first, later in self._terms if first > index]
        self._terms = [(index, term), *later_terms]
        at = bisect_right(self._stretches, index, key=lambda stretch: stretch.first)
        self._stretches = [one for one in self._stretches[max(0, at - 1) :] if one.segment in self._segments]
        at_base = [(index, configured)] if configured else []
        self.configurations = at_base + [(later, command) for later, command in self.configurations if later > index]

    def _note_batch(
        self, part: Segment, offset: int, end: int, dirty_from: int | None, truncated_from: int | None
    ) -> None:
        """Records where the entries of a batch are in the segment. The log in memory must end where the batch does.

        `dirty_from` is the lowest index that the batch adds or truncates, and `truncated_from` the lowest that it
        truncates.
        """
        last_index = self.last_index
        part.size = end
        if truncated_from is not None:
            for each in self._segments:
                if truncated_from <= each.base.last_index:
                    each.can_begin = False
        if dirty_from is not None:
            written_index, _, _ = self._written
            only_appends = dirty_from == written_index + 1 and truncated_from is None
            stretches = self._stretches
            while stretches and stretches[-1].first >= dirty_from:
                stretches.pop()
            stretch = stretches[-1] if stretches else None
            if dirty_from > last_index:
                pass  # the batch only truncates
            elif (
                only_appends
                and stretch
                and stretch.end == offset
                and stretch.segment is part
                and end - stretch.offset <= self._stretch_bytes
            ):
                stretch.end = end
            else:
                stretches.append(Stretch(dirty_from, part, offset, end))
        configured = b""
        if self.configurations:
            _, configured = self.configurations[-1]
        self._written = (last_index, self.term_at(last_index) or 0, configured)

    # --- replaying ----------------------------------------------------------------------------------------------------
    def _replay_segment(self, part: Segment, data: bytes) -> int:
        """Replays a segment into the journal, and returns the offset after its last valid batch."""
        view = memoryview(data)
        offset = segment.HEAD_SIZE
        while (records := segment.batch_at(view, part.salt, offset, offset)) is not None:
            end = offset + segment.BATCH_SIZE + len(records)
            try:
                if offset == segment.HEAD_SIZE:
                    self._replay_base(part, records)
                    part.size = end
                else:
                    self._replay_batch(part, records, offset, end)
            except ValueError as error:
                raise PromisesLost(f"{part.path}: the batch at byte {offset} is invalid ({error})") from None
            offset = end
        if offset == segment.HEAD_SIZE:
            raise PromisesLost(f"{part.path} is damaged at byte {offset}: the segment's base is missing")
        return offset

    def _replay_base(self, part: Segment, records: memoryview) -> None:
        for at, (kind, body) in enumerate(segment.split(records)):
            if at == 0:
                self._begin_segment(part, kind, segment.read_base(body))
            elif kind == segment.HARD_STATE:
                self._term, self._vote = segment.read_hard_state(body)
            elif kind == segment.COMMIT:
                self._commit = self._commit_written = segment.number(body)
            else:
                raise ValueError(f"record kind {kind} in a base")

    def _begin_segment(self, part: Segment, kind: int, base: LogBase) -> None:
        """Replays the first record of a segment. Raises ValueError if it neither begins nor continues the log."""
        part.base = base
        written_index, written_term, _ = self._written
        if kind == segment.RESET:
            self._obsolete += self._segments[:-1]
            self._segments = [part]
            self._adopt_base(base)
        elif kind != segment.BASE:
            raise ValueError("it does not begin with a base")
        elif self._segments[0] is part:
            self._adopt_base(base)
        elif (base.last_index, base.last_term) != (written_index, written_term):
            raise ValueError(
                f"it continues from entry {base.last_index} but the previous segment ends at entry {written_index}"
            )
        self._written = base

    def _replay_batch(self, part: Segment, records: memoryview, offset: int, end: int) -> None:
        """Replays one batch. Raises ValueError for records that no correct writer produces."""
        dirty_from: int | None = None
        truncated_from: int | None = None
        run: list[LogEntry] = []
        expected = self.last_index + 1
        last_term = self.term_at(self.last_index) or 0
        for kind, body in segment.split(records):
            if kind == segment.ENTRY:
                index, term = segment.pair(body)
                is_first = not self._entries and not run
                if (index != expected and not is_first) or term < last_term:
                    raise ValueError(f"entry {index} of term {term} follows entry {expected - 1} of term {last_term}")
                run.append((bytes(body[segment.PAIR_SIZE :]), index, term))
                expected = index + 1
                last_term = term
                dirty_from = index if dirty_from is None else min(dirty_from, index)
                continue
            if run:
                self._remember(run)
                run = []
            if kind == segment.TRUNCATE:
                index = segment.number(body)
                if 1 < index <= self.base_index:
                    raise NoBeginningError
                first = self._entries[0][1] if self._entries else 0
                if not first < index <= self.last_index:
                    raise ValueError(f"truncation at {index} is outside the log from {first} to {self.last_index}")
                self._forget_from(index)
                expected = index
                last_term = self.term_at(index - 1) or 0
                truncated_from = index if truncated_from is None else min(truncated_from, index)
                dirty_from = index if dirty_from is None else min(dirty_from, index)
            elif kind == segment.HARD_STATE:
                self._term, self._vote = segment.read_hard_state(body)
            elif kind == segment.COMMIT:
                self._commit = self._commit_written = segment.number(body)
            else:
                raise ValueError(f"record kind {kind} is unknown")
        self._remember(run)
        self._note_batch(part, offset, end, dirty_from, truncated_from)

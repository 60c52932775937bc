"""What the journal keeps in memory, and how that is rebuilt from the bytes of its segments. It performs no I/O."""

from __future__ import annotations

from bisect import bisect_right

from raftmft.errors import PromisesLost
from raftmft.raft import configuration, segment
from raftmft.raft.messages import LogEntry
from raftmft.raft.stretches import Segment, Stretch

ENTRY_COST_BYTES = 150
"""The approximate memory that an entry needs in addition to its command."""


class NoBeginningError(Exception):
    """The first segment cannot begin the log, because a later record truncates entries before its base."""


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
        self._memory = 0
        self._terms: list[tuple[int, int]] = []
        self._stretches: list[Stretch] = []
        self._read: tuple[Stretch, int, list[LogEntry]] | None = None
        self._term = 0
        self._vote = ""
        self._commit = self._commit_written = 1
        self._segments: list[Segment] = []
        self._void: list[Segment] = []
        self._written = (0, 0, b"")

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

    def _base_at(self, index: int) -> tuple[int, int, bytes]:
        configured = next((command for at, command in reversed(self.configurations) if at <= index), b"")
        return index, self.term_at(index) or 0, configured

    def _entries_after(self, index: int) -> list[LogEntry]:
        return self._entries[len(self._entries) - (self.last_index - index) :]

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if there is no such entry or it is below the base."""
        if not self._terms or index < 1 or not self.base_index <= index <= self.last_index:
            return None
        first, term = self._terms[-1]
        if index >= first:
            return term
        return self._terms[bisect_right(self._terms, (index, 1 << 62)) - 1][1]

    def _remember(self, entries: list[LogEntry]) -> None:
        kind = configuration.KIND
        last_term = self._terms[-1][1] if self._terms else None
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

    def adopt_base(self, index: int, term: int, configured: bytes) -> None:
        """Empties the log in memory and makes it begin after entry `index`."""
        self.base_index = self.last_index = index
        self._entries = [(configured or b"\x01", index, term)] if index else []
        self._memory = 0
        self._terms = [(index, term)] if index else []
        self._stretches = []
        self._read = None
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

    def note_batch(
        self, part: Segment, offset: int, end: int, dirty_from: int | None, cut_to: int | None, last_index: int
    ) -> None:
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
            elif (
                goes_on
                and stretch
                and stretch.end == offset
                and stretch.segment is part
                and (end - stretch.offset <= self._stretch_bytes)
            ):
                stretch.end = end
            else:
                stretches.append(Stretch(dirty_from, part, offset, end))
        self._written = (
            last_index,
            self.term_at(last_index) or 0,
            self.configurations[-1][1] if self.configurations else b"",
        )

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
                index, term = segment.pair(body)
                part.base = (index, term, bytes(body[16:]))
                first = self._segments[0] is part
                if kind == segment.RESET:
                    self._void += self._segments[:-1]
                    self._segments = [part]
                    self.adopt_base(*part.base)
                elif kind != segment.BASE:
                    raise ValueError("it does not begin with a base")
                elif first:
                    self.adopt_base(*part.base)
                elif part.base[:2] != self._written[:2]:
                    raise ValueError(
                        f"it continues from entry {index} but the previous segment ends at entry {self._written[0]}"
                    )
                self._written = part.base
            elif kind == segment.HARD_STATE:
                self._hard_state(body)
            elif kind == segment.COMMIT:
                self._commit = self._commit_written = segment.number(body)
            else:
                raise ValueError(f"record kind {kind} in a base")

    def _replay_batch(self, part: Segment, records: memoryview, offset: int, end: int) -> None:
        """Replays one batch. Raises ValueError for records that no correct writer produces."""
        dirty_from: int | None = None
        cut_to: int | None = None
        run: list[LogEntry] = []
        expected = self.last_index + 1
        newest = self.term_at(self.last_index) or 0
        for kind, body in segment.split(records):
            if kind == segment.ENTRY:
                index, term = segment.pair(body)
                if (index != expected and (self._entries or run)) or term < newest:
                    raise ValueError(f"entry {index} of term {term} follows entry {expected - 1} of term {newest}")
                run.append((bytes(body[16:]), index, term))
                expected = index + 1
                newest = term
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
                newest = self.term_at(index - 1) or 0
                cut_to = index if cut_to is None else min(cut_to, index)
                dirty_from = index if dirty_from is None else min(dirty_from, index)
            elif kind == segment.HARD_STATE:
                self._hard_state(body)
            elif kind == segment.COMMIT:
                self._commit = self._commit_written = segment.number(body)
            else:
                raise ValueError(f"record kind {kind} is unknown")
        self._remember(run)
        self.note_batch(part, offset, end, dirty_from, cut_to, self.last_index)

    def _hard_state(self, body: memoryview) -> None:
        self._term = segment.number(body)
        self._vote = str(body[8:], "utf-8")

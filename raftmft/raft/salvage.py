"""Reads a damaged journal that is not open, and replaces it.

The base of a segment and the anchor (anchor.py) each summarize everything that was written before them. If the state
covers one of them and every byte after it is intact, the member has forgotten nothing, whatever the damaged bytes were.
`proven` returns that log. Anything less is a guess, which only `raftmft recover` may use (`remains`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, suppress

from raftmft.errors import PromisesLost
from raftmft.immutable import immutable
from raftmft.raft import configuration, segment
from raftmft.raft.anchor import Anchor, LogImage, read_anchor
from raftmft.raft.disk import BLOCK_BYTES, UNREADABLE, Disk
from raftmft.raft.journal import STRETCH_BYTES
from raftmft.raft.messages import LogEntry
from raftmft.raft.segment import LogBase
from raftmft.raft.stretches import last_run, number_of, segment_names

MAX_UNREADABLE_BLOCKS = 256
"""The rest of a segment is not read after this many read errors."""
BATCHES_PER_STEP = 256


@immutable
class _Content:
    """A segment's bytes, with zeros for unreadable blocks. The last of those ends at `unreadable_to`."""

    data: bytes
    salt: int
    unreadable_to: int


def damage_in(name: str, data: bytes, salt: int, size: int, between: Callable[[], object] = lambda: None) -> str:
    """Describes the first damage in a segment of `size` bytes, or returns "". Calls `between` after each step."""
    offset = 0
    if data.startswith(segment.head(salt)):
        offset = segment.HEAD_SIZE
        while (end := segment.skip_valid(memoryview(data), salt, offset, BATCHES_PER_STEP)) > offset:
            offset = end
            between()
    return f"{name} is damaged at byte {offset}" if offset < size else ""


class Salvage:
    """The files of the journal `path`. The methods block, and may raise OSError. Only `replace` changes anything."""

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path
        self.names = segment_names(disk, path)
        self._anchor = read_anchor(disk, path)

    def proven(self, covered: int, was_closed: bool) -> LogImage | None:
        """Returns the complete log for a state that is durable at the index `covered`, or None if there is no proof."""
        run = last_run(self.names)
        # The newest base is tried first, because it needs the fewest intact bytes.
        starts: list[tuple[int, Anchor | None]] = [(at, None) for at in reversed(range(len(run)))]
        if self._anchor is not None:
            starts += [(at, self._anchor) for at, name in enumerate(run) if number_of(name) == self._anchor.number]
        for at, anchor in starts:
            with suppress(ValueError, PromisesLost):
                return self._replay(run[at:], anchor, covered, was_closed)
        return None

    def _replay(self, run: list[str], anchor: Anchor | None, covered: int, was_closed: bool) -> LogImage:
        """Replays from the anchor, or from the base of the first segment. Raises ValueError or PromisesLost."""
        known = anchor.image if anchor else LogImage()
        image = LogImage(known.base, known.term, known.vote, list(known.entries))
        for name in run:
            content = self._read(name)
            offset = segment.HEAD_SIZE
            if anchor and name == run[0]:
                if content.salt != anchor.salt:
                    raise ValueError("the anchor belongs to another journal")
                offset = anchor.offset
            intact_to = 0
            for start, end, records in segment.batches(content.data, content.salt):
                intact_to = end
                if end <= offset:
                    continue
                if start != offset:
                    raise ValueError("a batch is missing")
                image.replay(records, is_first=name == run[0] and start == segment.HEAD_SIZE)
                offset = end
                if image.base.last_index > covered:
                    raise ValueError("the state does not reach the base")
            # Bad bytes that continue earlier damage are not a torn write.
            may_be_torn = name == run[-1] and not was_closed and intact_to == offset
            is_complete = offset == len(content.data) or may_be_torn
            if not is_complete or offset == segment.HEAD_SIZE or content.unreadable_to > offset:
                raise ValueError("the end of a segment is missing")
        if self._anchor is not None:
            self._anchor.check_end(run[-1], content.salt, offset)
        last_index, _ = image.end
        if not image.base.last_index <= covered <= last_index:
            raise ValueError("the log does not continue the state")
        return image

    def remains(self, covered: int) -> tuple[LogImage, int]:
        """Returns the readable entries that follow `covered` without a gap, and the highest index that was seen."""
        entries: list[LogEntry] = []
        term = highest = base_term = 0
        configured = b""
        for kind, body in self._records(self.names):
            if kind == segment.HARD_STATE:
                term = max(term, segment.number(body))
            elif kind == segment.COMMIT:
                highest = max(highest, segment.number(body))
            elif kind == segment.TRUNCATE:
                highest = segment.number(body) - 1
                del entries[max(0, highest - covered) :]
            else:
                command, index, entry_term = segment.read_entry(body)  # a base has the same layout
                term = max(term, entry_term)
                highest = max(highest, index)
                if index <= covered:
                    base_term = entry_term
                    if kind != segment.BASE:
                        entries = []
                    if command[:1] == configuration.KIND:
                        configured = command
                elif kind == segment.ENTRY and index <= covered + len(entries) + 1:
                    del entries[index - covered - 1 :]
                    previous_term = base_term
                    if entries:
                        _, _, previous_term = entries[-1]
                    if entry_term >= previous_term:
                        entries.append((command, index, entry_term))
        return LogImage(LogBase(covered, base_term, configured), term, vote="", entries=entries), highest

    def entries(self, names: list[str]) -> Iterator[LogEntry]:
        """Yields every readable entry of these segments, including those that were truncated later."""
        for kind, body in self._records(names):
            if kind == segment.ENTRY:
                yield segment.read_entry(body)

    def replace(self, image: LogImage) -> None:
        """Atomically makes `image` the journal. The caller may then remove `names`, or the next start does so.

        One number is skipped, because no release reads the segments before a gap.
        """
        anchor_number = self._anchor.number if self._anchor else 0
        number = max([anchor_number, *map(number_of, self.names)]) + 2
        groups = [bytearray(image.first_records()), bytearray()]
        for entry in image.entries:
            if len(groups[-1]) >= STRETCH_BYTES:
                groups.append(bytearray())
            groups[-1] += segment.entry(*entry)
        # Damage to the last batch would pass for a torn write, so that one has no entries.
        groups.append(bytearray(segment.hard_state(image.term, image.vote)))
        salt = segment.new_salt()
        data = bytearray(segment.head(salt))
        for records in filter(None, groups):
            data += segment.batch(salt, len(data), bytes(records))
        self._disk.create(f"{self._path}.{number:08d}", bytes(data)).close()

    def _records(self, names: list[str]) -> Iterator[tuple[int, memoryview]]:
        """Yields the readable records in order, with those of the anchor at its position."""
        anchor = self._anchor
        for name in names:
            content = self._read(name)
            number = number_of(name)
            for start, _, records in segment.batches(content.data, content.salt):
                if anchor and (number, start) >= (anchor.number, anchor.offset):
                    yield from segment.split(memoryview(anchor.image.records()))
                    anchor = None
                with suppress(ValueError):
                    yield from segment.split(records)
        if anchor:
            yield from segment.split(memoryview(anchor.image.records()))

    def _read(self, name: str) -> _Content:
        file = self._disk.open(name)
        assert file is not None
        blocks: list[bytes] = []
        errors = unreadable_to = 0
        with closing(file):
            for offset in range(0, file.size, BLOCK_BYTES):
                if errors < MAX_UNREADABLE_BLOCKS:
                    try:
                        blocks.append(file.read_at(offset, BLOCK_BYTES))
                        continue
                    except OSError as error:
                        if error.errno not in UNREADABLE:
                            raise
                errors += 1
                unreadable_to = min(offset + BLOCK_BYTES, file.size)
                blocks.append(bytes(unreadable_to - offset))
        data = b"".join(blocks)
        anchor = self._anchor
        try:
            salt = segment.read_head(name, data)
        except PromisesLost:
            salt = anchor.salt if anchor and anchor.number == number_of(name) else segment.unverified_salt(data)
        return _Content(data, salt, unreadable_to)

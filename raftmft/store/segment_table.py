"""What the chunk index knows about each segment, in arrays rather than in an object per segment (DESIGN.md)."""

from __future__ import annotations

from array import array
from bisect import bisect_left

from raftmft.store.format import pack_numbers, unpack_numbers

DumpedSegments = tuple[int, str, *tuple[bytes, ...]]
"""The last segment number, the names, and the packed columns."""


class SegmentTable:
    """One row per segment, sorted by name. Not thread-safe. Adding or removing a segment shifts the later rows."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.number = array("I")
        """The number by which the index's entries refer to the segment."""
        self.copies = array("I")
        self.live_bytes = array("Q")
        self.garbage_bytes = array("Q")
        self.digest = array("Q")
        self.seal = array("Q")
        self._stored = (self.number, self.copies, self.live_bytes, self.garbage_bytes, self.digest, self.seal)
        self.disk_bytes = array("Q")
        """The disk usage of a finished segment, or 0 if it has not been measured since the start."""
        self.last_attempt = array("Q")
        """One more than the live bytes at the last attempt to reclaim it, or 0 if there was none since the start."""
        self._columns = (*self._stored, self.disk_bytes, self.last_attempt)
        self.total_disk_bytes = 0
        self.retired = 0
        """How many numbers were retired since the start."""
        self._last_number = 0
        self._numbers = array("I")
        self._names_by_number: list[str] = []

    def row(self, name: str, *, create: bool = False) -> int:
        """Returns the segment's row, or -1 if it has none."""
        row = bisect_left(self.names, name)
        if row == len(self.names) or self.names[row] != name:
            if not create:
                return -1
            self.names.insert(row, name)
            for column in self._columns:
                column.insert(row, 0)
            self._assign_number(row)
        return row

    def name_of(self, number: int) -> str | None:
        """Returns the segment with this number, or None if the number was retired."""
        at = bisect_left(self._numbers, number)
        return self._names_by_number[at] if at < len(self._numbers) and self._numbers[at] == number else None

    def renumber(self, row: int) -> None:
        """Gives the segment a new number, which invalidates all its entries."""
        self._retire_number(row)
        self._assign_number(row)

    def set_disk_bytes(self, row: int, size: int) -> None:
        self.total_disk_bytes += size - self.disk_bytes[row]
        self.disk_bytes[row] = size

    def remove(self, row: int) -> None:
        self.set_disk_bytes(row, 0)
        self._retire_number(row)
        del self.names[row]
        for column in self._columns:
            del column[row]

    def dump(self) -> DumpedSegments:
        """Returns a copy as plain values."""
        return (self._last_number, "\n".join(self.names), *map(pack_numbers, self._stored))

    def restore(self, dumped: DumpedSegments) -> None:
        """Fills an empty table with the result of `dump`."""
        self._last_number, names, *columns = dumped
        self.names = names.splitlines()
        for column, content in zip(self._stored, columns, strict=True):
            column.extend(unpack_numbers(column.typecode, content))
        for column in (self.disk_bytes, self.last_attempt):
            column.frombytes(bytes(column.itemsize * len(self.names)))
        for row in sorted(range(len(self.names)), key=self.number.__getitem__):
            self._numbers.append(self.number[row])
            self._names_by_number.append(self.names[row])

    def _assign_number(self, row: int) -> None:
        self._last_number += 1
        self.number[row] = self._last_number
        self._numbers.append(self._last_number)
        self._names_by_number.append(self.names[row])

    def _retire_number(self, row: int) -> None:
        at = bisect_left(self._numbers, self.number[row])
        self.retired += 1
        del self._numbers[at], self._names_by_number[at]

"""Finds the boundaries of TLS records, without I/O. `ssl` does not report whether it holds a part of one."""

from __future__ import annotations

import copy
from collections.abc import Container

HEADER_BYTES = 5
"""The type, the version, and two bytes for the length of the body."""


class RecordBoundaries:
    """Follows one direction of a connection from its first byte."""

    def __init__(self) -> None:
        self._header = b""
        self._missing_bytes = 0

    @property
    def is_within_record(self) -> bool:
        """Whether the last record is incomplete."""
        return bool(self._header or self._missing_bytes)

    def bytes_before(self, marks: Container[bytes], data: memoryview) -> int:
        """Returns how many of the next bytes precede one of `marks` in place of a record. It does not take them."""
        ahead = copy.copy(self)
        position = 0
        while position < len(data) and (ahead.is_within_record or bytes(data[position : position + 1]) not in marks):
            piece = data[position : position + (ahead._missing_bytes or 1)]
            ahead.feed(piece)
            position += len(piece)
        return position

    def feed(self, data: memoryview) -> None:
        """Takes the next bytes from the network."""
        position = self._missing_bytes
        size = len(data)
        while position < size:
            end = position + HEADER_BYTES - len(self._header)
            header = self._header + data[position:end]
            if end > size:
                self._header = header
                position = size
            else:
                self._header = b""
                position = end + (header[3] << 8 | header[4])
        self._missing_bytes = position - size

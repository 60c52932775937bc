"""Recognizes uploads whose line endings the client has converted without sending TYPE. No I/O.

ASCII is the default of RFC 959, so Commons Net and Net::FTP put a CR before each LF that has none. That cannot be
undone. Other clients send no TYPE and convert nothing, so the content decides: one LF without a CR proves that nothing
was converted, and so does the exact size from ALLO.

Intact files can lack that proof, for example packed records that end with CRLF. A file is therefore refused only on
evidence: it has plenty of the other control characters, or it is small and the added bytes have broken its format.
"""

from __future__ import annotations

import re
import zlib

from raftmft.core.outcome import Code
from raftmft.files.errors import Refused

_PROBES = b"\x06\x07\x08\x0b\x0e\x1a\x1b\x1e"
"""Bytes that arbitrary data has as often as LF. Text and packed decimals lack at least three of them."""
CONCLUSIVE_COUNT = 16
"""Where this many LFs are expected, the chance of none is one in nine million."""
CONCLUSIVE_PAIRS = 4
"""In random data, only one LF in 256 follows a CR."""
MAX_KEPT_BYTES = 1 << 18
MAX_UNPACKED_BYTES = 1 << 22
_PAIR_IN_BINARY = re.compile(rb"\r\n(?<![ -~]{3}\r\n)(?![ -~]{3})")
_ZIP_END = re.compile(rb"PK\x05\x06.{8}(.{4})(.{4})\0\0\Z", re.DOTALL)
_PDF_END = re.compile(rb"startxref\s+(\d{1,9})\s+%%EOF\s*\Z")
_PDF_INDEX = re.compile(rb"\s*xref|\d+ \d+ obj")


class ConvertedBinary(Refused):
    """The client appears to have converted the line endings of a binary file."""

    def __init__(self) -> None:
        super().__init__(
            Code.INVALID,
            "the file is not text, and its line endings appear to have been converted, "
            "because the client sent no TYPE and ASCII mode is FTP's default; use binary "
            "mode (TYPE I)",
        )


class ConversionDetector:
    """Examines one upload. The result does not depend on how it is split. `announced` is the size from ALLO."""

    def __init__(self, announced: int | None = None) -> None:
        self._announced = announced
        self._size = self._pairs = self._crs = 0
        self._head = bytearray()
        self._last_cr = b""
        self._has_bare_lf = False
        self._counts = dict.fromkeys(_PROBES, 0)

    @property
    def looks_converted(self) -> bool:
        """Whether the bytes so far may differ from those of the client's file."""
        return self._pairs > 0 and not self._has_bare_lf and self._size != self._announced

    def feed(self, piece: bytes | memoryview) -> None:
        """Takes the next bytes. It costs nothing after the first LF without a CR."""
        if self._has_bare_lf:
            return
        self._size += len(piece)
        self._head += piece[: MAX_KEPT_BYTES - len(self._head)]
        data = self._last_cr + piece
        self._crs += data.count(b"\r") - len(self._last_cr)
        self._last_cr = b"\r" if data.endswith(b"\r") else b""
        pairs = data.count(b"\r\n")
        self._has_bare_lf = data.count(b"\n") > pairs
        self._pairs += pairs
        for byte in _PROBES:
            if byte in data:
                self._counts[byte] += data.count(byte)

    def check(self) -> None:
        """Raises ConvertedBinary if the complete upload is a damaged binary file."""
        if self.looks_converted and (self._lacks_bare_lfs() or self._has_broken_format()):
            raise ConvertedBinary

    def _lacks_bare_lfs(self) -> bool:
        if self._crs == self._pairs:  # a format that escapes LF in its data also escapes CR
            return False
        expected = sorted(self._counts.values())[2]
        if expected >= CONCLUSIVE_COUNT:
            return True
        is_like_random = self._pairs <= 8 * expected
        return is_like_random and len(_PAIR_IN_BINARY.findall(self._head)) >= CONCLUSIVE_PAIRS

    def _has_broken_format(self) -> bool:
        data = bytes(self._head)
        if data.startswith(b"\x89PNG\r\n\x1a\r\n"):
            return True
        if data[257:262] == b"ustar":
            return 0 < self._size % 512 <= self._pairs
        return len(data) == self._size and not _is_consistent(data) and _is_consistent(data.replace(b"\r\n", b"\n"))


def _is_consistent(data: bytes) -> bool:
    """Returns whether this is a ZIP or PDF file with the right offset of its index, or an intact gzip file."""
    if data.startswith(b"PK") and (end := _ZIP_END.search(data)):
        return sum(int.from_bytes(field, "little") for field in end.groups()) == end.start()
    if data.startswith(b"%PDF-") and (end := _PDF_END.search(data[-100:])):
        return _PDF_INDEX.match(data, int(end[1])) is not None
    unpacker = zlib.decompressobj(16 + zlib.MAX_WBITS)
    try:
        unpacker.decompress(data, MAX_UNPACKED_BYTES)
    except zlib.error:
        return False
    return unpacker.eof

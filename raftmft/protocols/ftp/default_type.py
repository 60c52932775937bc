"""Recognizes uploads whose line endings the client has converted without sending TYPE. No I/O.

ASCII is the default of RFC 959, so Commons Net and Net::FTP put a CR before each LF that has none. That cannot be
undone. Other clients send no TYPE and convert nothing, so the content decides: one LF without a CR proves that nothing
was converted, and so does the exact size from ALLO. A binary file without such proof is taken as damaged.
"""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.files.errors import Refused

_RARE_IN_TEXT = b"\x05\x06\x10\x11\x12\x13\x14\x16\x17\x18\x19\x7f"
"""Control characters, apart from those for layout and the separators of EDI, HL7, FIX and SWIFT."""
_PDF = b"%PDF-"
"""A PDF file may look like text, but contains byte offsets."""


class ConvertedBinary(Refused):
    """The client appears to have converted the line endings of a binary file."""

    def __init__(self) -> None:
        super().__init__(Code.INVALID, "the file is not text, and its line endings appear to have been converted, "
                                       "because the client sent no TYPE and ASCII mode is FTP's default; use binary "
                                       "mode (TYPE I)")


class ConversionDetector:
    """Examines one upload. The result does not depend on how it is split. `announced` is the size from ALLO."""

    def __init__(self, announced: int | None = None, *, allows_nul: bool = False) -> None:
        self._announced, self._allows_nul = announced, allows_nul
        self._size = 0
        self._head = self._last_cr = b""
        self._has_bare_lf = self._has_crlf = self._has_nul = self._has_control = self._has_high_bit = False

    @property
    def looks_converted(self) -> bool:
        """Whether the bytes so far may differ from those of the client's file."""
        return self._has_crlf and not self._has_bare_lf and self._size != self._announced

    def feed(self, piece: bytes | memoryview) -> None:
        """Takes the next bytes. It costs nothing after the first LF without a CR."""
        if self._has_bare_lf:
            return
        self._size += len(piece)
        self._head += piece[: len(_PDF) - len(self._head)]
        data = self._last_cr + piece
        self._last_cr = b"\r" if data.endswith(b"\r") else b""
        pairs = data.count(b"\r\n")
        self._has_bare_lf = data.count(b"\n") > pairs
        self._has_crlf |= pairs > 0
        self._has_nul |= b"\0" in data
        self._has_control |= any(byte in data for byte in _RARE_IN_TEXT)
        self._has_high_bit |= not data.isascii()

    def check(self) -> None:
        """Raises ConvertedBinary if the complete upload is a damaged binary file."""
        is_binary = ((self._has_nul and not self._allows_nul) or (self._has_control and self._has_high_bit)
                     or self._head == _PDF)
        if is_binary and self.looks_converted:
            raise ConvertedBinary

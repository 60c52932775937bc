"""Converts text in ASCII mode (TYPE A), without I/O. Lines end with CRLF on the network, and with LF in stored files.

The result does not depend on how the text is split into pieces. A CR that is not followed by LF is kept. Almost every
binary format has NUL bytes, and the conversion would damage such a file. They are therefore refused, unless
`allows_nul`: the records of mainframes may be padded with them.
"""

from __future__ import annotations

from raftmft.core.options import FTP_NUL_KEY
from raftmft.core.outcome import Code
from raftmft.files.errors import Refused


class NotText(Refused):
    """A file that is transferred in ASCII mode contains a NUL byte."""

    def __init__(self) -> None:
        super().__init__(
            Code.INVALID,
            "the file is not text, and ASCII mode would damage it; use binary mode "
            f"(TYPE I), or for text with NUL bytes, ask for the option {FTP_NUL_KEY}",
        )


class FromNetwork:
    """Replaces CRLF with LF."""

    def __init__(self, *, allows_nul: bool = False) -> None:
        self._allows_nul = allows_nul
        self._held = b""

    def convert(self, piece: bytes | memoryview) -> bytes:
        """Returns the converted text, which is at most one byte longer than the piece. Raises NotText."""
        text = _checked(self._held + piece, self._allows_nul)
        self._held = b"\r" if text.endswith(b"\r") else b""
        return text.removesuffix(b"\r").replace(b"\r\n", b"\n")

    def finish(self) -> bytes:
        """Returns what was held back at the end of the last piece."""
        return self._held


class ToNetwork:
    """Replaces LF with CRLF, unless a CR already precedes it."""

    def __init__(self, *, allows_nul: bool = False) -> None:
        self._allows_nul = allows_nul
        self._follows_cr = False

    def convert(self, piece: bytes | memoryview) -> bytes:
        """Returns the converted text. Raises NotText."""
        text = _checked(bytes(piece), self._allows_nul)
        converted = text.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n")
        if self._follows_cr and text.startswith(b"\n"):
            converted = converted[1:]
        if text:
            self._follows_cr = text.endswith(b"\r")
        return converted


def _checked(text: bytes, allows_nul: bool) -> bytes:
    if not allows_nul and b"\0" in text:
        raise NotText
    return text

"""Converts the character set and the line ends of a stream. The result does not depend on how the stream is split."""

from __future__ import annotations

import codecs
import re
import unicodedata
from bisect import bisect
from typing import cast

from raftmft.features.rules.actions.formats.charsets import NL, Charset, charset_of
from raftmft.node.egress.errors import Failed

NEWLINES = {"keep": "", "lf": "\n", "crlf": "\r\n", "cr": "\r", "nl": NL}
MAX_RECORD_CHARS = 32_760
_MAX_STEP_BYTES = 1 << 20
_SLICE_BYTES = 64 << 10
"""Bounds the time for which one operation on a string holds the GIL."""
_MAX_PADDED_CHARS = 4 << 20
_MAX_CHARACTER_BYTES = 4
_BOMS = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_MARKS = "\u0300-\u036f\u0653-\u0655\u1160-\u11ff\u3099\u309a"  # accents, and the parts of Arabic, Hangul and kana
_DECOMPOSED = re.compile(f"[^{_MARKS}][{_MARKS}]{{1,3}}")
_MAX_LETTER_CHARS = 4
_LAST_LETTER = re.compile(rf"[^\r\n{_MARKS}][{_MARKS}]*\Z")


class TextConverter:
    """Converts one file. An empty `newline` keeps the line ends, and a record length of 0 means lines.

    A missing character set is UTF-8, unless the source has a byte order mark. If both are missing, the file keeps its
    own. Callers pass at most `step_bytes` at a time, which bounds the output.
    """

    def __init__(
        self, source: Charset | None, target: Charset | None, newline: str, source_record: int, target_record: int
    ) -> None:
        self._is_declared = source is not None
        self._keeps_charset = not (source or target)
        default = cast(Charset, charset_of("latin-1" if self._keeps_charset else "utf-8"))
        self._source = source or default
        self._target = target or default
        self._newline = newline
        self._source_record = source_record
        self._target_record = target_record
        self.step_bytes = min(_MAX_STEP_BYTES, _MAX_PADDED_CHARS // (target_record or 1))
        self._has_begun = False
        self._undecoded = b""
        self._decoded = ""
        # The position of the next character, counted from 0.
        self._line = self._column = self._offset = 0

    def convert(self, data: bytes, is_last: bool = False) -> bytes:
        """Returns the next part of the result. Raises Failed with the position of what cannot be converted."""
        parts = [self._convert_slice(data[at : at + _SLICE_BYTES], False) for at in range(0, len(data), _SLICE_BYTES)]
        return b"".join([*parts, self._convert_slice(b"", True)] if is_last else parts)

    def _convert_slice(self, data: bytes, is_last: bool) -> bytes:
        self._undecoded += data
        if len(self._undecoded) < _MAX_CHARACTER_BYTES and not is_last:
            return b""
        bom = "" if self._has_begun else self._begin()
        data = self._undecoded
        try:
            text, used = self._source.codec.decode(data)
        except UnicodeDecodeError as error:
            text, used = self._source.codec.decode(data[: error.start])
        is_invalid = len(data) - used >= (1 if is_last else _MAX_CHARACTER_BYTES)
        if not (is_last or is_invalid) and (tail := self._unfinished(text)):
            text = text.removesuffix(tail)
            used = used - len(self._source.codec.encode(tail)[0])
        self._decoded = text
        # Text that the target can represent needs neither composing nor a search for a missing character.
        lines = self._with_lf(text)
        try:
            result = self._encoded(bom, text, lines)
            self._check(text, is_encodable=True)
        except UnicodeEncodeError:
            self._check(text := self._composed(text), is_encodable=False)
            lines = self._with_lf(text)
            result = self._encoded(bom, text, lines)
        if is_invalid:
            raise self._error(
                text,
                f"the byte 0x{data[used]:02X} is not valid {self._source.name}; set from= to the file's character set",
            )
        self._line, self._column = self._position_after(lines)
        self._offset = self._offset + used
        self._undecoded = data[used:]
        if is_last and self._column:
            if self._source_record:
                raise self._error(
                    "", f"the last record has fewer than {self._source_record} characters; check from_record="
                )
            result += self._target.codec.encode(" " * (self._target_record - self._column))[0]
        return result

    def _encoded(self, bom: str, text: str, lines: str) -> bytes:
        return self._target.codec.encode(bom + self._with_line_ends(text, lines))[0]

    def _begin(self) -> str:
        """Consumes the source's byte order mark, and returns that of the result."""
        self._has_begun = True
        if bom := next(filter(self._undecoded.startswith, _BOMS), b""):
            if self._is_declared and not _BOMS[bom].startswith(self._source.name):
                raise self._error(
                    "", f"the byte order mark is that of {_BOMS[bom]}, not of {self._source.name}; change from="
                )
            self._source = cast(Charset, charset_of(f"{_BOMS[bom]}-bom"))
            self._target = self._source if self._keeps_charset else self._target
            self._is_declared = True
            self._offset = len(bom)
            self._undecoded = self._undecoded[len(bom) :]
        elif self._undecoded and (name := self._source.name) in ("utf-16", "utf-32"):
            raise self._error("", f"the file has no byte order mark; set from={name}le or from={name}be")
        return "\ufeff" * self._target.has_bom

    @property
    def _composes(self) -> bool:
        """False for fixed-length records, whose fields would shift."""
        return self._source.name.startswith("utf") and not (self._target.name.startswith("utf") or self._source_record)

    def _unfinished(self, text: str) -> str:
        """Returns the end of the text if it may be half of a line end, or a letter whose accents follow."""
        letter = self._composes and _LAST_LETTER.search(text[-_MAX_LETTER_CHARS:])
        return letter[0] if letter else "\r" * text.endswith("\r")

    def _composed(self, text: str) -> str:
        """Joins letters and their separate accents, as macOS writes them, unless the target has them separately."""

        def composed(letter: re.Match[str]) -> str:
            try:
                self._target.codec.encode(letter[0])
            except UnicodeEncodeError:
                return unicodedata.normalize("NFC", letter[0])
            return letter[0]

        return _DECOMPOSED.sub(composed, text) if self._composes and not text.isascii() else text

    def _check(self, text: str, *, is_encodable: bool) -> None:
        """Raises Failed for the first character that cannot be converted."""
        faults = []
        marked = text.replace(NL, "\n") if self._source.is_ebcdic else text
        marked = marked.replace("\r", "\n")  # unlike _with_lf, this keeps the indexes
        try:
            if not is_encodable:
                self._target.codec.encode(marked)
        except UnicodeEncodeError as error:
            faults.append(
                (
                    error.start,
                    f"{self._target.name} has no character U+{ord(text[error.start]):04X}; "
                    "correct the file, or change charset=",
                )
            )
        if not self._is_declared and "\0" in text:
            faults.append(
                (text.index("\0"), "the file has a null byte, so it is binary or UTF-16; if it is text, set from=")
            )
        if self._source_record:
            if "\n" in marked:
                faults.append(
                    (marked.index("\n"), "the record contains a line end; if the file has lines, omit from_record=")
                )
        elif self._target_record:
            start = -self._column
            for line in (" " * self._column + marked).split("\n"):
                if len(line) > self._target_record:
                    faults.append(
                        (
                            start + self._target_record,
                            f"the line has more than {self._target_record} "
                            "characters; correct the file, or raise record=",
                        )
                    )
                    break
                start += len(line) + 1
        if faults:
            index, cause = min(faults)
            raise self._error(text[:index], cause)

    def _with_lf(self, text: str) -> str:
        """Returns the next text with LF at the end of each line or record."""
        if length := self._source_record:
            return "\n".join(text[max(0, at) : at + length] for at in range(-self._column, len(text) + 1, length))
        text = text.replace(NL, "\n") if self._source.is_ebcdic else text
        return text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text

    def _with_line_ends(self, text: str, lines: str) -> str:
        """`lines` is the same text after `_with_lf`."""
        if self._target_record:
            *complete, rest = (" " * self._column + lines).split("\n")
            return ("".join(line.ljust(self._target_record) for line in complete) + rest)[self._column :]
        if self._newline or self._source_record:
            return lines.replace("\n", self._newline or "\n")
        return text.replace(NL, "\n") if self._source.is_ebcdic and not self._target.is_ebcdic else text

    def _position_after(self, lines: str) -> tuple[int, int]:
        count = lines.count("\n")
        return self._line + count, len(lines.rpartition("\n")[2]) + (0 if count else self._column)

    def _error(self, before: str, cause: str) -> Failed:
        line, column = self._position_after(self._with_lf(before))
        text = self._decoded
        length = bisect(range(len(text)), len(before), key=lambda last: len(self._composed(text[: last + 1])))
        offset = self._offset + len(self._source.codec.encode(text[:length])[0])
        return Failed(
            f"{'record' if self._source_record else 'line'} {line + 1}, column {column + 1} (byte offset "
            f"{offset}): {cause}",
            final=True,
        )

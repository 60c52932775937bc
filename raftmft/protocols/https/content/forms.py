"""Extracts the one file of a multipart/form-data body (RFC 7578) as it arrives.

The end of the file is reported only after the whole form was read. A form that is cut, or has a second file, therefore
stores nothing. Memory is bounded by one piece of the body and MAX_ENVELOPE_BYTES.

python-multipart needs more CPU time, and ignores what follows the last boundary, which here reveals a truncated file.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from urllib.parse import unquote_to_bytes

from raftmft.files.limits import MAX_DATA
from raftmft.protocols.https.http.responses import HttpError

FORM_DATA = "multipart/form-data"
MAX_ENVELOPE_BYTES = 64 << 10
"""Limits everything in a form except for the content of its file."""
SNIFFED_BYTES = 256
_PARAMETER = re.compile(r';[ \t]*([\w*-]+)[ \t]*=[ \t]*(?:"((?:[^"\\]|\\.)*)"|([^;]*))')
_ENCODED_WORD = re.compile(r"=\?utf-8\?B\?([A-Za-z0-9+/=]*)\?=", re.IGNORECASE)
_FORM_START = re.compile(rb"\s*--[^\r\n]+\r?\nContent-(?:Disposition|Type):", re.IGNORECASE)


def media_type(content_type: str) -> str:
    """Returns a Content-Type in lower case, without its parameters."""
    return content_type.partition(";")[0].strip().lower()


def boundary_of(content_type: str) -> bytes:
    """Returns the boundary of a form, or b"" for any other body.

    `curl -F` appends the boundary to whatever type it is told to send. Other multipart types are files, such as emails.
    """
    kind = media_type(content_type)
    if kind != FORM_DATA and kind.startswith(("multipart/", "message/")):
        return b""
    return _parameters(content_type).get("boundary", "").encode("latin-1")


def check_not_a_form(beginning: bytes) -> None:
    """Raises HttpError if a body of the type FORM_DATA, but without a boundary, begins like a form.

    Programs that set the type by hand send either a plain file, or a form whose boundary they have overwritten.
    """
    if _FORM_START.match(beginning):
        raise _invalid("the form's Content-Type has no boundary; let the HTTP library set that header")


class Form:
    """Call `open`, and then `read` until it returns nothing. Both raise HttpError, and the errors of `read_body`."""

    def __init__(self, boundary: bytes, read_body: Callable[[], Awaitable[memoryview]]) -> None:
        self._delimiter = b"\r\n--" + boundary
        self._read_body = read_body
        self._buffer = b"\r\n"
        self._position = 0
        self._envelope_bytes = 0
        self.fields: list[tuple[str, str]] = []
        """The other fields so far. More may follow the file."""
        self.headers: dict[str, str] = {}
        """The headers of the file's part."""
        self.filename = b""
        """The name that the sender has given, without its directory. It is not validated."""

    async def open(self) -> None:
        """Reads up to the first byte of the file."""
        await self._take_through(self._delimiter)
        if (found := await self._next_file()) is None:
            raise _invalid("the form has no file; send a field with a file name, as with curl -F file=@NAME")
        self.headers, self.filename = found

    async def read(self) -> memoryview:
        """Returns the next piece of the file, at most MAX_DATA bytes. It is empty once, at the end of a valid form."""
        while (end := self._buffer.find(self._delimiter, self._position)) != self._position:
            if end < 0:
                end = len(self._buffer) - len(self._delimiter) + 1  # the rest may begin a delimiter
            if end > (start := self._position):
                self._position = min(end, start + MAX_DATA)
                return memoryview(self._buffer)[start : self._position]
            await self._fill()
        await self._take_through(self._delimiter)
        if await self._next_file() is not None:
            raise _several_files()
        return memoryview(b"")

    async def _next_file(self) -> tuple[dict[str, str], bytes] | None:
        """Reads from the end of a delimiter to the content of a file, or to the end of the body."""
        while True:
            while len(self._buffer) - self._position < 2:
                await self._fill()
            if self._buffer.startswith(b"--", self._position):
                await self._read_epilogue()
                return None
            headers = _parse_headers(await self._take_through(b"\r\n\r\n"))
            disposition = _parameters(headers.get("content-disposition", ""))
            if filename := _filename(disposition):
                return headers, re.split(rb"[/\\]", filename)[-1]
            if media_type(headers.get("content-type", "")) == "multipart/mixed":  # curl -F file=@a,b
                raise _several_files()
            value = await self._take_through(self._delimiter)
            if value and "filename" in disposition:  # without content, it is a browser's unused file input
                raise _invalid("a file in the form has an empty name; give it one")
            self.fields.append((disposition.get("name", ""), value.decode("utf-8", "replace")))

    async def _read_epilogue(self) -> None:
        """Accepts only white space after the last delimiter. Anything else means that the file has contained it."""
        rest = self._buffer[self._position + 2 :]
        while True:
            if rest.strip():
                raise _malformed()
            self._envelope_bytes += len(rest)
            self._check_envelope(0)
            if not (rest := bytes(await self._read_body())):
                return

    async def _take_through(self, marker: bytes) -> bytes:
        """Returns the bytes before the next marker, and skips that."""
        searched = 0
        while (end := self._buffer.find(marker, self._position + searched)) < 0:
            searched = max(0, len(self._buffer) - self._position - len(marker))
            self._check_envelope(searched)
            await self._fill()
        taken = self._buffer[self._position : end]
        self._position = end + len(marker)
        self._envelope_bytes += len(taken) + len(marker)
        self._check_envelope(0)
        return taken

    async def _fill(self) -> None:
        if not (piece := await self._read_body()):
            raise _invalid("the form ends before its closing boundary; send all of it, with CRLF line ends")
        self._buffer = self._buffer[self._position :] + piece
        self._position = 0

    def _check_envelope(self, more_bytes: int) -> None:
        if self._envelope_bytes + more_bytes > MAX_ENVELOPE_BYTES:
            raise HttpError(
                413,
                f"a form may have at most {MAX_ENVELOPE_BYTES} bytes besides its file; send the file "
                "with a file name, as with curl -F file=@NAME",
                "too_large",
            )


def _parse_headers(block: bytes) -> dict[str, str]:
    """Parses the rest of a delimiter's line, and the header lines after it."""
    padding, *lines = re.sub(r"\r\n[ \t]", " ", block.decode("latin-1")).split("\r\n")
    headers: dict[str, str] = {}
    for name, colon, value in (line.partition(":") for line in lines):
        if not colon or name.lower() in headers:
            raise _malformed()
        headers[name.lower()] = value.strip(" \t")
    if padding.strip(" \t") or "content-disposition" not in headers:
        raise _malformed()
    return headers


def _parameters(header: str) -> dict[str, str]:
    return {
        name.lower(): quoted.replace('\\"', '"') or plain.strip(" \t")
        for name, quoted, plain in _PARAMETER.findall(header)
    }


def _filename(disposition: dict[str, str]) -> bytes:
    """Returns the decoded name. .NET uses RFC 8187 or RFC 2047 beyond ASCII, and browsers encode a quote as %22."""
    extended = disposition.get("filename*", "").split("'", 2)
    if len(extended) == 3 and extended[0].lower() == "utf-8":
        return unquote_to_bytes(extended[2].encode("latin-1"))
    name = disposition.get("filename", "")
    if word := _ENCODED_WORD.fullmatch(name):
        with suppress(ValueError):
            return base64.b64decode(word[1])
    return name.replace("%22", '"').encode("latin-1")


def _several_files() -> HttpError:
    return _invalid("the form has more than one file, and none was stored; send each file in a request of its own")


def _malformed() -> HttpError:
    return _invalid("the form is malformed, or its file contains the boundary; let an HTTP library build the form")


def _invalid(message: str) -> HttpError:
    return HttpError(400, message, "invalid")

"""The outer framing of CMS messages (X.690 and RFC 5652), read and written as a stream.

ASN.1 libraries need a whole message in memory, so this module handles the tags and lengths around the content. It
cuts out the small structures for structures.py, and bounds their size, depth and number before pyasn1 sees them.

A parser is a generator that reads like the ASN.1 definition. It yields None when it needs more input, and otherwise
a piece of content. A length in the input never causes an allocation.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import NamedTuple

from raftmft.as2.errors import As2Error, LimitExceeded, Malformed, Modifier

type Buffer = bytes | memoryview
type Reading[T] = Generator[None, None, T]
type Content = Iterator[Buffer | None]

INTEGER = 0x02
OCTETS = 0x04
NULL = 0x05
OID = 0x06
UTC_TIME = 0x17
SEQUENCE = 0x30
SET = 0x31
CONSTRUCTED = 0x20
IMPLICIT_0 = 0x80
CONTEXT_0 = 0xA0
CONTEXT_1 = 0xA1
LONG_TAG = 0x1F
INDEFINITE = 0x80
END_OF_CONTENTS = b"\0\0"

# The content types, as encoded object identifiers.
DATA = bytes.fromhex("06092a864886f70d010701")
SIGNED = bytes.fromhex("06092a864886f70d010702")
ENVELOPED = bytes.fromhex("06092a864886f70d010703")
COMPRESSED = bytes.fromhex("060b2a864886f70d0109100109")
AUTH_ENVELOPED = bytes.fromhex("060b2a864886f70d0109100117")
KINDS = {SIGNED: "signed", ENVELOPED: "enveloped", AUTH_ENVELOPED: "enveloped", COMPRESSED: "compressed"}
KIND_BYTES = 32

MAX_PIECE_BYTES = 1 << 20
MAX_DEPTH = 24
MAX_LENGTH_BYTES = 8
MAX_OID_BYTES = 64
MAX_TRAILING_BYTES = 1024
MAX_ELEMENTS = 1000
MAX_STRUCTURE_BYTES = 128 << 10
"""These two limit everything in a message except its content."""
FREE_FRAGMENTS = 4096
MIN_FRAGMENT_BYTES = 64
"""The least average size of the content's fragments beyond the free ones. Each fragment costs the same CPU time."""


def opening(tag: int, *parts: bytes, rest: int) -> bytes:
    """Encodes the start of an element that consists of `parts` and `rest` further bytes."""
    body = b"".join(parts)
    length = len(body) + rest
    if length < 0x80:
        return bytes([tag, length]) + body
    count = (length.bit_length() + 7) // 8
    return bytes([tag, 0x80 | count]) + length.to_bytes(count) + body


def element(tag: int, *parts: bytes) -> bytes:
    """Encodes a complete element."""
    return opening(tag, *parts, rest=0)


def content_info(content_type: bytes, *fields: bytes, rest: int = 0) -> bytes:
    """Encodes a CMS message, except for its last `rest` bytes."""
    tagged = opening(CONTEXT_0, opening(SEQUENCE, *fields, rest=rest), rest=rest)
    return opening(SEQUENCE, content_type, tagged, rest=rest)


def content_kind(start: Buffer) -> str | None:
    """Returns the kind of CMS message that begins with these KIND_BYTES, if any."""
    if len(start) < 2 or start[0] != SEQUENCE:
        return None
    after_header = bytes(start[2 + max(start[1] - 0x80, 0) : KIND_BYTES])
    return next((kind for content_type, kind in KINDS.items() if after_header.startswith(content_type)), None)


def content(element: bytes) -> bytes:
    """Returns an element without its tag and length."""
    return element[2 + max(element[1] - 0x80, 0) :]


def split(data: bytes) -> list[bytes]:
    """Returns the elements inside the first element of `data`, unchecked. Raises As2Error, or IndexError if empty."""
    reader = Reader()
    reader.supply(data)
    try:
        next(reader.children(data[0], opaque=True))
    except StopIteration as end:
        return list(end.value)
    raise Malformed("an element is incomplete")


class Header(NamedTuple):
    """The start of an element. An indefinite length is None."""

    tag: int
    length: int | None
    encoded: bytes


class Container(NamedTuple):
    """An open element. If its length is indefinite, `end` is that of the element around it."""

    end: int
    indefinite: bool


class Reader:
    """A position in a stream of BER, and the elements that are open there."""

    def __init__(self) -> None:
        self._data = b""
        self._at = 0
        self._offset = 0
        self._open = [Container(1 << 64, False)]
        self._elements = 0
        self._structure_bytes = 0
        self._fragment_credit = FREE_FRAGMENTS * MIN_FRAGMENT_BYTES

    def supply(self, data: bytes) -> None:
        """Sets the next input. A parser asks for it only after it has used all earlier input."""
        self._offset += len(self._data)
        self._data = data
        self._at = 0

    def peek(self) -> Reading[int | None]:
        """Returns the next tag, or None at the end of the open element."""
        if not self._remaining():
            return None
        while self._at == len(self._data):
            yield None
        return self._data[self._at] or None

    def enter(self, tag: int) -> Reading[None]:
        """Opens a constructed element."""
        header = yield from self._structure_header()
        if header.tag != tag:
            raise Malformed(f"tag {header.tag:#04x} instead of {tag:#04x}")
        self._push(header)

    def leave(self) -> Reading[None]:
        """Skips the rest of the open element, and closes it."""
        while (yield from self.peek()):
            yield from self.element(opaque=True)
        if self._open[-1].indefinite:
            ended = self._remaining() >= 2 and (yield from self._take(2)) == END_OF_CONTENTS
        else:
            ended = not self._remaining()
        if not ended:
            raise Malformed("an element does not end where it should")
        self._open.pop()

    def element(self, opaque: bool = False) -> Reading[bytes]:
        """Returns the next element as it was sent. An `opaque` one is not checked inside, and must not be decoded."""
        header = yield from self._structure_header()
        if header.length is not None and (opaque or not header.tag & CONSTRUCTED):
            self._structure_bytes += header.length
            if self._structure_bytes > MAX_STRUCTURE_BYTES:
                raise LimitExceeded(f"more than {MAX_STRUCTURE_BYTES >> 10} KiB apart from the content")
            return header.encoded + (yield from self._take(header.length))
        self._push(header)
        parts = yield from self._rest(opaque)
        return header.encoded + b"".join(parts) + (END_OF_CONTENTS if header.length is None else b"")

    def children(self, tag: int, opaque: bool = False) -> Reading[list[bytes]]:
        """Returns the elements inside the next element."""
        yield from self.enter(tag)
        return (yield from self._rest(opaque))

    def string(self, tag: int = OCTETS) -> Content:
        """Yields the content of a string of any size, as at most one piece for each input."""
        fragments: list[Buffer] = []
        for _ in self._collect(tag, fragments):
            yield from _drain(fragments)
            yield None
        yield from _drain(fragments)

    def trailer(self) -> Reading[None]:
        """Accepts only filler after the message (see envelopes.py for the reason). It never returns."""
        for _ in range(MAX_TRAILING_BYTES):
            if (yield from self._take(1)) not in b"\r\n\t \0":
                break
        raise Malformed("other data follows its end")

    def _rest(self, opaque: bool = False) -> Reading[list[bytes]]:
        parts = []
        while (yield from self.peek()):
            parts.append((yield from self.element(opaque)))
        yield from self.leave()
        return parts

    def _collect(self, tag: int, fragments: list[Buffer]) -> Reading[None]:
        header = yield from self._header()
        if header.tag & ~CONSTRUCTED != tag:
            raise Malformed("the content is not a string")
        if header.length is not None and header.tag == tag:
            self._count_fragments(1, header.length)
            yield from self._read(header.length, fragments)
            return
        self._count_fragments(1, 0)
        self._push(header)
        while (yield from self.peek()):
            if not self._collect_run(fragments):
                yield from self._collect(OCTETS, fragments)
        yield from self.leave()

    def _collect_run(self, fragments: list[Buffer]) -> bool:
        """The fast path for consecutive fragments of one size, which is how streaming senders write content."""
        data = self._data
        start = self._at
        if data[start] != OCTETS or len(data) - start < MIN_FRAGMENT_BYTES:
            return False
        first = data[start + 1]
        header_bytes = 2 + max(first - 0x80, 0)
        header = data[start : start + header_bytes]
        length = first if first < 0x80 else int.from_bytes(header[2:])
        if length < MIN_FRAGMENT_BYTES or first > 0x80 + MAX_LENGTH_BYTES:
            return False
        step = header_bytes + length
        last = min(len(data), start + self._remaining()) - step
        at = start
        while at <= last and data[at : at + header_bytes] == header:
            fragments.append(data[at + header_bytes : at + step])
            at += step
        self._at = at
        self._count_fragments((at - start) // step, length)
        return at > start

    def _count_fragments(self, count: int, length: int) -> None:
        self._fragment_credit += count * (length - MIN_FRAGMENT_BYTES)
        if self._fragment_credit < 0:
            raise LimitExceeded(f"too many fragments of less than {MIN_FRAGMENT_BYTES} bytes")

    def _structure_header(self) -> Reading[Header]:
        self._elements += 1
        if self._elements > MAX_ELEMENTS:
            raise LimitExceeded(f"more than {MAX_ELEMENTS} elements")
        header = yield from self._header()
        if header.tag == OID and (header.length or 0) > MAX_OID_BYTES:
            raise LimitExceeded(f"an object identifier of more than {MAX_OID_BYTES} bytes")
        return header

    def _header(self) -> Reading[Header]:
        if not (yield from self.peek()):
            raise Malformed("an element is missing")
        encoded = yield from self._take(2)
        tag, first = encoded
        if (
            tag & LONG_TAG == LONG_TAG
            or first > 0x80 + MAX_LENGTH_BYTES
            or (first == INDEFINITE and not tag & CONSTRUCTED)
        ):
            raise Malformed("an invalid tag or length")
        length = None if first == INDEFINITE else first
        if first > 0x80:
            encoded += yield from self._take(first - 0x80)
            length = int.from_bytes(encoded[2:])
        if (length or 0) > self._remaining():
            raise Malformed("an element is longer than the element around it")
        return Header(tag, length, encoded)

    def _push(self, header: Header) -> None:
        if len(self._open) > MAX_DEPTH:
            raise LimitExceeded(f"more than {MAX_DEPTH} levels of nesting")
        end = self._open[-1].end if header.length is None else self._offset + self._at + header.length
        self._open.append(Container(end, header.length is None))

    def _remaining(self) -> int:
        return self._open[-1].end - self._offset - self._at

    def _take(self, count: int) -> Reading[bytes]:
        parts: list[Buffer] = []
        yield from self._read(count, parts)
        return b"".join(parts)

    def _read(self, count: int, parts: list[Buffer]) -> Reading[None]:
        while count:
            while self._at == len(self._data):
                yield None
            part = self._data[self._at : self._at + count]
            parts.append(part)
            self._at += len(part)
            count -= len(part)


def _drain(fragments: list[Buffer]) -> Iterator[bytes]:
    if fragments:
        piece = b"".join(fragments)
        fragments.clear()
        yield piece


class Decoder:
    """Reads one CMS message. Its content is unchecked until `finish` has returned. Any error is final."""

    SUBJECT: str
    MODIFIER: Modifier
    CONTENT_TYPES: tuple[bytes, ...]

    def __init__(self) -> None:
        self._reader = Reader()
        self._parser = self._parse()
        self._complete = False

    def feed(self, data: Buffer) -> Iterator[Buffer]:
        """Yields the content that `data` completes. The caller must exhaust the iterator."""
        try:
            for start in range(0, len(data), MAX_PIECE_BYTES):
                self._reader.supply(bytes(data[start : start + MAX_PIECE_BYTES]))
                while (piece := next(self._parser, None)) is not None:
                    if piece:
                        yield piece
        except Malformed as error:
            self._complete = False
            raise self._damaged(error.reason) from None
        except LimitExceeded as error:
            raise LimitExceeded(f"{self.SUBJECT} exceeds a limit: {error.reason}", self.MODIFIER) from None

    def finish(self) -> None:
        """Raises As2Error unless the message was complete and valid."""
        if not self._complete:
            raise self._damaged("it is incomplete")

    def _damaged(self, cause: str) -> As2Error:
        return As2Error(f"{self.SUBJECT} is damaged ({cause}): ask the partner to send it again", self.MODIFIER)

    def _parse(self) -> Content:
        reader = self._reader
        yield from reader.enter(SEQUENCE)
        content_type = yield from reader.element()
        if content_type not in self.CONTENT_TYPES:
            raise Malformed("it has another CMS content type")
        yield from reader.enter(CONTEXT_0)
        yield from reader.enter(SEQUENCE)
        yield from reader.element()  # The version adds nothing to the tags.
        yield from self._fields(reader, content_type)
        for _ in range(3):
            yield from reader.leave()
        self._complete = True
        yield from reader.trailer()

    def _fields(self, reader: Reader, content_type: bytes) -> Content:
        """Reads the fields after the version."""
        raise NotImplementedError


def encapsulated_content(reader: Reader) -> Content:
    """Yields the content of an EncapsulatedContentInfo. That of a detached signature is empty."""
    yield from reader.enter(SEQUENCE)
    if (yield from reader.element()) != DATA:
        raise Malformed("its content is not of the type data")
    if (yield from reader.peek()):
        yield from reader.enter(CONTEXT_0)
        if (yield from reader.peek()):
            yield from reader.string()
        yield from reader.leave()
    yield from reader.leave()

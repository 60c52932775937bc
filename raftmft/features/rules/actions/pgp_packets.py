"""Streaming parsers for the packet structure of OpenPGP messages (RFC 9580, sections 4.2 and 10.3). No cryptography.

`gpg --decrypt` removes every CR from data that is marked as text, and no option prevents that. `gpg --unwrap` instead
writes the decrypted packets unchanged, so `read_content` can take the exact bytes from the literal packet.

However, `gpg --unwrap` also copies whatever follows the encrypted packet to its output, and still reports a good MDC.
It must therefore only get input that has passed through `EncryptedMessage`.
"""

from __future__ import annotations

import bz2
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from functools import partial

import trio

from raftmft.node.egress.errors import Failed
from raftmft.node.egress.running import Sink

BLOCK_BITS = 18
BLOCK_BYTES = 1 << BLOCK_BITS
MAX_PACKETS = 1000
MAX_NESTING = 4
MAX_FETCHES_PER_CHECKPOINT = 256
MAX_OVERHEAD_FACTOR = 2
MAX_OVERHEAD_BYTES = 16 << 20
"""A compressed packet may expand to MAX_OVERHEAD_FACTOR times the content delivered so far, plus this much. The limits
on the result do not cover padding and other data that is decompressed only to be discarded.
"""

DAMAGED = "the PGP message was manipulated, truncated or damaged; ask the sender to send it again, in binary mode"
NOT_PGP = "the file is not a PGP message; check what the sender uploads, or narrow the rule with --names"
NOT_ENCRYPTED = "the file is not encrypted (it may be only signed, or a key); ask the sender to encrypt it"
EXTRA_DATA = (
    "the file contains other data before or after the encrypted message, so it may have been manipulated; "
    "ask the sender for one message per file"
)
TOO_MUCH_PADDING = (
    "the PGP message expands to far more data than the file that it contains; ask the sender to send "
    "it again without padding"
)

_SIGNATURE = 2
_ONE_PASS_SIGNATURE = 4
_COMPRESSED = 8
_LITERAL = 11
_SESSION_KEYS = (1, 3)
_WITHOUT_MDC = 9
_WITH_MDC = 18
_AEAD = 20
_ENCRYPTED = (_WITHOUT_MDC, _WITH_MDC, _AEAD)
_KEYS = (5, 6)
_MARKER = 10
_PADDING = 21
_IGNORED = (_MARKER, _PADDING, *range(40, 64))  # tags from 40 are not critical
_ZIP = 1
_ZLIB = 2
_BZIP2 = 3


class MalformedMessage(Failed):
    """The packets do not form an acceptable message."""

    def __init__(self, text: str = DAMAGED) -> None:
        super().__init__(text, final=True)


class Reader:
    """A buffered stream. `fetch` returns the next piece, or b"" at the end."""

    def __init__(self, fetch: Callable[[], Awaitable[bytes]]) -> None:
        self._fetch = fetch
        self._buffer = bytearray()
        self._has_ended = False
        self._fetches = 0

    @classmethod
    def of(cls, pieces: AsyncIterator[bytes]) -> Reader:
        async def fetch() -> bytes:
            async for piece in pieces:
                if piece:
                    return piece
            return b""

        return cls(fetch)

    async def peek(self, size: int) -> bytes:
        """Returns `size` bytes without consuming them; fewer only at the end."""
        while len(self._buffer) < size and not self._has_ended:
            piece = await self._fetch()
            self._buffer += piece
            self._has_ended = not piece
            self._fetches += 1
            if self._fetches % MAX_FETCHES_PER_CHECKPOINT == 0:  # tiny chunks must not block the event loop
                await trio.lowlevel.checkpoint()
        return bytes(self._buffer[:size])

    async def read(self, size: int = BLOCK_BYTES) -> bytes:
        """Returns `size` bytes; fewer only at the end."""
        data = await self.peek(size)
        del self._buffer[:size]
        return data

    async def read_exactly(self, size: int) -> bytes:
        if len(data := await self.read(size)) < size:
            raise MalformedMessage
        return data

    async def read_number(self, size: int = 1) -> int:
        return int.from_bytes(await self.read_exactly(size))

    async def is_at_end(self) -> bool:
        return not await self.peek(1)

    async def skip_rest(self) -> None:
        while await self.read():
            pass


def starts_with_packet(start: bytes) -> bool:
    """Whether these first bytes look like binary OpenPGP data, as opposed to armor or any other file."""
    known = (*_SESSION_KEYS, *_ENCRYPTED, *_KEYS, _SIGNATURE, _ONE_PASS_SIGNATURE, _COMPRESSED, _LITERAL, _MARKER)
    return bool(start) and start[0] >= 0x80 and _tag_of(start[0]) in known


class EncryptedMessage:
    """A binary message. Once its packets are read, `is_protected` says whether it has an MDC or uses AEAD. The status
    lines cannot tell: those of gpg 2.2.40 describe an AEAD message like an unprotected one.
    """

    def __init__(self, source: Reader) -> None:
        self._source = source
        self.is_protected = True

    async def packets(self) -> AsyncGenerator[bytes]:
        """Yields the session keys and the one encrypted packet. The last piece is withheld until it is certain that
        nothing follows. Raises MalformedMessage.
        """
        source = self._source
        if not starts_with_packet(await source.peek(1)):  # gpg --dearmor starts clear-signed text with a private tag
            raise MalformedMessage(NOT_ENCRYPTED)
        for _ in range(MAX_PACKETS):
            tag, body = await _next_packet(source)
            if tag in _ENCRYPTED:
                break
            if tag in _SESSION_KEYS:
                yield await _small_packet(tag, body)
            elif tag in _IGNORED:
                await body.skip_rest()
            else:
                raise MalformedMessage(await _explain_unencrypted(tag, body, source))
        else:
            raise MalformedMessage
        self.is_protected = tag != _WITHOUT_MDC
        yield _header(tag)
        block = await body.read()
        while not await body.is_at_end():
            yield _chunk(block, is_last=False)
            block = await body.read()
        for _ in range(MAX_PACKETS):
            if await source.is_at_end():
                yield _chunk(block, is_last=True)
                return
            if await source.peek(1) != _header(_PADDING):
                break
            await (await _next_packet(source))[1].skip_rest()
        raise MalformedMessage(EXTRA_DATA)


async def read_content(source: Reader, data_sink: Sink, packet_sink: Sink | None) -> bool:
    """Parses decrypted packets, and returns whether they include a signature. `data_sink` gets the exact content of the
    one literal packet. `packet_sink` gets that packet and the signatures, uncompressed, for `gpg --verify`: what is
    verified is thus what is delivered. Raises MalformedMessage.
    """
    tags: list[int] = []
    delivered_bytes = 0

    async def deliver(data: bytes) -> None:
        nonlocal delivered_bytes
        delivered_bytes += len(data)
        await data_sink(data)

    def max_expanded_bytes() -> int:
        return MAX_OVERHEAD_FACTOR * delivered_bytes + MAX_OVERHEAD_BYTES

    async def read_packets(stream: Reader, depth: int) -> None:
        while not await stream.is_at_end():
            tag, body = await _next_packet(stream)
            if tag == _LITERAL and _LITERAL in tags:
                raise MalformedMessage(EXTRA_DATA)
            tags.append(tag)
            if len(tags) > MAX_PACKETS:
                raise MalformedMessage
            if tag == _LITERAL:
                await _read_literal(body, deliver, packet_sink)
            elif tag == _COMPRESSED and depth < MAX_NESTING:
                await read_packets(await _decompressed(body, max_expanded_bytes), depth + 1)
                await body.skip_rest()  # some programs pad after the end of the compressed stream
            elif tag in (_SIGNATURE, _ONE_PASS_SIGNATURE, *_IGNORED):
                if packet_sink and tag not in _IGNORED:
                    await packet_sink(await _small_packet(tag, body))
                await body.skip_rest()
            else:
                raise MalformedMessage

    await read_packets(source, 0)
    if _LITERAL not in tags:
        raise MalformedMessage
    return _SIGNATURE in tags


async def _read_literal(body: Reader, data_sink: Sink, packet_sink: Sink | None) -> None:
    block = await body.read()
    # The data follows a format byte, the length of the name, the name and a four-byte date.
    if len(block) < 2 or len(block) < (data_start := 2 + block[1] + 4):
        raise MalformedMessage
    if packet_sink:
        await packet_sink(_header(_LITERAL))
    while block:
        if data := block[data_start:]:
            await data_sink(data)
        if packet_sink:
            await packet_sink(_chunk(block, is_last=await body.is_at_end()))
        block = await body.read()
        data_start = 0


async def _explain_unencrypted(tag: int, body: Reader, source: Reader) -> str:
    """Returns the error for a file in which this packet precedes any encrypted one."""
    for _ in range(MAX_PACKETS):
        if tag in (*_SESSION_KEYS, *_ENCRYPTED):
            return EXTRA_DATA
        try:
            await body.skip_rest()
            if await source.is_at_end():
                break
            tag, body = await _next_packet(source)
        except MalformedMessage:
            return NOT_PGP
    return NOT_ENCRYPTED


def _tag_of(first_byte: int) -> int:
    return first_byte & 0x3F if first_byte & 0x40 else (first_byte >> 2) & 0x0F


async def _next_packet(source: Reader) -> tuple[int, Reader]:
    """Returns the tag and the body, which must be consumed before `source` is used again."""
    first_byte = await source.read_number()
    if first_byte < 0x80:
        raise MalformedMessage
    if first_byte & 0x40:
        remaining, is_partial = await _read_length(source)
    elif first_byte & 3 == 3:  # legacy format, indeterminate length
        return _tag_of(first_byte), source
    else:
        remaining = await source.read_number(1 << (first_byte & 3))
        is_partial = False

    async def fetch() -> bytes:
        nonlocal remaining, is_partial
        if not remaining and is_partial:
            remaining, is_partial = await _read_length(source)
        piece = await source.read_exactly(min(remaining, BLOCK_BYTES))
        remaining -= len(piece)
        return piece

    return _tag_of(first_byte), Reader(fetch)


async def _read_length(source: Reader) -> tuple[int, bool]:
    """Returns the length of a chunk, and whether another chunk follows it."""
    first = await source.read_number()
    if first < 192:
        return first, False
    if first < 224:
        return ((first - 192) << 8) + await source.read_number() + 192, False
    if first < 255:
        return 1 << (first & 0x1F), True
    return await source.read_number(4), False


def _header(tag: int) -> bytes:
    return bytes([0xC0 | tag])


def _chunk(block: bytes, *, is_last: bool) -> bytes:
    """Prefixes the length. Every block but the last has BLOCK_BYTES."""
    return (b"\xff" + len(block).to_bytes(4) if is_last else bytes([224 + BLOCK_BITS])) + block


async def _small_packet(tag: int, body: Reader) -> bytes:
    block = await body.read()
    if not await body.is_at_end():
        raise MalformedMessage
    return _header(tag) + _chunk(block, is_last=True)


async def _decompressed(body: Reader, max_bytes: Callable[[], int]) -> Reader:
    """Decompresses one block at a time, so that memory use does not depend on the compression ratio."""
    algorithm = await body.read_number()
    if algorithm == 0:
        return body
    if algorithm not in (_ZIP, _ZLIB, _BZIP2):
        raise MalformedMessage
    window_bits = -zlib.MAX_WBITS if algorithm == _ZIP else zlib.MAX_WBITS
    decompressor = bz2.BZ2Decompressor() if algorithm == _BZIP2 else zlib.decompressobj(window_bits)
    expanded_bytes = 0

    async def fetch() -> bytes:
        nonlocal expanded_bytes
        while not decompressor.eof:
            if isinstance(decompressor, bz2.BZ2Decompressor):
                data = await body.read() if decompressor.needs_input else b""
            else:
                data = decompressor.unconsumed_tail or await body.read()
            try:
                piece = await trio.to_thread.run_sync(partial(decompressor.decompress, data, BLOCK_BYTES))
            except OSError, zlib.error:
                raise MalformedMessage from None
            expanded_bytes += len(piece)
            if expanded_bytes > max_bytes():
                raise MalformedMessage(TOO_MUCH_PADDING)
            if piece or (not data and await body.is_at_end()):
                return piece
        return b""

    return Reader(fetch)

"""CMS CompressedData (RFC 3274), as streams."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from functools import partial

from raftmft.as2 import ber
from raftmft.as2.algorithms import Buffer
from raftmft.as2.errors import LimitExceeded, Malformed, Modifier
from raftmft.as2.structures import Algorithm, encode_integer

ZLIB = "1.2.840.113549.1.9.16.3.8"
INPUT_STEP_BYTES = 64 << 10
"""zlib copies its unused input after each piece of output, so it gets little at a time."""
OUTPUT_STEP_BYTES = 256 << 10
FREE_BYTES = 64 << 20
MAX_RATIO = 500
"""Applies to the content beyond FREE_BYTES, because small documents can reach the 1,000:1 that zlib allows."""

Deflater = partial(zlib.compressobj, 3)
"""At this level, zlib compresses even zeros only 230:1, so another cluster accepts every file."""


def header(deflated_size: int) -> bytes:
    """Returns all of a message that precedes the output of a Deflater. Nothing follows that output."""
    string = ber.opening(ber.CONTEXT_0, ber.opening(ber.OCTETS, rest=deflated_size), rest=deflated_size)
    content = ber.opening(ber.SEQUENCE, ber.DATA, string, rest=deflated_size)
    return ber.content_info(ber.COMPRESSED, encode_integer(0), Algorithm(ZLIB).encode(), content, rest=deflated_size)


class Decompressor(ber.Decoder):
    """Yields at most `max_bytes` of content. Each piece is inflated only when the caller asks for it."""

    SUBJECT = "the compressed message"
    MODIFIER = Modifier.DECOMPRESSION_FAILED
    CONTENT_TYPES = (ber.COMPRESSED,)

    def __init__(self, max_bytes: int) -> None:
        super().__init__()
        self._max_bytes = max_bytes
        self._inflater = zlib.decompressobj()
        self._input_bytes = 0
        self._output_bytes = 0

    def _fields(self, reader: ber.Reader, content_type: bytes) -> ber.Content:
        if Algorithm.decode((yield from reader.element())).oid != ZLIB:
            raise Malformed("its algorithm is not zlib")
        for piece in ber.encapsulated_content(reader):
            if piece is None:
                yield None
                continue
            for start in range(0, len(piece), INPUT_STEP_BYTES):
                yield from self._inflate(memoryview(piece)[start : start + INPUT_STEP_BYTES])
        if not self._inflater.eof:
            raise Malformed("its zlib stream is incomplete")

    def _inflate(self, data: Buffer) -> Iterator[bytes]:
        self._input_bytes += len(data)
        while True:
            try:
                piece = self._inflater.decompress(data, OUTPUT_STEP_BYTES)
            except zlib.error:
                raise Malformed("its zlib stream is invalid") from None
            if self._inflater.unused_data:
                raise Malformed("other data follows its zlib stream")
            data = self._inflater.unconsumed_tail
            self._output_bytes += len(piece)
            if self._output_bytes > self._max_bytes:
                raise LimitExceeded("its content is too large; raise the partner's --max-size to accept it")
            if self._output_bytes > FREE_BYTES + MAX_RATIO * (self._input_bytes - len(data)):
                raise LimitExceeded(f"it expands more than {MAX_RATIO} times; ask the partner to send it uncompressed")
            if not piece and not data:
                return
            yield piece

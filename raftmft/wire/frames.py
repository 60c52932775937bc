"""Length-prefixed msgpack frames: a big-endian u32 length, followed by one msgpack value.

The module does no I/O: the caller feeds in bytes and takes out values. An oversized frame or invalid msgpack raises
FrameError. The connection must then be dropped, because the frame boundaries are lost.
"""

from __future__ import annotations

import struct
from typing import Any

import msgpack

LENGTH = struct.Struct(">I")
MAX_FRAME = 8 << 20
NONSENSE = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError)
"""The exceptions that a request handler may raise for malformed arguments, as int(infinity) does. The request is
refused, and the link stays open.
"""


class FrameError(ValueError):
    """The peer sent invalid data. The message is one line and never quotes that data."""


def encode(value: object) -> bytes:
    """Returns the frame for `value`. Tuples become lists. Raises TypeError for a type that msgpack does not support."""
    body: bytes = msgpack.packb(value, use_bin_type=True)
    return LENGTH.pack(len(body)) + body


def unpack(body: bytes | memoryview, max_bytes: int = MAX_FRAME) -> Any:
    """Decodes one msgpack value from an untrusted body. Raises FrameError for invalid data, extension types, deep
    nesting, map keys that are neither text nor bytes, and strings of more than `max_bytes`.

    Integer keys are refused because their hashes are predictable, so an attacker could make building a dict quadratic.
    """
    try:
        return msgpack.unpackb(
            body, raw=False, strict_map_key=True, max_ext_len=0, max_str_len=max_bytes, max_bin_len=max_bytes
        )
    except Exception as error:  # msgpack raises ValueError, its own errors and UnicodeDecodeError for bad bytes
        raise FrameError(f"not a msgpack value ({type(error).__name__})") from None


class FrameReader:
    """Splits a byte stream into values. It buffers at most one incomplete frame of up to `max_frame` bytes."""

    def __init__(self, max_frame: int = MAX_FRAME) -> None:
        self._buffer = bytearray()
        self._max_frame = max_frame

    def feed(self, data: bytes | bytearray | memoryview) -> list[Any]:
        """Adds bytes and returns the values that are now complete. Raises FrameError."""
        buffer = self._buffer
        if buffer:  # usually, the data begins with a frame and need not be copied
            buffer += data
            data = buffer
        values = []
        offset = 0
        size = len(data)
        with memoryview(data) as view:
            while size - offset >= 4:
                (length,) = LENGTH.unpack_from(view, offset)
                if length > self._max_frame:
                    raise FrameError(f"a frame of {length} bytes is over the limit of {self._max_frame}")
                end = offset + 4 + length
                if size < end:
                    break
                values.append(unpack(view[offset + 4 : end]))
                offset = end
        if data is buffer:
            del buffer[:offset]
        elif offset < size:
            buffer += data[offset:]
        return values

"""The basic fields of SFTP packets: integers, length-prefixed strings and the packet frame."""

from __future__ import annotations

import struct

U32 = struct.Struct(">I")
HEAD = struct.Struct(">BI")


class Truncated(Exception):
    """A string extends beyond the end of its packet."""


def string(body: memoryview, offset: int) -> tuple[bytes, int]:
    """Returns the string at `offset` and the offset after it. Raises Truncated or struct.error if it is incomplete."""
    (length,) = U32.unpack_from(body, offset)
    offset += 4
    end = offset + length
    if end > len(body):
        raise Truncated
    return bytes(body[offset:end]), end


def pack(data: bytes) -> bytes:
    """Encodes a string as a 32-bit length followed by the bytes."""
    return U32.pack(len(data)) + data


def packet(body: bytes) -> bytes:
    """Returns a packet with this body."""
    return U32.pack(len(body)) + body

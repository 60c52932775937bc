"""Builds zip archives record by record, so that a test can give them any name or any wrong value."""

from __future__ import annotations

import struct
import zlib
from dataclasses import dataclass


@dataclass
class Item:
    """An entry. `size`, `crc` and `offset` replace the true values in the central directory."""

    name: bytes
    data: bytes = b"data"
    method: int = 8
    flags: int = 0
    mode: int = 0o100644
    extra: bytes = b""
    size: int | None = None
    crc: int | None = None
    offset: int | None = None


def archive(*items: Item | bytes, comment: bytes = b"") -> bytes:
    """A name stands for a small file, or for a directory if it ends with a slash."""
    body, directory = b"", b""
    for item in items:
        if isinstance(item, bytes):
            item = Item(item, b"", 0, mode=0o40755) if item.endswith((b"/", b"\\")) else Item(item)
        packed = zlib.compress(item.data, 1, wbits=-15) if item.method else item.data
        crc, size, offset = (true if given is None else given for true, given in (
            (zlib.crc32(item.data), item.crc), (len(item.data), item.size), (len(body), item.offset)))
        common = struct.pack("<HHHIIIIH", 20, item.flags, item.method, 0, crc, len(packed), size, len(item.name))
        body += b"PK\3\4" + common + b"\0\0" + item.name + packed
        directory += (b"PK\1\2\x14\3" + common + struct.pack("<H6xII", len(item.extra), item.mode << 16, offset)
                      + item.name + item.extra)
    return body + directory + struct.pack("<4s4xHHIIH", b"PK\5\6", len(items), len(items), len(directory), len(body),
                                          len(comment)) + comment


def unicode_path(stored: bytes, name: str) -> bytes:
    """Info-ZIP's extra field with the UTF-8 form of a name."""
    return struct.pack("<HHBI", 0x7075, 5 + len(name.encode()), 1, zlib.crc32(stored)) + name.encode()

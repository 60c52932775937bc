"""Builds zip archives record by record, so that a test can give them any name or any wrong value."""

from __future__ import annotations

import shutil
import struct
import subprocess
import tempfile
import zlib
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.features.rules.actions.zip_paths import listing_of
from raftmft.features.rules.actions.zip_reader import ZipReader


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
    body = b""
    directory = b""
    for item in items:
        if isinstance(item, bytes):
            item = Item(item, b"", 0, mode=0o40755) if item.endswith((b"/", b"\\")) else Item(item)
        packed = zlib.compress(item.data, 1, wbits=-15) if item.method else item.data
        crc, size, offset = (
            true if given is None else given
            for true, given in (
                (zlib.crc32(item.data), item.crc),
                (len(item.data), item.size),
                (len(body), item.offset),
            )
        )
        common = struct.pack("<HHHIIIIH", 20, item.flags, item.method, 0, crc, len(packed), size, len(item.name))
        body += b"PK\3\4" + common + b"\0\0" + item.name + packed
        directory += (
            b"PK\1\2\x14\3"
            + common
            + struct.pack("<H6xII", len(item.extra), item.mode << 16, offset)
            + item.name
            + item.extra
        )
    return (
        body
        + directory
        + struct.pack("<4s4xHHIIH", b"PK\5\6", len(items), len(items), len(directory), len(body), len(comment))
        + comment
    )


async def unpacked(data, encoding="cp437", most=10, password=""):
    """Maps each path to its content, or to None for a directory."""

    async def chunks(skip):
        for start in range(skip * CHUNK_SIZE, len(data), CHUNK_SIZE):
            yield data[start : start + CHUNK_SIZE]

    async with aclosing(ZipReader(chunks, len(data))) as reader:
        listing = await listing_of(await reader.entries(most, password), encoding, most)
        found = {path.decode(): None for path in listing.directories}
        for path, entry in listing.files.items():
            pieces = [piece async for piece in reader.read(entry)]
            assert all(0 < len(piece) <= CHUNK_SIZE for piece in pieces)
            found[path.decode()] = b"".join(pieces)
        return found


def seven_zip(files: dict[str, bytes], options: str) -> bytes:
    """Returns the archive that 7-Zip makes of these files."""
    if not (program := shutil.which("7zz") or shutil.which("7z")):
        pytest.skip("7zz is missing")
    with tempfile.TemporaryDirectory() as directory:
        for name, data in files.items():
            Path(directory, name).write_bytes(data)
        subprocess.run([program, "a", "-bso0", "-mx1", *options.split(), "out.zip", *files], cwd=directory, check=True)
        return Path(directory, "out.zip").read_bytes()


def unicode_path(stored: bytes, name: str) -> bytes:
    """Info-ZIP's extra field with the UTF-8 form of a name."""
    return struct.pack("<HHBI", 0x7075, 5 + len(name.encode()), 1, zlib.crc32(stored)) + name.encode()

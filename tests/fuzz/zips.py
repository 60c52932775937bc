"""The zip archives that a partner uploads."""

from __future__ import annotations

import struct
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

import trio

from raftmft.core.names import check_path
from raftmft.features.rules.actions.zip_paths import listing_of
from raftmft.features.rules.actions.zip_reader import BadArchive, ZipReader
from tests.fuzz.target import Target, refused
from tests.support.rules.archives import Item, archive, unicode_path

MAX_ENTRIES = 20


def run(data: bytes) -> None:
    """BadArchive is the only refusal. All paths are valid, and no entry yields more than it declares."""
    refused(lambda: trio.run(_unpack, data), BadArchive)


async def _unpack(data: bytes) -> None:
    async def chunks(_skip: int) -> AsyncGenerator[bytes]:
        yield data

    async with aclosing(ZipReader(chunks, len(data))) as reader:
        entries = await reader.entries(MAX_ENTRIES, "password" * (b"AE" in data))
        listing = await listing_of(entries, "cp932", MAX_ENTRIES)
        for path in (*listing.directories, *listing.files):
            check_path(tuple(path.split(b"/")))
            assert b"\\" not in path and path.rpartition(b"/")[0] in (b"", *listing.directories)
        for entry in listing.files.values():
            assert sum([len(piece) async for piece in reader.read(entry)]) == entry.size


def seeds() -> Sequence[bytes]:
    return [
        archive(),
        archive(b"d/", b"d/a", Item(b"b", method=0), b"__MACOSX/._b", comment=b"hello"),
        archive(b"d\\\x95\x5c", Item(b"?", extra=unicode_path(b"?", "\u20ac"))),
        archive(Item(b"deflate64", b"data" * 20 + bytes(range(99)), method=9)),
        archive(Item(b"aes", bytes(range(40)), 99, 1, extra=struct.pack("<HHH2sBH", 0x9901, 7, 2, b"AE", 3, 8))),
        archive(Item(b"wide", size=0xFFFFFFFF, offset=0xFFFFFFFF, extra=struct.pack("<HHQQ", 1, 16, 4, 0))),
    ]


TARGETS = (Target("zip", "zip archives and the names in them", run, seeds),)

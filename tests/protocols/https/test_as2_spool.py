"""A spool returns what was written, from memory, the page cache and the disk."""

import asyncio
import os
from contextlib import closing

import pytest

from raftmft.protocols.https.as2.spool import MAX_CACHED_BYTES, MEMORY_BYTES, Spool

pytestmark = pytest.mark.slow


def content_of(spool: Spool) -> bytes:
    async def read() -> bytes:
        return b"".join([bytes(piece) async for piece in spool.pieces()])

    return asyncio.run(read())


@pytest.mark.parametrize("size", [0, 1, MEMORY_BYTES, MEMORY_BYTES + 1, MAX_CACHED_BYTES + 3 * MEMORY_BYTES + 7])
def test_content_can_be_read_twice_and_has_no_name(tmp_path, size: int) -> None:
    content = os.urandom(size)
    step = 700_001
    with closing(Spool(str(tmp_path))) as spool:
        for start in range(0, size, step):
            spool.write(content[start : start + step])
        assert content_of(spool) == content_of(spool) == content
        assert (spool.size, os.listdir(tmp_path)) == (size, [])


def test_a_short_read_is_an_error(tmp_path, monkeypatch) -> None:
    with closing(Spool(str(tmp_path))) as spool:
        spool.write(bytes(2 * MEMORY_BYTES))
        monkeypatch.setattr(os, "preadv", lambda *_: 4096)
        with pytest.raises(OSError, match="incomplete"):
            content_of(spool)

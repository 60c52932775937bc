"""Appends that bypass the page cache produce the same segments as any others."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

import pytest
from blake3 import blake3

from raftmft.store import format
from raftmft.store.errors import StoreBroken, StoreFull
from raftmft.store.format import MAX_CHUNK
from raftmft.store.writer import SegmentWriter

pytestmark = pytest.mark.slow


def chunks_of(*sizes: int) -> list[tuple[bytes, bytes]]:
    return [(blake3(data).digest(), data) for data in map(os.urandom, sizes)]


def fail_direct_writes(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def fail(*_: object) -> int:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "pwrite", fail)
    monkeypatch.setattr(fcntl, "fcntl", lambda *_: 0)


@pytest.mark.parametrize("is_supported", [True, False])
def test_direct_and_cached_appends_write_the_same_bytes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_supported: bool
) -> None:
    batches = [
        (chunks_of(MAX_CHUNK), True),
        (chunks_of(5, *[MAX_CHUNK] * 5), True),
        (chunks_of(77), False),
        (chunks_of(9001), True),
        (chunks_of(3), True),
    ]
    monkeypatch.setattr(os, "urandom", bytes)  # the salt
    if not is_supported:
        fail_direct_writes(monkeypatch, errno.EINVAL)
    direct = SegmentWriter(tmp_path, "direct")
    cached = SegmentWriter(tmp_path, "cached")
    for chunks, is_direct in batches:
        places = direct.append_some(chunks, is_direct=is_direct)
        assert [place[1:] for place in places] == [cached.append(*chunk)[1:] for chunk in chunks]
    # The segments are still open, so this includes the padding after the last record.
    assert len({(tmp_path / format.segment_name(name, 1)).read_bytes() for name in ("direct", "cached")}) == 1
    direct.close()
    cached.close()


def test_a_full_disk_is_temporary_and_a_failed_write_is_final(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    writer = SegmentWriter(tmp_path, "w")
    for number, error in ((errno.ENOSPC, StoreFull), (errno.EIO, StoreBroken)):
        writer.sync()
        fail_direct_writes(monkeypatch, number)
        with pytest.raises(error):
            writer.append_some(chunks_of(100), is_direct=True)
    with pytest.raises(StoreBroken):
        writer.sync()
    writer.close()

"""The file of an open journal: its bound, interrupted writes, damage, and failed writes."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.errors import CorruptFile
from raftmft.store import open_journal
from raftmft.store.open_journal import ALIGNMENT, PAGE_BYTES, RING_BYTES, JournalWriter, read
from tests.support.readiness import readable
from tests.support.store.open_journals import damage


@pytest.fixture
def file(tmp_path: Path) -> Path:
    open_journal.create(file := tmp_path / "opens" / "name", "cluster")
    return file


@pytest.fixture
def writer(file: Path) -> Iterator[JournalWriter]:
    fd = open_journal.open_for_writer(file)
    assert fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_DSYNC
    with closing(JournalWriter(file.name, fd)) as writer:
        yield writer


def write(writer: JournalWriter, *payloads: bytes) -> list[bool]:
    results: list[bool] = []
    for payload in payloads:
        assert writer.end_of(payload)
        writer.append(payload, results.append)
    while len(results) < len(payloads):
        readable(writer.ready_fd, timeout_s=None)
        writer.deliver()
    return results


def test_only_the_space_of_committed_records_is_reused(file: Path, writer: JournalWriter) -> None:
    first, second, third = (letter * (RING_BYTES * 2 // 5) for letter in (b"a", b"b", b"c"))
    end = writer.end_of(first)
    assert write(writer, first, second) == [True, True] and not writer.end_of(third)
    writer.recorded = end
    assert write(writer, third) == [True]
    assert read(file, end) == ("cluster", [(2 * end, second), (3 * end, third)], 0)
    assert not read(file, 3 * end).records and file.stat().st_size == PAGE_BYTES + RING_BYTES
    assert read(file, 0).lost_bytes == end, "a restored state is behind the journal"


def test_a_torn_tail_is_tolerated_and_a_gap_in_synced_records_is_damage(file: Path, writer: JournalWriter) -> None:
    for payload in (b"a", b"b", b"c"):
        write(writer, payload)
    damage(file, PAGE_BYTES + 2 * ALIGNMENT)
    assert read(file, 0) == ("cluster", [(ALIGNMENT, b"a"), (2 * ALIGNMENT, b"b")], 0)
    damage(file, PAGE_BYTES)
    damage(file, 20)
    assert read(file, 0) == ("", [(2 * ALIGNMENT, b"b")], ALIGNMENT)
    assert not read(file, ALIGNMENT).lost_bytes
    os.truncate(file, 10)
    assert read(file, ALIGNMENT).lost_bytes


def test_a_failed_write_is_final(file: Path) -> None:
    with closing(JournalWriter(file.name, os.open(file, os.O_RDONLY))) as writer:
        assert write(writer, b"a") == [False] and not writer.end_of(b"b")


def test_another_version_is_refused(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_journal, "VERSION", 9)
    with pytest.raises(CorruptFile, match="name has format version 1.*version 9"):
        read(file, 0)

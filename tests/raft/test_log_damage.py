"""A damaged journal is repaired exactly when nothing that the member has promised can be missing."""

from __future__ import annotations

import copy
import errno
import os
from pathlib import Path

import pytest

from raftmft.errors import PromisesLost
from raftmft.raft import journal as journal_module
from raftmft.raft import patches, salvage
from raftmft.raft.anchor import read_anchor
from raftmft.raft.configuration import Configuration
from raftmft.raft.disk import read_uncached
from raftmft.raft.journal import Journal
from raftmft.raft.messages import AppendEntries, AppendReply
from raftmft.raft.salvage import Salvage, damage_in
from tests.sim.disk import SimDisk, SimFile
from tests.sim.log_damage import promises
from tests.support.raft.single_replica import Bench

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]
COVERED = 10


def save(journal: Journal) -> None:
    batch = journal.take()
    journal.put(batch)
    journal.settle(batch)


def add(journal: Journal, count: int, term: int) -> None:
    for _ in range(count):
        journal.add(b"entry %d." % (journal.last_index + 1), journal.last_index + 1, term)
        save(journal)


def written(*, continues: bool = True) -> tuple[SimDisk, Journal]:
    """A journal with a vote, a configuration and a truncation before its anchor, and if it `continues`, after it."""
    journal = Journal("j", disk=(disk := SimDisk()))
    add(journal, 3, 1)
    journal.add(Configuration(("a", "b")).encode(), 4, 1)
    add(journal, 10, 1)
    journal.setCurrentTerm(2, "b")
    journal.truncate_from(9)
    add(journal, 4, 2)
    journal.anchor(COVERED).write(disk, "j")
    if continues:
        journal.setCurrentTerm(3, "a")
        save(journal)
        journal.truncate_from(12)
        add(journal, 3, 3)
    return disk, journal


def reopened(disk: SimDisk, *, was_closed: bool = True, covered: int = COVERED) -> object:
    """Returns the promises after a start, or None if the member has to rejoin. The old files are left in place."""
    try:
        return promises(Journal("j", disk=disk, was_closed=was_closed), COVERED)
    except PromisesLost:
        if (image := Salvage(disk, "j").proven(covered, was_closed)) is None:
            return None
    Salvage(disk, "j").replace(image)
    return promises(Journal("j", disk=disk, was_closed=True), COVERED)


def flip(disk: SimDisk, text: bytes) -> None:
    content = next(file.content for name, file in disk.files.items() if name != "anchor" and text in file.content)
    content[content.rindex(text)] ^= 1


@pytest.mark.parametrize("segment_bytes", [300, 1 << 20])
@pytest.mark.parametrize("continues", [False, True])
def test_every_flipped_byte_before_the_anchor_is_repaired_and_none_after_it(monkeypatch, segment_bytes, continues):
    monkeypatch.setattr(journal_module, "SEGMENT_BYTES", segment_bytes)
    whole, journal = written(continues=continues)
    anchor = read_anchor(whole, "j")
    wanted = promises(journal, COVERED)
    for number, name in enumerate(whole.names("j."), 1):
        for at in range(whole.files[name].size):
            disk = copy.deepcopy(whole)
            data = disk.files[name].content
            data[at] ^= 1 << at % 8
            assert damage_in(name, bytes(data), journal.durable_segments()[number - 1][0].salt, len(data))
            if (number, at) < (anchor.number, anchor.offset):
                assert reopened(disk, was_closed=at % 2 == 0) == wanted, (name, at)
            else:  # a header has no records
                assert reopened(disk) in ((None, wanted) if at < 32 else (None,)), (name, at)


@pytest.mark.parametrize("reaches_end", [False, True])
@pytest.mark.parametrize("is_unreadable", [False, True])
def test_bad_sectors_are_not_mistaken_for_a_torn_write(monkeypatch, reaches_end, is_unreadable):
    disk, journal = written()
    file = disk.last("j.")
    bad = range(file.size - 1 if is_unreadable else 512, file.size) if reaches_end else range(512)

    def read_at(offset, size):
        if offset < bad.stop and offset + size > bad.start:
            raise OSError(errno.EIO, "Input/output error")
        return SimFile.read_at(file, offset, size)

    file.content[bad.start : bad.stop] = bytes(len(bad))
    if is_unreadable:
        monkeypatch.setattr(salvage, "BLOCK_BYTES", 16)
        file.read_at = read_at
        file.read = lambda: read_at(0, file.size)
    assert reopened(disk, was_closed=False) == (None if reaches_end else promises(journal, COVERED))


def test_a_torn_write_does_not_prevent_the_repair():
    disk, journal = written()
    flip(disk, b"entry 2.")
    disk.last("j.").append(b"RMFB torn")
    assert reopened(disk) is None
    assert reopened(disk, was_closed=False) == promises(journal, COVERED)


@pytest.mark.parametrize("problem", ["older state", "newer state", "damaged anchor", "foreign anchor"])
def test_a_repair_needs_a_valid_anchor_and_a_matching_state(problem):
    disk, _ = written(continues=False)
    flip(disk, b"entry 2.")
    if problem == "damaged anchor":
        disk.files["anchor"].content[-10] ^= 1
    if problem == "foreign anchor":
        disk.files["anchor"] = written()[0].files["anchor"]
    assert reopened(disk, covered={"older state": COVERED - 1, "newer state": 99}.get(problem, COVERED)) is None


@pytest.mark.parametrize("length", [None, 0, 100])
def test_a_missing_or_truncated_segment_is_harmless_only_if_it_is_old(monkeypatch, length):
    monkeypatch.setattr(journal_module, "SEGMENT_BYTES", 300)
    for at in (0, -1):
        disk, journal = written(continues=False)
        name = disk.names("j.")[at]
        disk.remove(name) if length is None else disk.files[name].truncate(length)
        if at == 0:
            disk.remove("anchor")  # as in a journal of an earlier release
        assert reopened(disk, was_closed=False) == (None if at else promises(journal, COVERED))


def test_there_is_no_anchor_while_a_truncation_is_not_durable():
    _, journal = written()
    journal.truncate_from(14)
    journal.add(b"other", 14, 4)
    assert journal.anchor(COVERED) is None


@pytest.mark.parametrize("index", [0, COVERED])
def test_a_rewrite_repairs_damage_anywhere_even_if_the_old_files_remain(index):
    disk, journal = written()
    flip(disk, b"entry 13.")
    journal.durable_segments()[0][0].damage = "found"
    journal.rewrite_after(index)
    journal.add(b"pending", 15, 3)
    wanted = promises(journal, COVERED)
    journal.put(journal.take())
    assert journal.durable_index == 14 and len(disk.names("j.")) == 2
    assert promises(Journal("j", disk=disk), COVERED) == wanted
    flip(disk, b"entry 13.")
    assert reopened(disk, was_closed=False) is None, "acknowledged entries were truncated as a torn write"


def test_the_salvaged_log_ends_before_the_first_lost_entry():
    disk, journal = written()
    flip(disk, b"entry 11.")  # the anchor has a copy
    flip(disk, b"entry 13.")
    image, highest = Salvage(disk, "j").remains(COVERED)
    assert (image.entries, image.term, highest) == (journal.slice(11, 12), 3, 14)


def test_a_leader_that_cannot_read_old_entries_keeps_sending_heartbeats(monkeypatch):
    monkeypatch.setattr(journal_module, "MEMORY_BYTES", 500)
    bench = Bench()
    with patches.use_clock(lambda: bench.now):
        bench.start().lead()
        for number in range(10):
            bench.propose(b"entry %d." % number)
            bench.tick()
            bench.acknowledge("a")
        flip(bench.disk, b"entry 1.")
        bench.tell("c", AppendReply(bench.engine.term(), False, 5, 2))
        sent = [message for _ in range(10) for member, message in bench.tick() if member == "c"]
    assert sent and all(isinstance(message, AppendEntries) and not message.entries for message in sent)
    assert bench.replica.journal.damaged_segments()


@pytest.mark.parametrize("size", [1, 4096, 5000, 9000])
def test_an_uncached_read_returns_what_the_file_has(tmp_path: Path, size: int):
    (tmp_path / "file").write_bytes(data := os.urandom(5000))
    assert read_uncached(str(tmp_path / "file"), size) == data[:size]


def test_a_repair_drops_no_entry_that_only_the_unsaved_state_has():
    bench = Bench()
    with patches.use_clock(lambda: bench.now):
        bench.start().lead().propose()
        bench.tick()
        bench.acknowledge("a")
        bench.replica.apply()
    assert not bench.replica.compaction.repair(bench.machine.applied)
    assert bench.replica.compaction.repair(0)

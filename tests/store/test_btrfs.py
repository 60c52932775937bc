"""The store on a real Btrfs, which frees an extent only when none of it is in use. `du` does not show that."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from itertools import groupby
from pathlib import Path

import pytest

from raftmft.raft.checkpoint import StateCheckpoint, StateFailed, opened
from raftmft.store import file_system
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreFull
from raftmft.store.writer import UNALLOCATED_STEP
from tests.support.store.chunks import check_held, chunk, filled, reclaimed

MIB = 1 << 20

pytestmark = [
    pytest.mark.slow,
    pytest.mark.soak,  # Not every kernel has Btrfs. test_reclaim.py has the same decisions on any file system.
    pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/loop-control"), reason="needs root to mount"),
    pytest.mark.skipif(shutil.which("mkfs.btrfs") is None, reason="mkfs.btrfs is missing"),
]


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with open(image := tmp_path / "image", "wb") as file:
        file.truncate(256 * MIB)
    (folder := tmp_path / "disk").mkdir()
    subprocess.run(["mkfs.btrfs", "-q", image], check=True, capture_output=True)
    if subprocess.run(["mount", "-t", "btrfs", "-o", "loop", image, folder], capture_output=True).returncode:
        pytest.skip("needs root and a kernel with Btrfs")
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)
    image.unlink()


def used_bytes(disk: Path) -> int:
    subprocess.run(["sync", "--file-system", disk], check=True)
    return shutil.disk_usage(disk).used


def free_bytes(disk: Path) -> int:
    subprocess.run(["sync", "--file-system", disk], check=True)
    return shutil.disk_usage(disk).free


def drop_most(store: SegmentStore, chunks: list, *, kept: int) -> list:
    """Drops all chunks but each `kept`th, and returns the others."""
    for number, ((chunk_id, _), place) in enumerate(chunks):
        if number % kept:
            store.drop(chunk_id, place)
    return [one for one, _ in chunks[::kept]]


@pytest.mark.parametrize("was_punched", [False, True])
def test_the_space_of_dropped_chunks_is_freed(disk: Path, monkeypatch: pytest.MonkeyPatch, was_punched: bool) -> None:
    empty = used_bytes(disk)
    with monkeypatch.context() as earlier_release:
        if was_punched:
            earlier_release.setattr(file_system, "_kind", lambda directory: file_system.XFS)
        with closing(SegmentStore(disk / "chunks")) as store:
            live = drop_most(store, filled(store, [MIB] * 60), kept=7)
            reclaimed(store)
    assert (used_bytes(disk) - empty > 60 * MIB) == was_punched
    with closing(SegmentStore(disk / "chunks")) as store:
        reclaimed(store)
        check_held(store, live)
    assert used_bytes(disk) - empty <= 1.25 * len(live) * MIB


def test_a_writer_that_is_idle_between_chunks_leaves_no_space_allocated(disk: Path) -> None:
    empty = used_bytes(disk)
    with closing(SegmentStore(disk / "chunks")) as store:
        for number in range(4):
            store.append(*chunk(number, MIB))
            store.sync()
            store.tidy(finish=False)
        assert used_bytes(disk) - empty <= 5 * MIB


def test_a_full_disk_keeps_its_reserve_and_is_compacted(disk: Path) -> None:
    with closing(SegmentStore(disk / "chunks")) as store:
        chunks = []
        with pytest.raises(StoreFull):
            while True:
                chunks.append((one := chunk(len(chunks), MIB), store.append(*one)))
                store.sync()
        store.tidy(finish=True)
        assert free_bytes(disk) >= store.writer.reserve_bytes - 2 * UNALLOCATED_STEP
        (disk / "another program's").write_bytes(os.urandom(free_bytes(disk) - 4 * MIB))
        assert free_bytes(disk) < 5 * MIB
        first, second, *_ = [list(group) for _, group in groupby(chunks, lambda one: one[1].segment)]
        for (chunk_id, _), place in first:  # its deletion makes the only space to copy to
            store.drop(chunk_id, place)
        live = drop_most(store, second, kept=3)
        reclaimed(store)
        assert not (disk / "chunks" / second[0][1].segment).exists()
        check_held(store, live)


@pytest.mark.parametrize("spare_bytes", [0, MIB // 2])
def test_a_checkpoint_of_the_state_survives_a_full_disk(disk: Path, spare_bytes: int) -> None:
    """Btrfs needs space to overwrite the copy. If only the record fits, the node stops, and recovers at its start."""
    (state := disk / "state").write_bytes(os.urandom(MIB))
    (checkpoint := StateCheckpoint(disk / "checkpoint")).folder.mkdir()
    shutil.copy(state, checkpoint.path)
    checkpoint.hash_file(state)
    checkpoint.seal(1)
    state.write_bytes(content := os.urandom(MIB))
    (disk / "spare").write_bytes(bytes(spare_bytes))
    with open(filler := disk / "another program's", "wb", buffering=0) as file:
        for size in (MIB, 4096, 4096):
            with pytest.raises(OSError, match="No space"):
                while True:
                    file.write(bytes(size))
            os.fsync(file.fileno())
    (disk / "spare").unlink()
    assert free_bytes(disk) < MIB
    error, text = (StateFailed, "free some space, then start the node") if spare_bytes else (OSError, "No space")
    with opened(state) as live, pytest.raises(error, match=text):
        checkpoint.update(live, 2, checkpoint.blocks, lambda: None)

    filler.unlink()
    assert free_bytes(disk) > MIB
    checkpoint = StateCheckpoint(checkpoint.folder)
    assert checkpoint.load() and checkpoint.reconcile(state, checkpoint.blocks)
    assert checkpoint.index == (2 if spare_bytes else 1)
    assert checkpoint.path.read_bytes() == state.read_bytes()
    assert (state.read_bytes() == content) == bool(spare_bytes)

"""Promise 1 of docs/contract.md in a real power cut of all hosts: what was acknowledged is on disk, not in a cache.

`./scripts/soak powercut` runs as many rounds as one likes. The other tests show that these can fail: a cut loses what
was not synced, and a round notices if the syncs of one kind of file are left out.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.soaks.power_rounds import (
    Rounds,
    while_a_snapshot_is_made,
    while_one_is_installed,
    while_space_is_reclaimed,
)
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.power import SMALL_SNAPSHOTS, SWEEPING, ForkedPoweredCluster, PowerDisk, forgetting, why_not

pytestmark = [
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.timings(FAST_REPAIR),
    pytest.mark.contract(1, 6),
]
Begin = Callable[[str], Rounds]


@pytest.fixture
def begin(clusters: Clusters, tmp_path: Path) -> Iterator[Begin]:
    """Starts a cluster whose processes run the given Python first."""
    with ExitStack() as made:

        def start(bent: str) -> Rounds:
            cluster = made.enter_context(closing(ForkedPoweredCluster(clusters(start=False), bent)))
            return Rounds(cluster.start(), tmp_path)

        yield start


def test_a_power_cut_of_all_hosts_loses_nothing_acknowledged(begin: Begin) -> None:
    rounds = begin("")
    found = rounds.run(0)
    assert not found.lost
    assert found.acknowledged >= 20 and found.under_way >= 3


def test_nothing_is_lost_while_snapshots_are_made_or_installed_and_the_log_is_dropped(begin: Begin) -> None:
    rounds = begin(SMALL_SNAPSHOTS)
    moments = tiers.scaled([while_one_is_installed], [while_a_snapshot_is_made, while_one_is_installed])
    for seed, when in enumerate(moments):
        found = rounds.run(seed, when)
        assert not found.lost
        assert found.acknowledged >= 20


def test_nothing_is_lost_while_copies_are_deleted_and_their_space_is_reclaimed(begin: Begin) -> None:
    rounds = begin(SWEEPING)
    for seed, is_cut in enumerate(tiers.scaled([True], [True, False])):  # test_space_reclamation.py kills too
        found = rounds.run(seed, while_space_is_reclaimed, is_cut=is_cut)
        assert found.acknowledged and not found.lost


COUNT_MUTANTS = {
    "a count is one too low": """
def stage(self, rows, stage=CountFile._stage, added=[]):
    for row in rows:
        added.append(row[:2])
        stage(self, [] if row[1] == 1 and added.count(row[:2]) == 2 else [row])
CountFile._stage = stage
""",
    "a reference appears while its chunk is queued": """
def take(self, take=CountFile.take):
    taken = take(self)
    return taken._replace(unreferenced=taken.unreferenced + taken.referenced, referenced=[])
CountFile.take = take
""",
}


@pytest.mark.soak
@pytest.mark.parametrize("mutant", COUNT_MUTANTS)
def test_a_node_that_counts_references_wrongly_is_caught(begin: Begin, mutant: str) -> None:
    rounds = begin(f"{SWEEPING}from raftmft.node.chunks.count_file import CountFile{COUNT_MUTANTS[mutant]}")
    assert any(rounds.run(seed, while_space_is_reclaimed).lost for seed in range(5))


def test_a_cut_loses_the_writes_that_were_not_synced(tmp_path: Path) -> None:
    disk = PowerDisk(tmp_path / "disk.img", tmp_path / "disk")
    disk.mount()
    try:
        with open(disk.folder / "file", "wb", buffering=0) as file:
            file.write(b"synced")
            os.fsync(file.fileno())
            file.write(b", and only cached")
        disk.cut()
        disk.unmount()
        disk.mount()
        assert (disk.folder / "file").read_bytes() == b"synced"
    finally:
        disk.unmount()
        disk.remove()


@pytest.mark.soak
@pytest.mark.parametrize("part", ["/raft/journal", "/chunks/", "/raft/checkpoint"])
def test_a_node_that_forgets_to_sync_one_kind_of_file_is_caught(begin: Begin, part: str) -> None:
    rounds = begin(forgetting(part) + (SMALL_SNAPSHOTS if "checkpoint" in part else ""))
    for _ in range(5):  # what was written a moment ago may have reached the disk by itself
        if rounds.run(1, while_a_snapshot_is_made if "checkpoint" in part else None).lost:
            return
    raise AssertionError("syncs were left out, and nothing was ever lost")

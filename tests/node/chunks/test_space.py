"""How a member's free space is assessed and reported, and how much the members can store together."""

from __future__ import annotations

import logging
from itertools import combinations
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.coordination.swim import DiskStatus, LoadReport
from raftmft.node.chunks import space
from raftmft.node.chunks.space import DiskMonitor, DiskUsage, GrowthRate, cluster_bytes, files_bytes
from raftmft.store.reserve import floor_bytes, reserve_bytes
from raftmft.store.space import StoreUsage

pytestmark = pytest.mark.slow

GIB = 1 << 30


class Told(DiskMonitor):
    """A disk of 1000 GiB that has the room that it is told."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.room_bytes = 500 * GIB
        self.is_stuck = False
        self.syncing = 0.0
        monkeypatch.setattr(
            space, "look_at", lambda *_: DiskUsage(1000 * GIB, self.room_bytes + GIB, self.room_bytes, self.is_stuck)
        )
        super().__init__("n3", "/data", 256 << 20, lambda member: None, lambda: self.syncing, lambda: StoreUsage(1, 3))


def test_a_disk_fills_up_and_is_freed_and_each_change_is_logged_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    disk = Told(monkeypatch)
    seen = []
    for room, stuck in (
        (500, False),
        (45, False),
        (40, False),
        (0, False),
        (0, True),
        (0, False),
        (0.1, False),
        (30, False),
        (200, False),
    ):
        disk.room_bytes = int(room * GIB)
        disk.is_stuck = stuck
        for _ in range(3):
            seen.append(disk.look())
    wanted = [
        DiskStatus.FINE,
        DiskStatus.FILLING,
        DiskStatus.FILLING,
        DiskStatus.FULL,
        DiskStatus.STUCK,
        DiskStatus.FULL,
        DiskStatus.FULL,
        DiskStatus.FILLING,
        DiskStatus.FINE,
    ]
    assert seen[::3] == wanted and seen[1::3] == wanted
    assert [record.getMessage() for record in caplog.records] == [
        "n3: disk 96 % full",
        "n3: disk full, accepts no new content; free space there or add members",
        "n3: disk completely full, nothing can be written; free space there or add members",
        "n3: disk full, accepts no new content; free space there or add members",
        "n3: disk accepts new content again, it is 97 % full",
    ]


def test_a_sync_that_takes_long_is_a_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Told(monkeypatch)
    disk.syncing = space.STALLED_S
    assert disk.look() is DiskStatus.STALLED and disk.has_space()
    disk.syncing = 0.1
    assert disk.look() is DiskStatus.FINE


def test_the_reserve_is_small_on_small_disks() -> None:
    assert reserve_bytes(1000 * GIB, 256 << 20) == GIB + (256 << 20)
    assert reserve_bytes(160 << 20, 256 << 20) == 20 << 20
    for size in (160 << 20, 10 * GIB, 1000 * GIB):
        assert 0 < 4 * floor_bytes(size) < reserve_bytes(size, 256 << 20)


@given(st.lists(st.integers(0, 12), min_size=1, max_size=5), st.integers(1, 4))
def test_cluster_capacity_accounts_for_all_replicas(rooms: list[int], replicas: int) -> None:
    """Against filling the members by hand, one unit after the other, always where most is free."""
    copies = min(replicas, len(rooms))
    left = sorted(rooms)
    units = 0
    while left[-copies] > 0:
        for at in range(1, copies + 1):
            left[-at] -= 1
        left.sort()
        units += 1
    assert cluster_bytes(rooms, copies) == units
    assert all(sum(some) >= units for some in combinations(rooms, len(rooms) - copies + 1)), "none has two copies"


def test_the_cluster_has_as_much_space_as_its_members_together(monkeypatch: pytest.MonkeyPatch) -> None:
    loads = {
        "a": LoadReport(disk_free=5 * GIB, disk_mib=10 << 10, room_mib=4 << 10),
        "b": LoadReport(disk_free=5 * GIB, disk_mib=10 << 10, room_mib=2 << 10),
        "c": LoadReport(disk_free=3 * GIB, disk_mib=3 << 10, room_mib=3 << 10),
    }
    disk = Told(monkeypatch)
    disk._load_of = loads.get
    assert disk.volume(loads, 3) == (10 * GIB, 3 * GIB), "two copies are enough once the third member is full"
    assert disk.volume(["a"], 3) == (10 * GIB, 4 * GIB)
    assert disk.volume([], 3) == (0, 0)


def test_capacity_is_zero_unless_a_write_quorum_has_space() -> None:
    assert [files_bytes(rooms, 3) for rooms in ([9, 9, 9], [9, 9, 0], [9, 0, 0], [9, 9, 9, 9], [])] == [9, 9, 0, 12, 0]


def test_the_growth_rate_is_computed_from_recent_samples() -> None:
    pace = GrowthRate()
    assert pace.per_s(0.0, 0) == 0
    assert [pace.per_s(float(at), 10 * at) for at in (1, 15, 30, 60)] == [10] * 3 + [0]
    pace = GrowthRate(omits_idle_start=True)
    assert [pace.per_s(at, count) for at, count in enumerate([0, 0, 0, 10, 10, 30])] == [0, 0, 0, 10, 5, 10]


def test_a_failed_free_space_query_leaves_the_disk_state_unchanged(tmp_path: Path) -> None:
    disk = DiskMonitor("n1", str(tmp_path), 1 << 20, lambda member: None, lambda: 0.0, lambda: StoreUsage(0, 0))
    disk._directory = str(tmp_path / "gone")
    assert disk.look() is DiskStatus.FINE

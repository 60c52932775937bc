"""What was replaced or removed is gone from the disks of all nodes soon after."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from tests.e2e.harness import Cluster, wait_for

MIB = 1 << 20
PROMISED_S = 120


def on_disk(cluster: Cluster) -> list[int]:
    """What the chunks of each node take."""
    return [sum(stat.st_blocks * 512 for _, stat in cluster.segments(name, Path.stat)) for name in cluster.names]


def test_space_is_back_on_every_node_within_two_minutes(cluster: Cluster, tmp_path: Path) -> None:
    one, two, _ = cluster.names
    before = max(on_disk(cluster))
    kept = tmp_path / "kept"
    kept.write_bytes(os.urandom(4 * MIB))
    cluster.sftp(one, f"mkdir space\nput {kept} space/kept\n")
    big = tmp_path / "big"
    for _ in range(4):
        big.write_bytes(os.urandom(24 * MIB))
        cluster.sftp(two, f"put {big} space/big\n")
    wait_for("all copies", lambda: min(on_disk(cluster)) >= 28 * MIB)
    began = time.monotonic()
    cluster.sftp(one, "rm space/big\n")
    wait_for("space is back", lambda: max(on_disk(cluster)) <= before + 1.25 * 4 * MIB + 4 * MIB, PROMISED_S)
    print(f"space was back after {time.monotonic() - began:.0f} s")
    for name in cluster.names:
        cluster.sftp(name, f"get space/kept {tmp_path}/got\n")
        assert (tmp_path / "got").read_bytes() == kept.read_bytes()


@pytest.mark.slow
def test_a_node_that_is_killed_while_it_gives_space_back_goes_on_afterwards(cluster: Cluster, tmp_path: Path) -> None:
    one, two, _ = cluster.names
    before = max(on_disk(cluster))
    folder = tmp_path / "many"
    folder.mkdir()
    for number in range(200):
        (folder / f"{number:03}").write_bytes(os.urandom(300_000))
    cluster.sftp(one, f"mkdir again\nput -r {folder} again/many\n")
    full = wait_for("all copies", lambda: min(sizes := on_disk(cluster)) >= 60_000_000 and sizes)
    cluster.sftp(one, "rm again/many/??[1-9]\n")
    wait_for("space begins to come back", lambda: any(
        now < then - 20 * MIB for now, then in zip(on_disk(cluster), full, strict=True)), PROMISED_S)
    cluster.kill(two)
    cluster.restart(two)
    cluster.wait_ready(two)
    wait_for("space is back", lambda: max(on_disk(cluster)) <= before + 1.25 * 6_000_000 + 4 * MIB, PROMISED_S)
    (tmp_path / "got").mkdir()
    cluster.sftp(two, f"get -r again/many {tmp_path}/got\n")
    got = {path.name: path.read_bytes() for path in (tmp_path / "got" / "many").iterdir()}
    assert got == {f"{number:03}": (folder / f"{number:03}").read_bytes() for number in range(0, 200, 10)}

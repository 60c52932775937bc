"""What `status` says can be lost, can be lost."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for

pytestmark = pytest.mark.contract(13)


@pytest.mark.promise(13)
@pytest.mark.parametrize("tolerance", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_a_file_survives_the_tolerated_kills_right_after_its_acknowledgment(
    clusters: Clusters, tmp_path: Path, tolerance: int
) -> None:
    cluster = clusters(2 * tolerance + 1)
    leader = cluster.leader()
    victims = [name for name in cluster.names if name != leader][:tolerance]
    serving = victims[0]
    content = {f"f{number}": os.urandom(100_000 if number else 100) for number in range(4)}
    content["large"] = os.urandom(16 << 20)
    for name, data in content.items():
        (tmp_path / name).write_bytes(data)
    cluster.sftp(serving, f"lcd {tmp_path}\nput f*")
    wait_for("the full tolerance", lambda: cluster.status(leader)["can_lose"]["members"] == tolerance)
    cluster.sftp(serving, f"lcd {tmp_path}\nput large")
    cluster.kill(*victims)
    cluster.settle(copies=False)
    assert cluster.status(leader)["can_lose"]["members"] == 0
    cluster.sftp(leader, "\n".join(f"get {name} {tmp_path}/{name}.back" for name in content))
    assert all((tmp_path / f"{name}.back").read_bytes() == data for name, data in content.items())

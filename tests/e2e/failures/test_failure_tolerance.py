"""What `status` says can be lost, can be lost."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.cluster.harness import Cluster, wait_for


@pytest.mark.promise(13)
def test_a_file_survives_two_kills_right_after_its_acknowledgment(five: Cluster, tmp_path: Path) -> None:
    leader = five.leader()
    serving, other, *_ = (name for name in five.names if name != leader)
    content = {f"f{number}": os.urandom(100_000 if number else 100) for number in range(4)}
    content["large"] = os.urandom(16 << 20)
    for name, data in content.items():
        (tmp_path / name).write_bytes(data)
    five.sftp(serving, f"lcd {tmp_path}\nput f*")
    wait_for("a tolerance of two", lambda: five.status(leader)["can_lose"]["members"] == 2)
    five.sftp(serving, f"lcd {tmp_path}\nput large")
    five.kill(serving, other)
    five.settle(copies=False)
    assert five.status(leader)["can_lose"]["members"] == 0
    five.sftp(leader, "\n".join(f"get {name} {tmp_path}/{name}.back" for name in content))
    assert all((tmp_path / f"{name}.back").read_bytes() == data for name, data in content.items())

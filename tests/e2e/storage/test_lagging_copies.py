"""The third member is behind a slow line: its copies lag, `status` reports that, and they arrive once."""

from __future__ import annotations

import os

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.lines import Lines
from tests.support.cluster.metrics import metric
from tests.support.cluster.timeouts import STEADY_GOSSIP, STEADY_LEADER

pytestmark = pytest.mark.contract("guarantees")

MIB = 1 << 20


@pytest.mark.timings({**STEADY_GOSSIP, **STEADY_LEADER})
def test_copies_over_a_slow_link_lag_until_the_quorum_needs_them(clusters, tmp_path):
    cluster = clusters(3, start=False)
    source = tmp_path / "file"

    def upload(size_mib: int) -> None:
        source.write_bytes(os.urandom(size_mib * MIB))
        cluster.sftp(near, f"put {source} file-{size_mib}\n")

    def lag_in(status: dict) -> dict | None:
        return next(member["copy_lag"] for member in status["members"] if member["name"] == far)

    with Lines(cluster) as lines:
        near = cluster.leader()
        other, far = (name for name in cluster.names if name != near)
        for name in cluster.names:
            cluster.run("member", "set-zone", name, name)
        cluster.settle()
        lines.set_rate(2e6, far)
        wait_for("a measurement", lambda: metric(cluster, far, "distant") or upload(4))
        wait_for("the first copies", lambda: not any(metric(cluster, name, "copying_bytes") for name in cluster.names))
        cluster.settle()

        before = lines.tcp_bytes(receiver=far)
        upload(16)
        status = wait_for("the lag", lambda: lag_in(status := cluster.status(other)) and status)
        assert sum(metric(cluster, name, "deferred_copies_total") for name in (near, other))
        assert any(f"copies on member {far} have lagged" in problem for problem in status["member_problems"])
        assert status["can_lose"]["disks"] < 2
        wait_for("all copies", lambda: cluster.status(far)["verdict"] == "ok", 180)
        assert 16 < (lines.tcp_bytes(receiver=far) - before) / MIB < 22

        cluster.kill(other)
        upload(3)
        cluster.sftp(far, f"get file-3 {tmp_path}/back\n")
        assert (tmp_path / "back").read_bytes() == source.read_bytes()

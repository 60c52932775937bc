"""The status, the health checks, the guards and the sweep with a member whose disk is slow or hangs."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_faults import HostFaults
from tests.support.cluster.injection import FAST_SWEEP


def failure(cluster: Cluster, name: str, check: str) -> str:
    """Returns why a health check fails, or ""."""
    try:
        Client(cluster.node(name)["data_dir"], None).call("GET", check)
    except RaftmftError as error:
        return str(error)
    return ""


@pytest.mark.timings(FAST_SWEEP)
@pytest.mark.usefixtures("faulty_hosts")
def test_a_hung_disk_is_reported_everywhere_and_does_not_keep_space_in_use(cluster: Cluster, tmp_path: Path) -> None:
    leader = cluster.leader()
    hung, other = (name for name in cluster.names if name != leader)
    (tmp_path / "big").write_bytes(os.urandom(4 << 20))
    cluster.sftp(leader, f"put {tmp_path}/big big")

    def member(name: str) -> dict:
        return next(one for one in cluster.status(leader)["members"] if one["name"] == name)

    wait_for("the stored file", lambda: member(leader)["live_bytes"])
    first, second = (HostFaults(cluster.folder / name) for name in (hung, other))
    with cluster.sftp_process(hung) as session:
        try:
            wait_for("a session", lambda: cluster.audit("--kind", "login")[-1]["member"] == hung)
            first.hang_syncs()
            cluster.sftp(leader, "rm big")
            wait_for("the report", lambda: member(hung)["health"] == "stalled")
            status = cluster.run("status", node=leader, check=False)
            assert status.returncode == 3 and b"can lose 0 members" in status.stdout
            assert f"{hung} is stalled".encode() in cluster.run("doctor", node=leader, check=False).stdout
            assert b"no quorum" in cluster.run("member", "drain", other, "--wait", node=leader, check=False).stderr
            wait_for("the checks", lambda: failure(cluster, hung, "/servingz") and failure(cluster, hung, "/readyz"))
            assert not failure(cluster, hung, "/healthz") and not failure(cluster, leader, "/servingz")
            wait_for("the space", lambda: not member(leader)["live_bytes"])
            second.hang_syncs()
            wait_for("the end of the service", lambda: "no quorum" in failure(cluster, leader, "/servingz"))
            assert cluster.status(leader)["verdict"] == "no-quorum"
        finally:
            session.kill()
            first.release_syncs()
            second.release_syncs()
    wait_for("the recovery", lambda: cluster.status(leader)["can_lose"]["members"] == 1)


def test_the_slow_disk_drill_moves_the_leadership(cluster: Cluster, tmp_path: Path) -> None:
    cluster.unpin()
    leader = cluster.leader()
    done = cluster.run(
        "drill", "slow-disk", "--max-gap=30", "--rate=1", f"--report-dir={tmp_path}", "-ojson", check=False
    )
    assert done.returncode == 0, (done.stdout, done.stderr)
    (drill,) = json.loads(done.stdout)["drills"]
    assert any(event["what"].startswith(f"{leader} is reported as") for event in drill["events"])
    assert "(slow-disk: 20 s)" in next(tmp_path.glob("drill-*.html")).read_text()

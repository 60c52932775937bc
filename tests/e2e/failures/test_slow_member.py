"""A member whose disk is slow or hung is reported, and holds up no other member.

tests/sim/test_health.py checks the time limits.
"""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_faults import HostFaults
from tests.support.cluster.injection import FAST_REPAIR, FAST_SWEEP

pytestmark = [pytest.mark.usefixtures("faulty_hosts"), pytest.mark.timings(FAST_REPAIR)]


def health(cluster: Cluster, at: str, name: str) -> str:
    return next(
        (
            f"{member['health']}: {member['health_reason']}"
            for member in cluster.status(at).get("members", ())
            if member["name"] == name
        ),
        "",
    )


def failure(cluster: Cluster, name: str, check: str) -> str:
    """Returns why a health check fails, or ""."""
    try:
        Client(cluster.node(name)["data_dir"], None).call("GET", check)
    except RaftmftError as error:
        return str(error)
    return ""


def test_an_idle_leader_with_a_slow_disk_hands_over_relays_its_clients_and_recovers(
    cluster: Cluster, tmp_path: Path
) -> None:
    slow = cluster.leader()
    other = next(name for name in cluster.names if name != slow)
    (tmp_path / "file").write_bytes(os.urandom(2_500_000))
    faults = HostFaults(cluster.folder / slow)
    faults.slow_syncs(2.5)
    wait_for("another leader", lambda: cluster.status(other).get("leader") not in (slow, None))
    wait_for("the finding", lambda: health(cluster, other, slow).startswith("slow: its log disk takes"))
    faults.hang_syncs()  # so that the transfers cannot succeed by waiting
    for name in cluster.names:
        cluster.sftp(name, f"put {tmp_path}/file {name}\nget {name} {tmp_path}/{name}\n")
        assert (tmp_path / name).read_bytes() == (tmp_path / "file").read_bytes()
    faults.release_syncs()
    wait_for("the recovery", lambda: health(cluster, other, slow).startswith("healthy"))
    cluster.settle()


@pytest.mark.parametrize(
    ("directory", "disk"), [pytest.param("raft", "log", marks=pytest.mark.soak), ("chunks", "content")]
)
def test_a_session_on_a_member_with_a_hung_disk_stops_counting_toward_a_limit(
    cluster: Cluster, directory: str, disk: str
) -> None:
    leader = cluster.leader()
    hung = next(name for name in cluster.names if name != leader)
    cluster.run("user", "add", "single", "--key", cluster.about["users"][0]["key"] + ".pub", "--max-sessions", "1")
    faults = HostFaults(cluster.folder / hung)
    with subprocess.Popen(
        cluster.sftp_command(hung, user="single"),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ):
        wait_for("the session", lambda: b"single" in cluster.run("sessions", "list").stdout)
        faults.hang_syncs(directory)
        try:
            wait_for("the finding", lambda: f"stalled: a sync of its {disk} disk" in health(cluster, leader, hung))
            cluster.sftp(leader, "ls\n", user="single")
        finally:
            faults.release_syncs()


@pytest.mark.timings(FAST_SWEEP)
def test_a_hung_disk_is_reported_everywhere_and_does_not_keep_space_in_use(cluster: Cluster, tmp_path: Path) -> None:
    cluster.switch_off_trash()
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

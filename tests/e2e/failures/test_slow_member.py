"""A member whose disk is slow or hung holds up no other. tests/sim/test_health.py checks the time limits."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_faults import HostFaults
from tests.support.cluster.injection import FAST_REPAIR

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


@pytest.mark.parametrize(("directory", "disk"), [("raft", "log"), ("chunks", "content")])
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

"""`member remove` beside a dead member says what it waits for, ends by itself, and goes on when it is asked again."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import RAFTMFT, process_is_alive, wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.timeouts import run_with
from tests.support.suite import forked


@pytest.mark.timed
@pytest.mark.timings(FAST_REPAIR)
def test_a_removal_fails_while_another_member_is_dead_and_can_be_completed_later(
    clusters: Clusters, tmp_path: Path
) -> None:
    four = clusters(4)
    remove = ("member", "remove", "n4", "--data-dir", four.node("n1")["data_dir"])
    content = os.urandom(20 << 20)
    (tmp_path / "f").write_bytes(content)
    four.sftp("n1", f"put {tmp_path}/f f")
    four.settle()
    four.kill("n3")
    four.settle()
    with forked.popen([*RAFTMFT, *remove], stderr=subprocess.PIPE) as removing:
        assert removing.stderr is not None
        assert removing.stderr.readline().startswith(b"Copies the content of n4"), "it says what it will do"
        assert removing.stderr.readline().startswith(b"removing n4: "), "it says what it waits for"
        removing.send_signal(signal.SIGINT)
        told = removing.stderr.read().decode()
    assert removing.returncode == 130 and "n4 is still a member" in told, told
    begun = time.monotonic()
    refused = run_with({"cli.cluster.member_waits.PATIENCE_S": 1.0}, *remove)
    tiers.assert_within(time.monotonic() - begun, 60, "a removal that cannot finish")
    assert refused.returncode == 1
    line = refused.stderr.decode().splitlines()[-1]
    assert "n3 is dead" in line and "raftmft member remove n3 --force" in line, line
    modes = {m["name"]: m["mode"] for m in json.loads(four.run("member", "list", "-o", "json").stdout)}
    assert modes == {"n1": "active", "n2": "active", "n3": "active", "n4": "leaving"}
    four.restart("n3")
    assert b"n4 is removed" in four.run("member", "remove", "n4").stdout
    wait_for("the end of the removed node", lambda: not process_is_alive(four.pid_or("n4")))
    four.sftp("n2", f"get f {tmp_path}/back")
    assert (tmp_path / "back").read_bytes() == content


def test_a_voter_that_has_just_died_prevents_every_removal_but_its_own(clusters: Clusters) -> None:
    three = clusters(3)
    leader = json.loads(three.run("status", "-o", "json", check=False).stdout)["leader"]
    living, dead = sorted({"n1", "n2", "n3"} - {leader})
    three.kill(dead)
    client = Client(three.node(leader)["data_dir"], None)
    with pytest.raises(RaftmftError, match=f"no working majority.* {dead}"):
        client.call("DELETE", f"/api/v1/members/{living}")
    assert b"would be refused" in three.run("member", "remove", living, "--dry-run", node=leader).stdout
    three.run("member", "remove", dead, "--force", node=leader)
    with pytest.raises(RaftmftError, match="never have a quorum"):
        client.call("DELETE", f"/api/v1/certs/{living}")
    three.run("member", "set-weight", living, "50", node=leader)


def test_only_one_of_two_concurrent_removals_succeeds_if_both_would_end_the_quorum(clusters: Clusters) -> None:
    four = clusters(4)
    leader = json.loads(four.run("status", "-o", "json", check=False).stdout)["leader"]
    dead, one, other = sorted({"n1", "n2", "n3", "n4"} - {leader})
    four.kill(dead)

    def remove(node: str, name: str) -> None:
        with suppress(RaftmftError):
            Client(four.node(node)["data_dir"], None).call("DELETE", f"/api/v1/members/{name}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(remove, (leader, one), (one, other)))
    four.run("member", "set-weight", leader, "50", node=leader)
    assert len(json.loads(four.run("member", "list", "-o", "json", node=leader).stdout)) == 3


def test_a_forced_removal_does_not_count_copies_that_were_only_just_ordered(clusters: Clusters, tmp_path: Path) -> None:
    three = clusters(3)
    three.run("config", "set", "replicas", "1")
    three.run("config", "set", "repair.rate", "1M")
    (tmp_path / "f").write_bytes(os.urandom(90 << 20))
    three.sftp("n1", f"put {tmp_path}/f f")
    client = Client(three.node("n1")["data_dir"], None)
    wait_for("checked shares", lambda: all(one["has_share"] for one in client.get("/api/v1/status")["members"]))
    client.call("PUT", "/api/v1/config/replicas", {"value": "3"})
    with pytest.raises(RaftmftError, match="only copy"):
        client.call("DELETE", "/api/v1/members/n3")

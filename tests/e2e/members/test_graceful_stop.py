"""Nobody notices a member that stops; a standby steps in; drills show it."""

import json
import os
import signal
import socket
from contextlib import contextmanager

import paramiko
import pytest

from raftmft.cli.common.client import Client, Conflict
from raftmft.errors import RaftmftError
from tests.support import tiers
from tests.support.cluster.harness import process_is_alive, wait_for
from tests.support.cluster.hosts import refused

pytestmark = pytest.mark.contract(6)


def address(cluster, name):
    host, port = cluster.node(name)["sftp"].split(":")
    return host, int(port)


def log_in(cluster, transport):
    transport.auth_publickey("demo", paramiko.Ed25519Key(filename=cluster.about["users"][0]["key"]))
    return transport.open_sftp_client()


@contextmanager
def connected(cluster, name):
    with paramiko.Transport(address(cluster, name)) as transport:
        transport.start_client()
        yield transport


def stop(cluster, name):
    """SIGTERM; returns its pid once its port is closed."""

    def is_closed():
        with socket.socket() as probe:
            return probe.connect_ex(address(cluster, name)) != 0

    os.kill(pid := cluster.pid(name), signal.SIGTERM)
    wait_for("its port to close", is_closed)
    return pid


def api(cluster, name):
    return Client(cluster.node(name)["data_dir"], None)


def serving(cluster, name):
    return {member["name"]: member["why"] for member in cluster.status(name)["members"] if member["serves"]}


def newest_session(cluster, name):
    return max(api(cluster, name).get("/api/v1/sessions")["sessions"], key=lambda row: row["id"])["member"]


def test_drain_and_stop_wait_for_a_relayed_upload(cluster):
    cluster.unpin()
    assert b"safe to stop n1" in cluster.run("member", "drain", "n1", "--wait").stdout
    with pytest.raises(RaftmftError, match="draining"):
        api(cluster, "n1").get("/servingz")
    with connected(cluster, "n1") as transport, log_in(cluster, transport).open("relayed", "w") as file:
        file.write(b"before ")
        wait_for(
            "it to tell of the relay",
            lambda: (
                b"1 relayed connection"
                in cluster.run("member", "drain", "n1", "--wait", "--timeout=0", node="n2", check=False).stderr
            ),
        )
        pid = stop(cluster, "n1")
        file.write(b"after")
    wait_for("its end", lambda: not process_is_alive(pid))
    with connected(cluster, "n2") as transport:
        assert log_in(cluster, transport).open("relayed").read() == b"before after"
    cluster.settle()
    assert "no quorum. Nothing was" in refused(cluster.run("member", "drain", "n2", "--wait", node="n2", check=False))
    with pytest.raises(Conflict, match="n1 is dead"):
        api(cluster, "n2").call("POST", "/api/v1/members/n2/fault", {"kind": "kill", "seconds": 1})
    told = cluster.run("doctor", check=False)
    assert told.returncode == 1 and b"problem  node: it does not" in told.stdout and told.stdout.count(b"is open") == 2
    cluster.restart("n1")
    cluster.settle()
    assert b"last stop: clean" in cluster.run("doctor", check=False).stdout


def test_standbys_serve_while_the_active_member_stops_and_a_second_signal_forces_the_stop(cluster):
    cluster.unpin()
    for name in ("n2", "n3"):
        cluster.run("member", "set-mode", name, "standby")
    cluster.settle()
    wait_for("n1 alone to serve", lambda: serving(cluster, "n1") == {"n1": "active"})
    with connected(cluster, "n1") as transport:
        pid = stop(cluster, "n1")
        sftp = log_in(cluster, transport)  # who had connected may still log in
        held = sftp.open("held", "w")
        with connected(cluster, "n2") as other:
            log_in(cluster, other)
            assert newest_session(cluster, "n2") != "n1"
        wait_for(
            "status to say why",
            lambda: (
                b"n2, n3 (standby, but no active member can serve); not to n1 (stopping)"
                in cluster.run("status", node="n2").stdout
            ),
        )
        held.write(b"x")
        os.kill(pid, signal.SIGTERM)
        wait_for("its end", lambda: not process_is_alive(pid))
    cluster.restart("n1")
    wait_for("n1 to serve again", lambda: serving(cluster, "n2") == {"n1": "active"})
    with connected(cluster, "n2") as transport:
        log_in(cluster, transport)
        assert newest_session(cluster, "n2") == "n1"
    assert b"warning  last stop: killed" in cluster.run("doctor", check=False).stdout


def test_drills_inject_real_faults_and_pass(cluster, tmp_path):
    cluster.unpin()
    drills = []
    of_leader = tiers.scaled(["kill-leader", "pause"], ["kill-leader", "pause", "partition"])  # see test_read_leases.py
    for kinds in (["rolling-restart"], ["disk-full", "restore-backup"], of_leader):
        term = cluster.status()["term"]
        done = cluster.run(
            "drill",
            *kinds,
            "--seconds=3",
            "--max-gap=30",
            f"--report-dir={tmp_path}",
            "-ojson",
            "--rate=1",
            check=False,
        )
        assert done.returncode == 0, (done.stdout, done.stderr)
        drills += json.loads(done.stdout)["drills"]
    assert cluster.status()["term"] >= term + len(of_leader), "each time the leader was hit"
    assert [drill["failed"] for drill in drills[:3]] == [0, 0, 0] and all(drill["uploads"] for drill in drills)
    logs = "".join(log.read_text() for log in cluster.folder.glob("*.log"))
    assert (logs.count("stopped cleanly"), logs.count("last stop was not clean")) == (3, 1) and "disk full" in logs
    assert "drill: kill of" in json.dumps(cluster.audit("--kind", "admin"))
    assert [user["name"] for user in json.loads(cluster.run("user", "list", "-ojson").stdout)] == ["demo"]
    assert len(list(tmp_path.glob("drill-*.html"))) == len(list(tmp_path.glob("drill-*.json"))) == 3


def test_a_production_cluster_refuses_unconfirmed_drills_and_a_join_with_a_wrong_address(hosts):
    hosts.start(a := hosts.init("a", "--name", "a"))
    hosts.wait_ready(a)
    where = f"--data-dir={a.data_dir}"
    assert "add --yes" in refused(hosts.run("drill", "pause", where))
    assert "only runs on a raftmft dev cluster" in refused(hosts.run("drill", "partition", "--yes", where))
    assert "no member has a zone" in refused(hosts.run("drill", "lose-zone", "--yes", where))
    for kind, why in {"partition": "by raftmft dev", "kill": "no quorum"}.items():
        with pytest.raises(Conflict, match=why):
            Client(str(a.data_dir), None).call("POST", "/api/v1/members/a/fault", {"kind": kind, "seconds": 1})
    token = hosts.token(a)
    assert "cannot reach this host at 127.0.0.9" in refused(hosts.run_join("b", token, "--advertise", "127.0.0.9"))
    assert len(hosts.members(a)) == 1 and not (hosts.folder / "b").exists()
    hosts.join("b", token, "--advertise", "127.0.0.9", "--no-check")
    assert len(hosts.members(a)) == 2

"""After the permanent loss of a majority, one survivor continues and trusts no former member. With real processes."""

from __future__ import annotations

import json
import signal

from raftmft.cluster.keyring import KeyRing
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, names, put, put_everywhere, recover, three
from tests.support.cluster.hosts import Host, Hosts, refused


def keys(host: Host) -> list[str]:
    return KeyRing.load(host.data_dir / "keys" / "cluster.key").names()


def test_one_survivor_continues_and_no_former_member_is_trusted(hosts: Hosts) -> None:
    a, b, c = three(hosts)
    put_everywhere(hosts, a, "kept", b"x" * 3_000_000)
    assert "is in use by a running node" in refused(
        hosts.run("recover", "--data-dir", str(a.data_dir), "--i-accept-data-loss", "files")
    )
    hosts.end(a)
    line = refused(hosts.run("recover", "--data-dir", str(a.data_dir), "--i-accept-data-loss", "files"))
    assert "other members answer" in line and "b at 127.0.0.1:" in line, line
    for lost in (b, c):
        hosts.end(lost, signal.SIGKILL)
    shown = hosts.run("recover", "--data-dir", str(a.data_dir), "--dry-run", "-o", "json")
    about = json.loads(shown.stdout)
    assert sorted(about["given_up"]) == ["b", "c"]
    assert not about["recovered"] and about["last_index"] >= about["commit_index"] > 0 and about["files"] == 1
    assert "nothing was changed" in refused(
        hosts.run("recover", "--data-dir", str(a.data_dir), "--i-accept-data-loss", "other")
    )
    refused(hosts.run("recover", "--data-dir", str(a.data_dir)), 2)
    done = recover(hosts, a)
    assert done["cluster_id"] != about["cluster_id"] and done["last_index"] == about["last_index"]
    assert "nothing to recover" in refused(
        hosts.run("recover", "--data-dir", str(a.data_dir), "--i-accept-data-loss", "files")
    )
    hosts.start(a)
    hosts.wait_ready(a)
    assert names(hosts, a) == ["a"]
    assert get(a, "kept") == b"x" * 3_000_000
    put(a, "after", b"written after the recovery")
    records = hosts.json_lines(a, "audit", "query", "--kind", "admin")
    assert any("cluster recover: a goes on alone" in record["target"] for record in records)
    assert hosts.run("audit", "verify", "--data-dir", str(a.data_dir)).returncode == 0
    wait_for("another cluster key", lambda: keys(a) != keys(b))
    # An old member that comes back is nobody here, and hears it.
    term = hosts.json(a, "status")["term"]
    hosts.start(c)
    wait_for("c to hear that it is of another cluster", lambda: "has stopped serving" in c.log.read_text())
    # Two survivors that were both recovered are two clusters.
    hosts.end(c)
    recover(hosts, b, "--although-others-answer")
    hosts.start(b)
    hosts.wait_ready(b)
    add_user(hosts, b, "bob")
    assert names(hosts, b) == ["b"] and names(hosts, a) == ["a"]
    assert b"bob" not in hosts.run("user", "list", "--data-dir", str(a.data_dir)).stdout
    assert hosts.json(a, "status")["term"] == term, "nobody of before took part in an election"
    token = hosts.token(b)
    seed = json.loads((a.data_dir / "seed.json").read_text())
    assert seed["cluster_id"] == done["cluster_id"]
    assert "different cluster" in refused(
        hosts.run(*hosts.join_words("d", token, "--name", "d"), f"127.0.0.1:{port(a)}")
    )


def port(host: Host) -> int:
    line = next(
        line for line in (host.data_dir / "raftmft.toml").read_text().splitlines() if line.startswith("peer_port")
    )
    return int(line.split("=")[1])

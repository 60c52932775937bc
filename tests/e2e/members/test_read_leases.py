"""`reads.mode = leased` on real processes: leases follow the option, and reads stay linearizable in a drill."""

import json
from urllib.request import urlopen

from tests.support.cluster.harness import wait_for
from tests.support.tiers import scaled


def gauges(cluster, metric):
    """The different values that the nodes report."""
    found = set()
    for name in cluster.names:
        with urlopen(cluster.node(name)["admin"] + "/metrics", timeout=60) as answer:
            lines = answer.read().decode().splitlines()
        found |= {float(line.split()[1]) for line in lines if line.startswith(f"raftmft_{metric} ")}
    return found


def test_leased_reads_are_linearizable_while_the_leader_fails(cluster, tmp_path):
    assert gauges(cluster, "reads_leased") == gauges(cluster, "has_read_lease") == {0}
    cluster.run("config", "set", "audit.opens", "relaxed")
    cluster.run("config", "set", "reads.mode", "leased")
    wait_for("all nodes to hold a lease", lambda: gauges(cluster, "has_read_lease") == {1})
    assert gauges(cluster, "reads_leased") == {1}

    cluster.unpin()
    term = cluster.status()["term"]
    kinds = scaled(["partition"], ["partition", "pause", "kill-leader", "rolling-restart"])
    done = cluster.run(
        "drill", *kinds, "--seconds=2", "--max-gap=30", f"--report-dir={tmp_path}", "-ojson", "--rate=2", check=False
    )
    assert done.returncode == 0, (done.stdout, done.stderr)
    assert all(drill["linearizable"] and drill["uploads"] for drill in json.loads(done.stdout)["drills"])
    assert cluster.status()["term"] > term, "the leader was cut off"

    wait_for("all nodes to hold a lease again", lambda: gauges(cluster, "has_read_lease") == {1})
    cluster.run("config", "set", "reads.mode", "strict")
    wait_for("the leases to end", lambda: gauges(cluster, "has_read_lease") == {0})

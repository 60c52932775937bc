"""A bug in a feature fails its job or task, is reported, and stops no node."""

import json
from urllib.request import urlopen

import pytest

from tests.support.cluster import injection
from tests.support.cluster.harness import wait_for

pytestmark = pytest.mark.contract(6)

BUGS = """
import os
from raftmft.features.pulls.attempt import Attempt
from raftmft.features.pulls.scheduler import PullScheduler

def break_while_marked(owner, name):
    original = getattr(owner, name)
    async def broken(*arguments):
        if os.path.exists(os.path.join({folder!r}, name)):
            raise KeyError("injected")
        await original(*arguments)
    setattr(owner, name, broken)

break_while_marked(Attempt, "perform")
break_while_marked(PullScheduler, "begin_due")
"""


@pytest.fixture
def bugs(tmp_path, monkeypatch):
    """A directory. In the nodes that start later, a method raises an exception while a file there has its name."""
    (folder := tmp_path / "bugs").mkdir()
    prelude = injection.prelude
    monkeypatch.setattr(injection, "prelude", lambda *given: prelude(*given) + BUGS.format(folder=str(folder)))
    return folder


def reports(cluster, task):
    members = json.loads(cluster.run("task", "list", "-o", "json", check=False).stdout)["members"]
    return {member["name"]: one for member in members for one in member["tasks"] if one["name"] == task}


def metric(cluster, node, name):
    with urlopen(f"{cluster.node(node)['admin']}/metrics") as answer:
        return next(float(line.split()[1]) for line in answer if line.startswith(f"raftmft_{name} ".encode()))


def test_bugs_in_a_pull_run_and_its_scheduler_are_reported_and_stop_no_node(bugs, cluster, sftp_partner):
    pids = [cluster.pid(name) for name in cluster.names]
    sftp_partner.put("file", b"content", mtime=1000)
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    cluster.run("connection", "add", "bank", *sftp_partner.arguments)
    cluster.run("job", "add", "in", "--connection", "bank", "--user", "demo", "--to", "/in", "--stable-for", "0")

    (bugs / "perform").touch()
    assert cluster.run("job", "run", "in", check=False).returncode == 1
    run = json.loads(cluster.run("job", "show", "in", "-o", "json", check=False).stdout)["last_run"]
    assert run["state"] == "failed" and run["error"].startswith("internal error (KeyError at ")
    wait_for("the job in the status", lambda: cluster.attention() == [["failing-jobs"]] * 3)
    report = reports(cluster, "pull-runs")[run["member"]]
    assert (report["state"], report["failures"], report["last_error"]) == ("running", 1, run["error"])
    assert "KeyError: 'injected'" in (cluster.folder / f"{run['member']}.log").read_text()
    assert metric(cluster, run["member"], "task_failures_total") == 1
    (bugs / "perform").unlink()
    cluster.run("job", "run", "in")
    wait_for("a clean status", lambda: cluster.attention() == [[]] * 3)

    (bugs / "begin_due").touch()
    wait_for("the task in the status", lambda: cluster.attention() == [["failing-tasks"]] * 3)
    assert b"raftmft task list" in cluster.run("status").stdout
    (leader,) = [name for name, one in reports(cluster, "pull-schedules").items() if one["state"] == "failing"]
    listed = cluster.run("task", "list", check=False)
    assert listed.returncode == 1 and f"failing on {leader}".encode() in listed.stdout
    assert metric(cluster, leader, "tasks_failing") == 1
    (bugs / "begin_due").unlink()
    wait_for("a clean status", lambda: cluster.attention() == [[]] * 3)
    assert reports(cluster, "pull-schedules")[leader]["last_run"]
    assert [cluster.pid(name) for name in cluster.running()] == pids

    assert cluster.run("task", "list", "--member", "nobody", check=False).returncode == 1
    cluster.kill(*cluster.names[1:])
    members = json.loads(cluster.run("task", "list", "-o", "json").stdout)["members"]
    assert [(bool(member["tasks"]), bool(member["problem"])) for member in members] == [(1, 0), (0, 1), (0, 1)]

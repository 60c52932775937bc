"""Pushes and pull jobs find the one member of a cluster that has a directory mounted."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import RAFTMFT, Cluster, wait_for
from tests.support.cluster.pull_jobs import Jobs, digests
from tests.support.partners.mounts import marked

pytestmark = pytest.mark.contract("guarantees")


def test_work_moves_to_the_member_that_has_the_mount(cluster: Cluster, tmp_path: Path) -> None:
    nas = marked(tmp_path / "nas")
    files = {f"{number}.csv": bytes([number]) for number in range(3)}
    (nas / "out").mkdir()
    for name, content in files.items():
        (nas / "out" / name).write_bytes(content)
    follower = max(set(cluster.names) - {cluster.leader(), "n1"})
    add_settings(cluster, follower, directories=[str(nas)])
    cluster.kill(follower)
    cluster.restart(follower)
    cluster.wait_ready(follower)
    cluster.settle()

    jobs = Jobs(cluster)
    jobs.run("connection", "add", "nas", str(nas))
    report = jobs.run("connection", "test", "nas").decode()
    assert re.search(rf"n1 +skipped +n1 does not allow .*works from {follower}\.", report, re.DOTALL), report
    jobs.run("rule", "add", "on", "--on", "upload", "--attempts", "1", "--do", "push connection=nas to=in/")
    jobs.call(
        "POST",
        "jobs",
        {
            "name": "nas",
            "connection": "nas",
            "user": "demo",
            "from": "out",
            "to": "/nas",
            "stable_for_s": 0,
            "after": "delete",
        },
    )
    jobs.start("nas")
    assert not jobs.finish("nas")["error"]
    assert jobs.published("nas") == digests(files) and not list((nas / "out").iterdir())

    def states() -> list[str]:
        return [one["state"] for one in json.loads(jobs.run("event", "list", "-o", "json"))]

    wait_for("the pushes", lambda: "waiting" not in states())
    assert states() == ["done"] * len(files)
    assert {path.name: path.read_bytes() for path in (nas / "in").iterdir()} == files

    (nas / ".raftmft-mount").unlink()
    assert cluster.run("connection", "test", "nas", check=False).returncode == 1
    jobs.start("nas")
    assert f"on {follower}, {nas} has no marker" in jobs.finish("nas")["error"]


def test_a_member_whose_mount_is_read_only_uses_no_attempt_and_is_named(cluster: Cluster, tmp_path: Path) -> None:
    nas = marked(tmp_path / "nas")
    for name in ("n2", "n3"):  # so that n1 serves the session
        cluster.run("member", "set-mode", name, "standby")
    for name in ("n1", "n2"):
        add_settings(cluster, name, directories=[str(nas)])
    cluster.kill("n1", "n2")
    cluster.restart("n2")
    cluster.restarted.append(
        subprocess.Popen(
            [
                "unshare",
                "--mount",
                "sh",
                "-c",
                'mount --bind -o ro "$0" "$0" && exec "$@"',
                nas,
                *RAFTMFT,
                "node",
                "--data-dir",
                cluster.node("n1")["data_dir"],
            ],
            start_new_session=True,
        )
    )
    cluster.wait_ready("n1", "n2")
    cluster.settle()
    cluster.run("connection", "add", "nas", str(nas))
    cluster.run("rule", "add", "on", "--on", "upload", "--attempts", "1", "--do", "push connection=nas")
    cluster.sftp("n1", f"put {__file__} a\n")
    wait_for("the push", lambda: b"waiting" not in cluster.run("event", "list").stdout)
    assert (nas / "a").exists()
    wait_for("the report", lambda: b"n1 cannot use the connection nas" in cluster.run("status").stdout)
    assert b"is read-only" in cluster.run("member", "failures", "list", "-o", "json").stdout

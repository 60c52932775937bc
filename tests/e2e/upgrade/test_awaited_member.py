"""Two of three members of an old cluster are upgraded. They serve nothing until the third returns or is removed."""

from __future__ import annotations

import json
import socket

import pytest

from raftmft.core.levels import CURRENT
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import refused
from tests.support.frozen.cluster import CONTENTS, frozen_cluster

__all__ = ["frozen_cluster"]


def run(hosts, member, *words):
    return hosts.run(*words, "--data-dir", str(member.data_dir))


def start_without_the_former_leader(frozen_cluster, hosts):
    _, *members = frozen_cluster.members
    hosts.start(*members)
    for member in members:
        wait_for("the boot", lambda member=member: "Waiting for n1:" in member.log.read_text())
    return members


def test_they_name_the_missing_member_and_serve_once_it_has_started(frozen_cluster, hosts):
    member, _ = start_without_the_former_leader(frozen_cluster, hosts)

    done = run(hosts, member, "status")
    assert done.returncode == 4
    assert b"not serving, waiting for n1" in done.stdout
    assert json.loads(run(hosts, member, "status", "-o", "json").stdout)["upgrade"] == {"waiting_for": ["n1"]}
    assert len(hosts.members(member)) == 3
    for words in (("user", "list"), ("member", "drain", "n3"), ("status", "--wait", "ready", "--timeout", "0")):
        assert "raftmft member remove n1" in refused(run(hosts, member, *words))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", frozen_cluster.node(member).settings.sftp_port))

    hosts.start(frozen_cluster.members[0])
    hosts.wait_ready(*frozen_cluster.members)
    assert hosts.json(member, "status")["upgrade"] is None


def test_they_serve_all_acknowledged_files_once_it_is_removed(frozen_cluster, hosts):
    members = start_without_the_former_leader(frozen_cluster, hosts)

    done = run(hosts, members[0], "member", "remove", "n1", "--yes")
    assert done.returncode == 0, done.stderr.decode()

    hosts.wait_ready(*members)
    for member in members:
        assert hosts.json(member, "status")["feature_level"] == CURRENT.newest
        assert frozen_cluster.acknowledged_files(member) == CONTENTS["files"]
        assert "Traceback" not in member.log.read_text()


def test_a_minority_is_not_advised_to_remove_members_which_needs_a_quorum(frozen_cluster, hosts):
    member = frozen_cluster.members[1]
    hosts.start(member)
    wait_for("the admin socket", lambda: run(hosts, member, "status").returncode == 4)

    advice = refused(run(hosts, member, "status", "--wait", "ready", "--timeout", "0"))
    assert "member remove" not in advice
    assert "raftmft recover" in advice

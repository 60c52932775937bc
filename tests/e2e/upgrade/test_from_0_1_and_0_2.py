"""A cluster that a released program made and filled is upgraded host by host, and then has all that is new."""

import json
import os
import time

import pytest

from raftmft import __version__
from tests.support import tiers
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.cluster.released import RELEASED, RELEASED_0_2
from tests.support.cluster.rule_events import events, push_to_itself
from tests.support.cluster.small_files import entries_of_upload
from tests.support.cluster.stored_files import MIB, PROMISED_S, on_disk
from tests.support.cluster.upgrades import EARLIER_RELEASE_NODES, ENDS, needs_release, old, restart

__all__ = ["old"]

OLD_VERSION = "0.1.0"
"""What both releases report."""
FILES = {"empty": b"", "small": b"an order\n", "large": os.urandom(tiers.scaled(1, 3) * MIB + 1)}
REFUSE_BYTES = 24 * MIB


def fetched(cluster, node, tmp_path, directory="d"):
    (back := tmp_path / os.urandom(4).hex()).mkdir()
    cluster.sftp(node, f"get {directory}/* {back}\n")
    return {file.name: file.read_bytes() for file in back.iterdir()}


def assert_versions(cluster, upgraded):
    """Old and new members alike report which version each member runs, as JSON and in the tables."""
    wanted = {name: __version__ if name in upgraded else OLD_VERSION for name in cluster.names}
    for node in cluster.names:
        listed = json.loads(cluster.run("member", "list", "-o", "json", node=node).stdout)
        for members in (listed, cluster.status(node)["members"]):
            assert {member["name"]: member["version"] for member in members} == wanted, node
        for command in (("member", "list"), ("status",)):
            rows = [line.split() for line in cluster.run(*command, node=node).stdout.decode().splitlines()]
            shown = {row[0]: word for row in rows for word in row if word in (__version__, OLD_VERSION)}
            assert shown == wanted, (node, command)


def upgrade(cluster, name, end, wanted, tmp_path):
    """Upgrades the next member and adds a file through it. Every node must then serve all of `wanted`."""
    restart(cluster, name, end)
    position = cluster.names.index(name)
    assert_versions(cluster, cluster.names[: position + 1])
    cluster.sftp(name, f"put {tmp_path}/large d/{name}\n")
    wanted[name] = FILES["large"]
    assert all(fetched(cluster, node, tmp_path) == wanted for node in cluster.names)
    if name != cluster.names[-1]:
        cluster.pin(name, cluster.names[-1])
        assert fetched(cluster, name, tmp_path) == wanted, "relayed to an old member"
        cluster.pin(name)


def assert_inline_uploads_are_opt_in(cluster, tmp_path):
    def entries():
        name = os.urandom(8).hex()
        cluster.sftp("n1", f"put {tmp_path}/small {name}\n")
        return entries_of_upload(cluster, name)

    assert json.loads(cluster.run("config", "get", "upload.inline", "-o", "json").stdout)["value"] == "off"
    assert entries() == 2
    cluster.run("config", "set", "upload.inline", "on")
    wait_for("an upload of one entry", lambda: entries() == 1)  # the workers get the option asynchronously


@needs_release(RELEASED_0_2)
def test_a_cluster_of_0_2_0_is_upgraded_with_its_rules_and_shows_each_members_version(old, gpg, tmp_path):
    old.start_release(RELEASED_0_2, EARLIER_RELEASE_NODES)
    old.settle()
    for name, data in FILES.items():
        (tmp_path / name).write_bytes(data)
    (tmp_path / "key").write_bytes(gpg("-a --export"))
    push, server = push_to_itself(old, "partner/")
    old.run(
        "rule",
        "add",
        "send",
        "--on",
        "upload",
        "--names",
        "small",
        "--attempts",
        "1",
        "--do",
        f"encrypt key=@{tmp_path}/key to=/demo/encrypted",
        "--do",
        push,
    )
    old.sftp("n1", f"lcd {tmp_path}\nmkdir d\ncd d\nput empty\nput small\nput large\n")
    assert events(old, "send", "failed")[0]["actions_done"] == 1, "the server is not allowed yet"
    records = old.run("audit", "export").stdout
    wanted = dict(FILES)
    assert old.status()["feature_level"] == 5
    assert_versions(old, upgraded=[])
    for name, end in zip(old.names, ENDS, strict=False):
        upgrade(old, name, end, wanted, tmp_path)
    old.wait_upgraded()
    assert_inline_uploads_are_opt_in(old, tmp_path)
    assert old.status()["key_export"]["state"] == "unknown", "0.2.0 recorded no key exports"
    old.run("config", "set", "rules.allowed_hosts", server)
    old.run("event", "retry", "--rule", "send")
    events(old, "send", "done")
    assert gpg("--decrypt", fetched(old, "n2", tmp_path, "partner")["encrypted"]) == FILES["small"]
    assert old.run("audit", "export").stdout.startswith(records) and b'"publish"' in records
    old.run("audit", "verify")


@needs_release(RELEASED)
@pytest.mark.timed
@pytest.mark.timings(FAST_SWEEP, {"node.chunks.sweep.LOOK_EVERY_S": 1.0})
def test_data_of_the_first_release_stays_intact_during_and_after_the_upgrade(old, tmp_path):
    old.start_release(RELEASED, EARLIER_RELEASE_NODES)
    for name, data in (FILES | {"refuse": os.urandom(REFUSE_BYTES)}).items():
        (tmp_path / name).write_bytes(data)
    old.sftp(
        "n1",
        f"lcd {tmp_path}\nput refuse\nmkdir d\ncd d\nput empty\nput small\nput large\n"
        "ln -s small link\nln large twin\n",
    )
    old.run("user", "add", "anna", "--password-stdin", "--quota", "1GiB", input="qm²x gehµeim\n".encode())
    wanted = FILES | {"link": FILES["small"], "twin": FILES["large"]}
    records = old.run("audit", "export").stdout
    wait_for("all copies of the refuse", lambda: min(on_disk(old)) > REFUSE_BYTES)
    old.sftp("n2", "rm refuse\n")

    for name, end in zip(old.names, ENDS, strict=False):
        assert old.status()["feature_level"] == 1
        assert min(on_disk(old)) > REFUSE_BYTES, "nothing is swept beside a member that does not know the rule"
        upgrade(old, name, end, wanted, tmp_path)

    old.wait_upgraded()
    assert old.sftp_with_password("n2", "ls\n", "qm²x gehµeim", "anna").returncode == 0
    assert json.loads(old.run("user", "show", "anna", "-o", "json").stdout)["quota_bytes"] == 1 << 30
    old.run("config", "set", "audit.keep_records", "16")
    old.run("retention", "set", "/demo", "--trash", "1d")
    old.run("rule", "add", "again", "--on", "rename", "--do", "copy to=again")
    old.settle()
    old.sftp(old.names[-1], "rename d/small d/moved\nrename d/empty gone\nrm gone\nrm d/link\n")
    old.run("file", "restore", "/demo/gone", "--to", "/demo/d/empty")
    wait_for("the rule's copy", lambda: not old.sftp("n1", "ls d/again\n", check=False).returncode)
    wanted |= dict.fromkeys(("moved", "again"), wanted.pop("small"))
    del wanted["link"]
    began = time.monotonic()
    wait_for("the old refuse to be swept", lambda: max(on_disk(old)) < REFUSE_BYTES, 2 * PROMISED_S)
    tiers.assert_within(time.monotonic() - began, PROMISED_S, "sweeping the old garbage")
    assert all(fetched(old, node, tmp_path) == wanted for node in old.names)
    assert old.run("audit", "export").stdout.startswith(records) and b'"publish"' in records
    old.run("audit", "verify")
    wait_for("all copies", lambda: not old.run("check", "sync", check=False).returncode)

"""A cluster that the released program made and filled is upgraded host by host, and then has all that is new."""

import json
import os
import signal

import pytest

from tests.e2e.harness import Cluster, process_is_alive, wait_for
from tests.e2e.released import is_in_history, start_released
from tests.e2e.test_space import MIB, PROMISED_S, on_disk

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not is_in_history(), reason="the released commit is missing")]
FILES = {"empty": b"", "small": b"an order\n", "large": os.urandom(3 * MIB + 1)}
REFUSE_BYTES = 24 * MIB


@pytest.fixture
def old(tmp_path):
    cluster = Cluster(tmp_path / "c")
    try:
        start_released(cluster)
        yield cluster
    finally:
        cluster.stop()


def fetched(cluster, node, tmp_path):
    (back := tmp_path / os.urandom(4).hex()).mkdir()
    cluster.sftp(node, f"get d/* {back}\n")
    return {file.name: file.read_bytes() for file in back.iterdir()}


def test_what_it_stored_opens_whole_beside_old_members_and_after_them(old, tmp_path):
    for name, data in (FILES | {"refuse": os.urandom(REFUSE_BYTES)}).items():
        (tmp_path / name).write_bytes(data)
    old.sftp("n1", f"lcd {tmp_path}\nput refuse\nmkdir d\ncd d\nput empty\nput small\nput large\n"
                   "ln -s small link\nln large twin\n")
    old.run("user", "add", "anna", "--password-stdin", "--quota", "1GiB", input="qm²x gehµeim\n".encode())
    wanted = FILES | {"link": FILES["small"], "twin": FILES["large"]}
    records = old.run("audit", "export").stdout
    wait_for("all copies of the refuse", lambda: min(on_disk(old)) > REFUSE_BYTES)
    old.sftp("n2", "rm refuse\n")

    for name, end in zip(old.names, (signal.SIGTERM, signal.SIGKILL, signal.SIGTERM), strict=True):
        assert old.status()["feature_level"] == 1
        assert min(on_disk(old)) > REFUSE_BYTES, "nothing is swept beside a member that does not know the rule"
        os.kill(pid := old.pid(name), end)
        wait_for("its end", lambda pid=pid: not process_is_alive(pid))
        old.restart(name)
        old.wait_ready()
        old.sftp(name, f"put {tmp_path}/large d/{name}\n")
        wanted[name] = FILES["large"]
        assert all(fetched(old, node, tmp_path) == wanted for node in old.names)

    old.wait_upgraded()
    assert old.sftp_with_password("n2", "ls\n", "qm²x gehµeim", "anna").returncode == 0
    assert json.loads(old.run("user", "show", "anna", "-o", "json").stdout)["quota_bytes"] == 1 << 30
    old.run("config", "set", "audit.keep_records", "16")
    old.run("retention", "set", "/demo", "--trash", "1d")
    old.run("rule", "add", "again", "--on", "rename", "--do", "copy to=again")
    old.sftp("n3", "rename d/small d/moved\nrename d/empty gone\nrm gone\nrm d/link\n")
    old.run("file", "restore", "/demo/gone", "--to", "/demo/d/empty")
    wait_for("the rule's copy", lambda: not old.sftp("n1", "ls d/again\n", check=False).returncode)
    wanted |= dict.fromkeys(("moved", "again"), wanted.pop("small"))
    del wanted["link"]
    wait_for("the old refuse to be swept", lambda: max(on_disk(old)) < REFUSE_BYTES, PROMISED_S)
    assert all(fetched(old, node, tmp_path) == wanted for node in old.names)
    assert old.run("audit", "export").stdout.startswith(records) and b'"publish"' in records
    old.run("audit", "verify")
    wait_for("all copies", lambda: not old.run("check", "sync", check=False).returncode)

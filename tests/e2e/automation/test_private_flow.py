"""One rule decrypts, unpacks and pushes an archive on three nodes, and leaves no clear text behind."""

import json
import os
import zipfile

import pytest

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.cluster.rule_events import events, push_to_itself

pytestmark = pytest.mark.timings({**FAST_SWEEP, "features.rules.delivery.LOOK_EVERY_S": 0.1})
LARGE = 400_000


def stored_bytes(cluster):
    return max(
        float(line.split()[-1])
        for name in cluster.running()
        for line in Client(cluster.node(name)["data_dir"], None).get("/metrics").splitlines()
        if line.startswith("raftmft_chunk_bytes")
    )


def test_a_failed_event_keeps_no_clear_text_and_another_member_continues_at_the_right_file(cluster, gpg, tmp_path):
    def delivered():
        transfers = json.loads(cluster.run("transfer", "list", "-o", "json").stdout)["transfers"]
        return [one for one in transfers if one["delivery"] == "done"]

    files = {"first": b"1", "d/large": os.urandom(LARGE), **{f"d/{number}": b"%d" % number for number in range(8)}}
    with zipfile.ZipFile(tmp_path / "in.zip", "w") as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    (tmp_path / "public").write_bytes(gpg("-a --export"))
    (tmp_path / "private").write_bytes(gpg("-a --export-secret-keys"))
    (tmp_path / "in.zip.pgp").write_bytes(gpg(f"-e -f {tmp_path}/public -o - {tmp_path}/in.zip"))
    push, server = push_to_itself(cluster, "bank/")
    cluster.run("config", "set", "rules.allowed_hosts", server)
    cluster.run(
        "rule",
        "add",
        "open",
        "--on",
        "upload",
        "--names",
        "*.pgp",
        "--results",
        "private",
        "--attempts",
        "1",
        "--do",
        f"decrypt key=@{tmp_path}/private",
        "--do",
        "unzip",
        "--do",
        push,
    )
    cluster.settle()
    cluster.sftp("n3", f"lcd {tmp_path}\nmkdir bank\nmkdir bank/d\nput public bank/d/large\nput in.zip.pgp\n")
    [event] = events(cluster, "open", "failed")
    assert event["progress"] == "at file 2 of 10 (d/large)"
    wait_for("only the source on the disks", lambda: stored_bytes(cluster) < 1.5 * LARGE)

    cluster.sftp("n1", "rm bank/first\nrm bank/d/large\n")
    cluster.run("rule", "set", "open", "--attempts", "100")
    assert event["member"] == "n3"
    cluster.kill("n3")
    cluster.settle(copies=False)
    cluster.run("event", "retry", str(event["id"]))
    events(cluster, "open", "done")
    cluster.sftp("n2", f"lcd {tmp_path}\nget -r bank\n")
    cluster.switch_off_trash()  # only now, so that clear text which the rule has put in the trash would stay there
    cluster.sftp("n2", "rm bank/d/large\n")
    bank = tmp_path / "bank"
    del files["first"]
    assert {str(path.relative_to(bank)): path.read_bytes() for path in bank.rglob("*") if path.is_file()} == files
    wait_for("only the source on the disks", lambda: stored_bytes(cluster) < 1.5 * LARGE)
    [transfer] = wait_for("the delivery", delivered)
    timeline = cluster.run("transfer", "show", transfer["id"]).stdout.decode()
    assert all(f"(file {number} of 10) succeeded" in timeline for number in range(1, 11))

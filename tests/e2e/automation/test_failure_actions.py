"""A bad file goes to the error folder with its marker, is reported, and holds up nothing else of its sender."""

import json
import zipfile

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.mailbox import Mailbox

pytestmark = pytest.mark.timings({"features.rules.delivery.LOOK_EVERY_S": 0.1})


def test_the_same_bad_name_fails_twice_and_its_correction_releases_the_marker(cluster, tmp_path):
    def run(line):
        return json.loads(cluster.run(*line.split(), "-o", "json").stdout)

    def send(archive):
        cluster.sftp("n1", f"put {archive} a.zip\n")
        cluster.sftp("n2", f"put {__file__} all.done\n")
        wait_for("the events", lambda: not run("event list --waiting"))

    def names(directory):
        cluster.sftp("n3", f"get -r {directory} {tmp_path}\n")
        return sorted(path.name for path in (tmp_path / directory).iterdir())

    with zipfile.ZipFile(tmp_path / "good.zip", "w") as archive:
        archive.writestr("a.xml", "data")
    common = ("--on", "upload", "--order", "sender", "--on-failure", "move to=errors/")
    with Mailbox() as mailbox:
        mailbox.set_up(cluster)
        cluster.run(
            "rule",
            "add",
            "unpack",
            *common,
            "--names",
            "*.zip",
            "--do",
            "unzip to=work/",
            "--do",
            "delete",
            "--on-failure",
            "mail to=ops@example.org",
        )
        cluster.run("rule", "add", "deliver", *common, "--names", "!*.zip", "--do", "move to=/demo/out/")
        cluster.run(
            "rule",
            "add",
            "alert",
            "--on",
            "action-failed",
            "--names",
            "*.done",
            "--do",
            "mail to=all@example.org body='{{failed_rule}}: {{error}}'",
        )
        cluster.settle()
        for _ in range(2):
            send(__file__)
            assert "failed at action 1 (unzip)" in " ".join(mailbox.next_to("ops@example.org").text.split())
            assert mailbox.next_to("all@example.org").text.startswith("deliver: this file may be the marker of event")
        send(tmp_path / "good.zip")
    assert names("errors") == ["a-1.zip", "a.zip", "all-1.done", "all.done"] and names("out") == ["a.xml", "all.done"]
    transfer = run("transfer list")["transfers"][-1]["id"]
    assert b"failure action move" in cluster.run("transfer", "show", transfer).stdout
    assert b"3. on failure: move" in cluster.run("rule", "test", "unpack", "--event", "1").stdout

"""An event that is retried after another member has delivered the correction of its file."""

import json
import re
import socket

from tests.support.cluster.rule_events import events


def test_a_retry_does_not_overwrite_a_newer_upload_and_the_older_file_can_be_restored(cluster, sftp_partner, tmp_path):
    def run(*words):
        return cluster.run(*words).stdout.decode()

    def upload(node, text):
        (tmp_path / "a").write_text(text)
        cluster.sftp(node, f"put {tmp_path}/a prices.csv\n")

    actions = ("--do", "push connection=bank overwrite=yes", "--do", "delete")
    run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    run("connection", "add", "bank", *sftp_partner.arguments)
    run("rule", "add", "r", "--on", "upload", "--names", "*.csv", "--attempts", "1", *actions)
    (obstacle := sftp_partner.directory / "prices.csv").mkdir()
    upload("n1", "first")
    events(cluster, "r", "failed")
    obstacle.rmdir()
    upload("n2", "corrected")
    older, newer = (str(event["facts"]["index"]) for event in events(cluster, "r", "failed", "done"))
    with socket.socket() as refusing:  # a webhook that is not skipped fails the event
        refusing.bind(("127.0.0.1", 0))
        run("rule", "set", "r", *actions, "--do", f"webhook url=http://127.0.0.1:{refusing.getsockname()[1]}/")
        run("event", "retry", "1")
        events(cluster, "r", "done", "done")

    assert sftp_partner.files() == {"prices.csv": b"corrected"}
    timeline = run("transfer", "show", older)
    for text in (timeline, run("event", "show", "1"), run("event", "list")):
        assert f"superseded by the newer transfer {newer} (event 2)" in text
    transfers = json.loads(run("transfer", "list", "--name", "prices.csv", "-o", "json"))["transfers"]
    assert [one["delivery"] for one in transfers] == ["done", "superseded"]
    version, location = re.search(r"the trash has it as version (\d+) of (\S+)", timeline).groups()
    run("file", "restore", location, "--version", version, "--to", "/demo/old")
    cluster.sftp("n3", f"get old {tmp_path}/old\n")
    assert (tmp_path / "old").read_text() == "first"

"""Resends by filter, and the documents of a connection, on one node whose connections are directories."""

import json
import shutil

import pytest

from raftmft.cli.common.client import Client
from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import wait_for
from tests.support.partners.mounts import marked


class Site:
    """Rules take the files in /demo/in."""

    def __init__(self, cluster, directory):
        self.cluster = cluster
        self.directory = directory
        self.api = Client(cluster.node("n1")["data_dir"], None)
        for name in ("erp", "bank"):
            (directory / name).mkdir()
        add_settings(cluster, "n1", directories=[str(directory)])
        cluster.kill("n1")
        cluster.restart("n1")
        cluster.wait_ready("n1")
        for name in ("erp", "bank"):
            cluster.run("connection", "add", name, str(directory / name))
        cluster.sftp("n1", "mkdir in\n")

    def rule(self, *actions, options=()):
        words = [word for action in actions for word in ("--do", action)]
        self.cluster.run("rule", "add", "r", "--on", "upload", "--path", "/demo/in", *options, *words)

    def put(self, *names):
        for name in names:
            (self.directory / name).write_text(name)
        self.cluster.sftp("n1", "".join(f"put {self.directory / name} in/\n" for name in names))
        self.wait()

    def wait(self):
        wait_for("the events", lambda: not self.api.get("/api/v1/events", state="waiting")["events"])
        assert not self.api.get("/api/v1/events", state="failed")["events"]

    def collect(self, connection):
        """Takes the files that a connection has received, and returns their names."""
        self.wait()
        names = sorted(path.name for path in (self.directory / connection).iterdir())
        shutil.rmtree(self.directory / connection)
        (self.directory / connection).mkdir()
        return names


@pytest.fixture
def site(lone, tmp_path_factory):
    return Site(lone, marked(tmp_path_factory.mktemp("partners") / "nas"))


def test_only_the_chosen_connection_gets_the_files_again(site):
    site.cluster.switch_off_trash()
    site.rule(
        "push connection=bank",
        "zip to=/demo/out/{{name}}.zip",
        "push connection=erp file=result",
        "move file=source to=/demo/archive/",
    )
    site.put("c", "a", "b")
    site.cluster.sftp("n1", "rm out/*\nrm archive/b\n")
    assert (site.collect("bank"), site.collect("erp")) == (["a", "b", "c"], ["a.zip", "b.zip", "c.zip"])
    site.cluster.run("connection", "pause", "bank")

    preview = site.cluster.run("transfer", "resend", "--connection", "erp", "--dry-run").stdout.decode()
    assert "Rule r gets 2 files" in preview and "Action 1: push is not repeated" in preview
    assert "1 transfer cannot be resent" in preview and site.collect("erp") == []

    done = site.cluster.run("transfer", "resend", "--connection", "erp", "--since", "1h", "--yes", "-o", "json")
    assert json.loads(done.stdout) == {"files": 2, "skipped": []}
    assert (site.collect("bank"), site.collect("erp")) == ([], ["a.zip", "c.zip"])
    assert not site.api.get("/api/v1/files", path="/demo/out")["files"]

    command = done.stderr.decode().splitlines()[-1].partition("raftmft ")[2]
    repeated = site.cluster.run(*command.split(), "--yes", check=False)
    assert b"no transfer that matches is left" in repeated.stderr
    assert b"or a filter" in site.cluster.run("transfer", "resend", "--yes", check=False).stderr

    # The partner verifies the archive that it has received, which differs from the upload.
    transfer = site.api.get("/api/v1/transfers", name="a", kind="upload")["transfers"][0]["id"]
    site.cluster.run("transfer", "resend", transfer, "--connection", "erp", "--yes")
    site.wait()
    receipt, key = site.directory / "receipt.html", site.directory / "audit.pub"
    key.write_bytes(site.cluster.run("audit", "key").stdout)
    site.cluster.run("transfer", "receipt", transfer, "--connection", "erp", "--file", str(receipt))
    received = str(site.directory / "erp" / "a.zip")
    verified = site.cluster.run("transfer", "verify", str(receipt), "--key", str(key), "--file", received)
    assert b"your file has this size and digest" in verified.stdout
    report = site.cluster.run("transfer", "report", "--connection", "erp", "--period", "month", "--date", day_of(site))
    assert report.stdout.count(b"pushed") == 6


def day_of(site):
    return site.api.get("/api/v1/transfers")["transfers"][0]["time"][:10]


def test_a_batch_is_resent_once_to_the_chosen_connection(site):
    site.rule("push connection=bank", "push connection=erp", options=("--batch-marker", "*.done"))
    site.put("a", "b", "1.done")
    assert site.collect("bank") == site.collect("erp") == ["1.done", "a", "b"]
    site.cluster.run("connection", "pause", "bank")
    assert b"3 files queued" in site.cluster.run("transfer", "resend", "--connection", "erp", "--yes").stdout
    assert (site.collect("bank"), site.collect("erp")) == ([], ["1.done", "a", "b"])
    assert len(site.api.get("/api/v1/events")["events"]) == 2

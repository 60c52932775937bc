"""The links, API keys, pull jobs, rules and backups of version 0.3.0 work during and after a rolling upgrade."""

import os

import pytest

from tests.support.clients.https import Session
from tests.support.cluster.backups import Backups
from tests.support.cluster.harness import wait_for
from tests.support.cluster.pull_jobs import Jobs, digests
from tests.support.cluster.released import RELEASED_0_3, released_commands
from tests.support.cluster.share_links import create, listed
from tests.support.cluster.upgrades import EARLIER_RELEASE_NODES, ENDS, needs_release, old, restart

__all__ = ["old"]

pytestmark = needs_release(RELEASED_0_3)
CONTENT = os.urandom(300_000)
PASSWORD = ("", "sesame")
MAX_DOWNLOADS = 4
"""One before the upgrade, one through a new and an old member during it, and one afterward."""


class Installation:
    """Sets up each feature in a cluster. `use` exercises them through one node, and tracks what must have happened."""

    def __init__(self, cluster, partner, folder):
        self.cluster = cluster
        self.partner = partner
        self.pulled = {}
        self.uses = 0
        self.key, self.revoked_key = (listed(cluster, "user", "api-key", "create", "demo", name) for name in "ab")
        cluster.run("user", "api-key", "revoke", "demo", str(self.revoked_key["id"]), "--yes")
        with Session(cluster) as owner:
            for name in ("out/report", "out/archived", "in/first"):
                assert owner.put(f"/files/{name}?parents", data=CONTENT).status_code == 201
            self.share, self.share_id = create(owner, "/out/report", password=PASSWORD[1], max_downloads=MAX_DOWNLOADS)
            self.request, self.request_id = create(owner, "/in", kind="request", password=PASSWORD[1])
        self._create_symlinks()
        cluster.run("rule", "add", "collect", "--on", "download", "--names", "*.once", "--do", "delete")
        self.jobs = Jobs(cluster)
        self.jobs.add("bank", partner)
        self.backups = Backups(cluster, folder)
        self.backups.add_directory()

    def _create_symlinks(self):
        """demo sees all of a folder in which acme has one subdirectory."""
        run = self.cluster.run
        run("folder", "add", "partners")
        run("user", "add", "acme", "--key", self.cluster.about["users"][0]["key"] + ".pub")
        run("folder", "grant", "partners", "--user", "demo", "--rights", "all")
        run("folder", "grant", "partners", "--user", "acme", "--rights", "all", "--subdirectory", "/{user}")
        self.cluster.sftp("n1", "cd partners\nln -s own inside\nln -s ../other outside\n", user="acme")
        self.cluster.sftp("n1", "ln -s out/report latest\n")
        for name in ("acme/own", "other"):
            assert self.file("PUT", f"partners/{name}", data=CONTENT).status_code == 201

    def http(self, method, path, node, auth, **options):
        with Session(self.cluster, node, auth) as session:
            return session.request(method, path, **options)

    def file(self, method, name, node="n1", **options):
        return self.http(method, f"/files/{name}", node, ("demo", self.key["key"]), **options)

    def use(self, node):
        self.uses += 1
        assert self.http("GET", "/files/", node, ("demo", self.revoked_key["key"])).status_code == 401
        for link in ("latest", "partners/acme/inside"):
            assert self.file("GET", link, node).content == CONTENT
        self._use_links(node)
        self._collect(node)
        self._pull()

    def _use_links(self, node):
        download = f"{self.share}/files"
        upload = f"{self.request}/files/{self.uses}"
        assert self.http("GET", download, node, None).status_code == 401
        assert self.http("GET", download, node, PASSWORD).content == CONTENT
        assert self.http("PUT", upload, node, None, data=b"order").status_code == 401
        assert self.http("PUT", upload, node, PASSWORD, data=b"order").status_code == 201
        assert self.file("GET", f"in/{self.uses}", node).content == b"order"
        assert self.jobs.call("GET", f"links/{self.share_id}")["downloads"] == self.uses
        assert self.jobs.call("GET", f"links/{self.request_id}")["uploads"] == self.uses

    def _collect(self, node):
        name = f"{self.uses}.once"
        assert self.file("PUT", name, node, data=b"invoice").status_code == 201
        self.cluster.sftp(node, f"get {name} {self.backups.folder}\n")
        wait_for("the deletion after the download", lambda: self.file("HEAD", name, node).status_code == 404)

    def _pull(self):
        """The earlier files are still on the partner's server."""
        name = f"statement{self.uses}"
        self.pulled[name] = os.urandom(100_000)
        self.partner.put(name, self.pulled[name], mtime=1000)
        self.jobs.start("bank")
        run = self.jobs.finish("bank")
        assert (run["state"], run["files"], run["failures"]) == ("done", 1, [])


def assert_backups_continue(site, snapshot):
    backups = site.backups
    backups.json("verify", "t", "--read-data", "100%")
    assert site.file("DELETE", "out/archived").ok
    site.cluster.run("file", "restore", "/demo/out/archived", "--from", "t", "--snapshot", snapshot)
    assert site.file("GET", "out/archived").content == CONTENT
    assert backups.json("run", "t")["result"]["sent_chunks"] == 2, "only the last pulled and restored files are new"
    assert backups.states() == ["good"] * 3
    assert backups.extracted().items() >= {"report": CONTENT, **site.pulled}.items()


@pytest.mark.timings({"features.pulls.scheduler.LOOK_EVERY_S": 0.2})
def test_a_cluster_of_0_3_0_keeps_its_links_keys_jobs_and_backups(old, sftp_partner, tmp_path):
    old.start_release(RELEASED_0_3, EARLIER_RELEASE_NODES)
    old.settle()
    with released_commands(old, RELEASED_0_3):
        site = Installation(old, sftp_partner, tmp_path)
        site.use("n1")
        site.backups.json("run", "t")
        (exported := tmp_path / "cluster.yaml").write_bytes(old.run("export").stdout)
        records = old.run("audit", "export").stdout
    (snapshot,) = site.backups.json("list", "t")["snapshots"]

    *others, last = old.names
    for name, end in zip(others, ENDS, strict=False):
        restart(old, name, end)
    status = old.status()
    assert (status["feature_level"], status["members"][-1]["version"]) == (12, "0.3.0")
    for used in ("n1", last):  # a new member, then an old one
        site.use(used)
        assert site.file("GET", "partners/acme/outside", used).content == CONTENT
    assert site.backups.json("run", "t")["result"]["sent_chunks"] == 2, "only two pulled files are new"

    restart(old, last, ENDS[len(others)])
    old.wait_upgraded()
    site.use(last)
    assert site.http("GET", f"{site.share}/files", "n2", PASSWORD).status_code == 410
    assert site.file("GET", "partners/acme/outside").status_code == 403
    wait_for(
        "the report of the blocked link",
        lambda: b"/:partners/acme/outside" in old.run("file", "list", "--blocked-symlinks").stdout,
    )
    old.run("file", "restore", f"/demo/{site.uses}.once")  # the old rule has got the default period
    assert site.file("GET", f"{site.uses}.once").content == b"invoice"
    assert site.jobs.published("bank") == digests(site.pulled)
    assert_backups_continue(site, snapshot["id"])
    assert listed(old, "apply", "-f", str(exported), "--prune")["changes"] == []
    assert old.run("audit", "export").stdout.startswith(records) and b'"publish"' in records
    old.run("audit", "verify")
    assert not [log.name for log in old.folder.glob("*.log") if "Traceback" in log.read_text()]

"""`transfer resend` and `rule run` on one node, which is also the partner to which its rules push."""

import io
import itertools
import json
import zipfile
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.cluster.harness import wait_for
from tests.support.cluster.rule_events import push_to_itself

pytestmark = pytest.mark.timings(
    {
        "features.rules.scheduler.LOOK_EVERY_S": 0.1,
        "core.rules.reruns.runs.MAX_FILES": 2,
        "features.rules.reruns.runs.MAX_FILES": 2,
        "features.rules.reruns.runs.MAX_LISTED": 5,
        "features.rules.reruns.resends.MAX_FILES": 2,
    }
)


class Site:
    """Rules take the files in /demo/in, and `push` sends them to /demo/bank."""

    def __init__(self, cluster, directory):
        self.cluster = cluster
        self.api = Client(cluster.node("n1")["data_dir"], None)
        self.scratch = (directory / f"local-{number}" for number in itertools.count())
        self._clear()
        self.first_index = cluster.status()["commit_index"]
        self.push, server = push_to_itself(cluster, "bank/")
        self.run("config", "set", "rules.allowed_hosts", server)
        self.sftp("mkdir in")

    def _clear(self):
        """Removes the rules, events and files of the previous test, and resets its options."""
        for event in self.events():
            if event["state"] == "failed":
                self.run("event", "drop", str(event["id"]))
        for rule in self.api.get("/api/v1/rules")["rules"]:
            self.api.call("DELETE", f"/api/v1/rules/{rule['name']}")
        for option in ("rules.max_queue", "trash.default_s"):
            self.api.call("PUT", f"/api/v1/config/{option}", {"value": ""})
        self.api.call("DELETE", "/api/v1/users/demo")
        key = Path(self.cluster.about["users"][0]["key"] + ".pub").read_text().strip()
        self.api.call("POST", "/api/v1/users", {"name": "demo", "keys": [key]})

    def run(self, *words):
        done = self.cluster.run(*words)
        return (done.stdout + done.stderr).decode()

    def sftp(self, *lines):
        self.cluster.sftp("n1", "\n".join(lines) + "\n")

    def rule(self, name, *actions, path="in", options=""):
        self.run(
            "rule",
            "add",
            name,
            "--on",
            "upload",
            "--path",
            f"/demo/{path}",
            *options.split(),
            *(word for action in actions for word in ("--do", action)),
        )

    def put(self, files, *then):
        """Returns the transfer of the first file, after the rules have run."""
        local = {name: next(self.scratch) for name in files}
        for name, data in files.items():
            local[name].write_bytes(data)
        self.sftp(*(f"put {path} in/{name}" for name, path in local.items()), *then)
        self.events()
        return self.transfer(f"/in/{next(iter(files))}".removesuffix(".part"))

    def transfer(self, name, kind="upload"):
        return self.api.get("/api/v1/transfers", name=name, kind=kind)["transfers"][0]["id"]

    def events(self):
        wait_for("the events", lambda: not self.api.get("/api/v1/events", state="waiting")["events"])
        return self.api.get("/api/v1/events")["events"][::-1]

    def resend(self, transfer, *options, state="done"):
        output = self.run("transfer", "resend", transfer, *options)
        assert (last := self.events()[-1])["state"] == state, last["error"]
        return output

    def refusal(self, transfer, **body):
        with pytest.raises(RaftmftError) as refused:
            self.api.call("POST", f"/api/v1/transfers/{transfer}/resend", body)
        return str(refused.value)

    def files(self):
        self.sftp(f"get -r / {(top := next(self.scratch))}")
        return {str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*") if path.is_file()}

    def audit(self, kind):
        return self.cluster.audit("--kind", kind, "--after", str(self.first_index))

    def pushed(self):
        return [
            one["target"].removeprefix("/bank/") for one in self.audit("rename") if one["target"].startswith("/bank/")
        ]


@pytest.fixture(scope="module")
def node(module_clusters):
    return module_clusters(1)


@pytest.fixture
def site(node, tmp_path):
    return Site(node, tmp_path)


def test_an_archived_file_is_sent_again_and_no_existing_file_is_touched(site):
    site.cluster.switch_off_trash()
    site.rule("r", site.push, "move to=/demo/sent/")
    transfer = site.put({"a.part": b"first"}, "rename in/a.part in/a")
    assert "Action 1: push" in site.resend(transfer, "--dry-run") and len(site.events()) == 1
    site.resend(transfer)  # the partner still has it
    assert site.files() == {"bank/a": b"first", "sent/a": b"first"}
    assert len({event["facts"]["key"] for event in site.events()}) == 2

    site.run("rule", "set", "r", "--disabled")
    assert "is disabled" in site.refusal(transfer)
    site.run("rule", "remove", "r")  # and its events
    assert "no rule r any more" in site.refusal(transfer)
    site.put({"a": b"other"}, "rm bank/a", "rename sent old")
    site.rule("r", site.push, "delete")
    output = site.resend(transfer)
    assert all(words in output for words in ("has changed", "already sent again", "later upload"))
    assert site.files() == {"bank/a": b"first", "old/a": b"first", "in/a": b"other"}
    timeline = site.run("transfer", "show", transfer)
    assert timeline.count("Sent again through rule r by local administrator") == 2 and timeline.count(": push") == 3
    site.sftp("rm old/a")
    assert "no longer in a file, a version or the trash" in site.refusal(transfer)


def test_a_chain_delivers_once_and_each_rule_gets_the_content_that_it_had(site):
    with zipfile.ZipFile(archive := io.BytesIO(), "w") as writer:
        for name in "abc":
            writer.writestr(name, name)
    site.rule("open", "unzip to=/demo/work/")
    site.rule("keep", "copy to=/demo/kept/ exists=number")
    site.rule("send", site.push, "move to=/demo/sent/", path="work")
    site.rule("tell", "copy to=/demo/told/", path="sent")
    transfer = site.put({"x.zip": archive.getvalue()})
    expected = site.files()
    assert "several rules have handled this file (keep, open)" in site.refusal(transfer)
    for rule in ("open", "send"):
        site.sftp("rm bank/*", "rm told/a")
        site.resend(transfer, "--rule", rule)
        assert site.files() == expected
    site.resend(transfer, "--rule", "keep")
    assert site.files() == expected and site.pushed() == list("abc") * 3
    assert site.run("transfer", "show", transfer).count("Rule tell") == 9


def test_an_encrypted_resend_fails_instead_of_waiting_if_the_name_is_taken(site, gpg, tmp_path):
    (tmp_path / "public").write_bytes(gpg("-a --export"))
    site.rule("r", f"encrypt key=@{tmp_path}/public", site.push, options="--results visible")
    transfer = site.put({"a": b"clear"})
    site.resend(transfer, state="failed")
    failed = site.events()[-1]
    assert "exists with different content" in failed["error"]
    assert f"event {failed['id']} of rule r has failed" in site.refusal(transfer)
    site.run("event", "drop", str(failed["id"]))
    site.sftp("rm bank/*")
    site.resend(transfer)
    assert (files := site.files())["bank/a.pgp"] == files["in/a.pgp"] and len(files) == 3


def test_resending_one_file_resends_its_whole_batch_with_the_marker_last(site):
    site.cluster.switch_off_trash()
    site.rule(
        "r",
        "zip",
        f"{site.push} overwrite=yes",
        "move to=/demo/sent/ file=source",
        options="--batch-marker *.done --results private",
    )
    transfer = site.put({"a": b"1", "b": b"2", "c": b"3", "all.done": b"x"})
    expected = site.files()
    for one in (transfer, site.transfer("/in/all.done")):
        site.sftp("rm bank/*")
        assert "the whole batch of 4 files" in site.resend(one)
        assert site.files() == expected
    assert site.pushed() == ["all.zip", "all.done"] * 3
    site.sftp("rm sent/b")
    assert "the content of /demo/in/b is no longer" in site.refusal(transfer)


def test_a_download_that_a_rule_has_deleted_is_put_back(site):
    site.run("rule", "add", "r", "--on", "download", "--do", "delete")
    upload = site.put({"a": b"data"})
    for count in (1, 2):
        assert site.files() == {"in/a": b"data"}
        wait_for("the deletion", lambda count=count: len(site.events()) == count)
        assert f"transfer {(download := site.transfer('a', 'download'))}" in site.refusal(upload)
        site.resend(download)
    assert "is still at /demo/in/a" in site.refusal(download)
    assert site.run("transfer", "show", upload).count("Put back") == 2
    site.put({"a": b"next"})
    assert "another file is at" in site.refusal(download)


@pytest.mark.parametrize("options", ["--order sender", "--batch-marker *.done"])
def test_a_run_takes_the_selected_files_in_order_through_a_short_queue(site, options):
    site.put(dict.fromkeys(("all.done", "c", "a", "no.txt", "b", "d.part", "e"), b"x"))
    site.run("config", "set", "rules.max_queue", "4")
    site.rule("r", site.push, "copy to=copies/", options=f"--names !*.txt {options}")
    output = site.run("rule", "run", "r", "/demo/in", "--dry-run")
    assert "skipped /demo/in/no.txt: it does not meet the condition 'names'" in output and not site.events()
    result = json.loads(site.cluster.run("rule", "run", "r", "/demo", "-o", "json").stdout)
    assert (result["queued"], result["skipped"]) == (5, 2)
    assert {event["state"] for event in site.events()} == {"done"}
    assert site.pushed() == ["c", "a", "b", "e", "all.done"] and not site.api.get("/api/v1/events")["missed"]
    assert "rule run r /demo" in [one["target"] for one in site.audit("admin")]
    assert "was run on /demo/in/a by local administrator" in site.run("transfer", "show", site.transfer("/in/a"))
    assert b"there is no file" in site.cluster.run("rule", "run", "r", "/demo/no", check=False).stderr


@pytest.mark.parametrize("options", ["--order sender", "--batch-marker *.done"])
def test_a_failed_resend_does_not_stop_new_files(site, options):
    site.rule("r", site.push, "move to=/demo/sent/", options=options)
    transfer = site.put({"a": b"1", "a.done": b"x"})
    site.sftp("rename bank/a.done bank/a")
    site.resend(transfer, state="failed")
    site.put({"b": b"2", "b.done": b"x"})
    assert site.pushed()[-2:] == ["b", "b.done"]


def test_a_file_that_had_a_temporary_name_does_not_supersede_itself(site):
    site.rule("r", f"{site.push} overwrite=yes", "copy to=/demo/copies/ overwrite=yes")
    transfer = site.put({"a.part": b"1"}, "rename in/a.part in/a")
    site.sftp("rm bank/a", "rm copies/a")
    output = site.run("rule", "run", "r", "/demo/in")
    assert "0 files queued, 1 skipped (1 already delivered, which only raftmft transfer resend repeats)" in output
    site.resend(transfer)
    assert not site.events()[-1]["superseded"] and len(site.files()) == 3
    site.sftp("rm copies/a")
    site.rule("other", "copy to=/demo/copies/ overwrite=yes")
    site.run("rule", "run", "other", "/demo/in")
    assert not site.events()[-1]["superseded"] and len(site.files()) == 3


def test_the_only_rule_that_pushes_needs_no_name(site):
    site.rule("keep", "copy to=/demo/kept/")
    site.rule("send", site.push)
    assert "Rule keep does not run" in site.resend(site.put({"a": b"1"}))
    assert [event["rule"] for event in site.events()] == ["keep", "send", "send"]


def test_a_run_on_an_older_batch_does_not_replace_the_newer_archive(site):
    site.rule("r", "zip", f"{site.push} overwrite=yes", options="--batch-marker *.done --results private")
    for day in ("monday", "tuesday"):
        site.sftp(f"mkdir in/{day}", "-rm bank/*")
        site.put({f"{day}/a": day.encode(), f"{day}/x.part": b"x"}, f"rename in/{day}/x.part in/{day}/x.done")
    options = "--batch-marker *.done --results private"
    site.rule("other", "zip", f"{site.push}{{{{name}}}} overwrite=yes", options=options)
    for day, state, count in (("monday", "failed", 2), ("tuesday", "done", 3)):
        site.run("rule", "run", "other", f"/demo/in/{day}")
        assert site.events()[-1]["state"] == state and site.pushed() == ["x.zip", "x.done"] * count


def test_only_force_replaces_a_correction(site):
    """It is the last test, because its retention policy prevents the removal of the user."""
    site.run("retention", "set", "/demo", "--trash", "1d")
    site.rule("r", f"{site.push} overwrite=yes", "delete")
    first = site.put({"a": b"first"})
    corrected = site.put({"a": b"right"})
    assert "skipped, unless you add --force" in site.resend(first)
    assert site.files() == {"bank/a": b"right"}
    site.sftp("rm bank/a")
    site.resend(corrected)
    assert site.files() == {"bank/a": b"right"}
    site.resend(first, "--force")
    assert site.files() == {"bank/a": b"first"}
    assert site.api.get(f"/api/v1/transfers/{first}")["delivery"] == "done"
    assert "a forced resend since" in site.resend(corrected)
    assert f"by the resend of transfer {first}" in site.events()[-1]["superseded"]
    site.resend(corrected, "--force")
    assert site.files() == {"bank/a": b"right"}

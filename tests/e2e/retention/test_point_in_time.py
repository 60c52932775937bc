"""`file restore --as-of` undoes what a valid login has done, with OpenSSH's client and the commands."""

from __future__ import annotations

import json
import os
import threading
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any

from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.stored_files import flip, places
from tests.support.rules.icap_scanner import Scanner


def test_a_home_is_restored_and_unrestorable_files_are_reported(lone: Cluster, tmp_path: Path) -> None:
    (node,) = lone.names
    lone.store_plain()
    lone.switch_off_trash()
    good = {name: os.urandom(2000) for name in ("same", "twice", "renamed", "inside", "lost", "clean.doc")}
    for name, content in (good | {"junk": b"junk", "infected.doc": b"a sneeze"}).items():
        (tmp_path / name).write_bytes(content)

    def sftp(*lines: str) -> None:
        lone.sftp(node, "\n".join([f"lcd {tmp_path}", *lines, ""]))

    def restore(*options: str, code: int = 1) -> dict[str, Any]:
        done = lone.run("file", "restore", *options, "--as-of", then.isoformat(), "-o", "json", check=False)
        assert (done.returncode, done.stderr.count(b"\n")) == (code, code), done.stderr
        return json.loads(done.stdout or "{}") | {"said": done.stderr.decode()}

    then = datetime.now(UTC)
    assert "has no history" in restore("/demo", "--all")["said"]
    lone.run("retention", "set", "/demo", "--versions", "1", "--trash", "1d")
    assert "the history of /demo begins at" in restore("/demo", "--all")["said"]
    sftp("mkdir d", "put inside d/inside", "put infected.doc", *(f"put {name}" for name in good if name != "inside"))
    then = datetime.now(timezone(timedelta(hours=2)))
    wait_for("a later millisecond", lambda: datetime.now(UTC) > then + timedelta(milliseconds=2))
    sftp(
        "put junk twice",
        "put junk twice",
        "put junk renamed",
        "rename renamed renamed.locked",
        "rename d d.locked",
        "ln -s d.locked d",
        "put junk lost",
        "rm clean.doc",
        "rm infected.doc",
    )
    for path, at in places(lone, node, good["lost"]):
        flip(path, at)
    lone.run("scrub", "--now", check=False)

    with ThreadingTCPServer(("127.0.0.1", 0), Scanner) as server:
        server.may_answer, where = threading.Event(), f"127.0.0.1:{server.server_address[1]}"
        server.may_answer.set()
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        lone.run("config", "set", "rules.allowed_hosts", where)
        lone.run("rule", "add", "scan", "--on", "inspect", "--names", "*.doc", "--do", f"icap url=icap://{where}/scan")
        planned, done, again = restore("/demo", "--all", "--dry-run"), *(restore("/demo", "--all") for _ in range(2))
        server.shutdown()

    assert [(step["action"], step["path"].removeprefix("/demo/")) for step in planned["steps"]] == [
        ("create", "clean.doc"),
        ("remove", "d"),
        ("create", "d"),
        ("create", "d/inside"),
        ("remove", "d.locked"),
        ("remove", "d.locked/inside"),
        ("create", "infected.doc"),
        ("replace", "lost"),
        ("create", "renamed"),
        ("remove", "renamed.locked"),
        ("replace", "twice"),
    ]
    assert done["as_of"].startswith(then.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S"))
    assert {name: count for name, count in done["counts"].items() if count} == {
        "create": 4,
        "replace": 1,
        "remove": 4,
        "unchanged": 2,
        "problems": 2,
    }
    assert {name for name, count in again["counts"].items() if count} == {"unchanged", "problems"}
    infected, lost = done["steps"]
    assert infected["problem"].startswith("refused by scan") and "--from NAME" in lost["problem"]
    assert restore("/demo/renamed", "--to", "/demo/copy", code=0)["counts"]["create"] == 1
    for path, name in (
        ("twice", "twice"),
        ("renamed", "renamed"),
        ("copy", "renamed"),
        ("d/inside", "inside"),
        ("clean.doc", "clean.doc"),
        ("lost", "junk"),
    ):
        sftp(f"get {path} got")
        assert (tmp_path / "got").read_bytes() == (tmp_path / name).read_bytes(), path

    started, ended, *_ = [one for one in lone.audit("--kind", "admin") if one["target"].startswith("file restore")]
    assert started["target"] == f"file restore /demo as of {done['as_of']} from versions and trash: started"
    assert ended["user"] == "local administrator" and ": finished, create=4, replace=1" in ended["target"]
    assert b"add --as-of TIME" in lone.run("file", "restore", "/demo/twice", "--all").stderr


def test_the_waiting_events_of_an_attack_do_not_reach_a_mirror_after_the_restore(lone: Cluster, tmp_path: Path) -> None:
    def upload(content: bytes, *names: str) -> None:
        (tmp_path / "data").write_bytes(content)
        lone.sftp(lone.names[0], "".join(f"put {tmp_path / 'data'} {name}\n" for name in names))

    def events(*options: str) -> list[dict[str, Any]]:
        return json.loads(lone.run("event", "list", *options, "-o", "json").stdout)

    lone.run("retention", "set", "/demo", "--versions", "3", "--trash", "1d")
    lone.run("folder", "add", "mirror")
    lone.run("folder", "add", "gate")
    # The second upload of `first` finds its name taken in `gate`, and blocks the sender's later events.
    actions = ("--do", "copy to=/:gate/", "--do", "copy to=/:mirror/ exists=overwrite")
    lone.run("rule", "add", "mirror", "--on", "upload", "--user", "demo", "--path", "/demo", *actions)
    upload(b"good", "first", "second")
    wait_for("the mirror", lambda: [event["state"] for event in events()] == ["done", "done"])
    then = datetime.now(UTC)
    wait_for("a later millisecond", lambda: datetime.now(UTC) > then + timedelta(milliseconds=2))
    upload(b"encrypted", "first", "second")

    lone.run("rule", "set", "mirror", "--disabled")
    restored = lone.run("file", "restore", "/demo", "--all", "--as-of", then.isoformat())
    assert b"holds 2 unfinished events" in restored.stdout + restored.stderr
    lone.run("rule", "set", "mirror", "--enabled", *actions[2:])
    upload(b"new", "third")
    wait_for("the next delivery", lambda: events()[0]["state"] == "done")
    listed = json.loads(lone.run("file", "list", "/:mirror", "-o", "json").stdout)
    assert [file["size"] for file in listed] == [4, 4, 3]
    assert lone.run("event", "list", "--held").stdout.count(b" held ") == 2
    assert b"2 events dropped" in lone.run("event", "drop", "--rule", "mirror", "--held").stdout
    preview = lone.run("transfer", "resend", "--rule", "mirror", "--dry-run")
    assert b"2 transfers cannot be resent" in preview.stdout + preview.stderr


def test_a_restore_destroys_files_that_it_does_not_name_only_when_confirmed(lone: Cluster, tmp_path: Path) -> None:
    lone.switch_off_trash()
    (tmp_path / "old").write_text("old")
    (tmp_path / "tree").mkdir()
    lone.run("retention", "set", "/demo", "--versions", "1")
    lone.run("folder", "add", "plain")
    lone.sftp("n1", f"put {tmp_path}/old one\nput {tmp_path}/old two\n")
    then = datetime.now(UTC)
    wait_for("a later millisecond", lambda: datetime.now(UTC) > then + timedelta(milliseconds=2))
    for name in ("one", "two"):
        (tmp_path / "tree" / name).write_text("other content")
    lone.run("file", "import", str(tmp_path / "tree"), "/:plain")
    options = ("--as-of", then.isoformat(), "--overwrite")

    lone.run("file", "restore", "/demo/one", "--to", "/:plain/one", *options)
    whole = ("file", "restore", "/demo", "--all", "--to", "/:plain", *options)
    refused = lone.run(*whole, check=False)
    assert refused.returncode == 1
    assert b"1 entry in /:plain that cannot be recovered" in refused.stderr
    assert b"1 replaced" in lone.run(*whole, "--yes").stdout

"""Batches from the command line to their target, through three nodes."""

import json
import zipfile

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.rule_events import events, push_to_itself

pytestmark = pytest.mark.timings({"features.rules.scheduler.LOOK_EVERY_S": 0.2})


def shown(cluster, *words):
    return json.loads(cluster.run(*words, "-o", "json").stdout)


def test_repeated_batches_deliver_the_archive_before_the_marker_and_appear_in_timelines(cluster, tmp_path):
    push, server = push_to_itself(cluster, "out/")
    cluster.run("config", "set", "rules.allowed_hosts", server)
    cluster.run(
        "rule",
        "add",
        "r",
        "--on",
        "upload",
        "--path",
        "in",
        "--names",
        "*.xml",
        "--batch-marker",
        "*.done",
        "--results",
        "private",
        "--do",
        "zip",
        "--do",
        f"{push} overwrite=yes",
        "--do",
        "delete",
    )
    cluster.sftp("n1", "mkdir in\nmkdir out\n")
    for day in (1, 2):
        (data := tmp_path / "data").write_text(str(day))
        for node, name in (("n1", "a.xml"), ("n2", "b.xml"), ("n3", "all.done")):
            cluster.sftp(node, f"put {data} in/{name}\n")
        events(cluster, "r", *["done"] * day)
        cluster.sftp("n1", f"get out/all.zip {tmp_path}\nrmdir in\nmkdir in\n")
        with zipfile.ZipFile(tmp_path / "all.zip") as archive:
            assert [(name, int(archive.read(name))) for name in archive.namelist()] == [("a.xml", day), ("b.xml", day)]
    assert [one["target"] for one in cluster.audit("--kind", "rename")] == ["/out/all.zip", "/out/all.done"] * 2
    transfer = shown(cluster, "transfer", "list", "--name", "b.xml")["transfers"][0]
    timeline = cluster.run("transfer", "show", transfer["id"]).stdout.decode()
    assert transfer["delivery"] == "done" and "added to batch 2" in timeline and "all.zip" in timeline
    cluster.run("transfer", "receipt", transfer["id"], "-o", "json")

    cluster.run("config", "set", "rules.batch_wait_s", "1")
    cluster.sftp("n2", f"put {data} in/c.xml\n")
    wait_for("the problem", lambda: b"1 batch of rule r" in cluster.run("status", check=False).stdout)
    assert shown(cluster, "event", "retry", "--rule", "r", "--waiting") == {"events": 0}
    assert b"/demo/in/c.xml" in cluster.run("event", "show", "3").stdout
    cluster.run("event", "close", "3")
    events(cluster, "r", *["done"] * 3)
    assert [(one["file"], one["marker"]) for one in shown(cluster, "event", "show", "1")["files"]] == [
        ("/demo/in/a.xml", False),
        ("/demo/in/b.xml", False),
        ("/demo/in/all.done", True),
    ]

    cluster.run("user", "set", "demo", "--quota", "100K")
    (large := tmp_path / "large").write_bytes(bytes(200_000))
    cluster.sftp("n2", f"-put {large} in/a.xml\nput {data} in/all.done\n")
    wait_for("the failure", lambda: "a.xml was refused" in shown(cluster, "event", "show", "4")["error"])

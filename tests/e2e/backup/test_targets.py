"""Backups to targets while targets and objects fail. No snapshot is called good unless it is."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from raftmft.node.host.mounts import why_temporary
from tests.support.cluster.backups import Backups
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.repository.proxy import FULL, SLOW_DOWN, STALL
from tests.support.repository.servers import private_file

MIB = 1 << 20
pytestmark = [
    pytest.mark.timings(
        {
            **FAST_SWEEP,
            "features.backup.batches.BATCH_BYTES": MIB,
            "features.backup.run.ROUND_PAUSE_S": 0.05,
            "features.backup.run.LONGEST_REST_S": 0.1,
        }
    ),
    pytest.mark.contract(11),
]


def pack_puts(proxy) -> int:
    return sum(request.method == "PUT" and "/packs/" in request.path for request in proxy.requests)


@pytest.mark.timings({"features.backup.batches.BATCHES_AT_ONCE": 1})
def test_a_run_keeps_deleted_content_from_the_sweep(cluster, s3_proxy, tmp_path):
    cluster.switch_off_trash()
    backups = Backups(cluster, tmp_path)
    backups.add(s3_proxy.target(locked=True), "--append-only")
    s3_proxy.page_size = 3
    doomed = backups.put("doomed", 12 * MIB)

    s3_proxy.inject(STALL, method="PUT", path="/packs/")
    backups.json("run", "t", "--no-wait")
    wait_for("a pack from each member", lambda: pack_puts(s3_proxy) >= 3)
    assert backups.target()["job"]["progress"] == {
        "phase": "sending content",
        "done": 0,
        "total": 12 * MIB,
        "unit": "bytes",
    }
    logs = {name: cluster.folder / f"{name}.log" for name in cluster.names}
    seen = {name: log.stat().st_size for name, log in logs.items()}
    backups.put("garbage", 3 * MIB)
    cluster.sftp("n1", "rm doomed\nrm garbage\n")
    for name, log in logs.items():
        wait_for("a sweep", lambda name=name, log=log: b"garbage collection:" in log.read_bytes()[seen[name] :])
    s3_proxy.heal()
    job = backups.ended()
    assert (job["state"], job["attempt"], sorted(job["result"]["members"])) == ("done", 1, cluster.names)
    assert backups.extracted() == {"doomed": doomed}
    assert backups.states() == ["good"]
    assert "append-only" in backups.error("prune", "t")
    assert "append-only" in backups.error(
        "target",
        "passphrase",
        "t",
        *backups.where[-2:],
        "--new-passphrase-file",
        str(private_file(tmp_path / "new", "another passphrase")),
    )
    assert not [request for request in s3_proxy.requests if request.method == "DELETE"]


@pytest.mark.soak  # the suite takes a run over in test_disaster_recovery.py
@pytest.mark.timings({"features.backup.batches.BATCHES_AT_ONCE": 1})
def test_a_run_to_an_append_only_bucket_is_taken_over_without_deleting_anything(cluster, s3_proxy, tmp_path):
    backups = Backups(cluster, tmp_path)
    backups.add(s3_proxy.target(locked=True), "--append-only")
    kept = backups.put("kept", 16 * MIB)
    cluster.settle()
    s3_proxy.inject(STALL, method="PUT", path="/packs/", after=5)
    coordinator = backups.json("run", "t", "--no-wait")["member"]
    wait_for("five packs and three stalled ones", lambda: pack_puts(s3_proxy) >= 8)
    backups.node = next(name for name in cluster.names if name != coordinator)
    cluster.kill(coordinator)
    s3_proxy.heal()
    wait_for("a leader", lambda: cluster.status(backups.node).get("leader") not in (None, coordinator))
    job = backups.ended()
    assert job["state"] == "done" and job["attempt"] > 1 and job["member"] != coordinator
    assert job["result"]["sent_chunks"] <= 11
    assert backups.extracted() == {"kept": kept} and backups.states() == ["good"]
    assert not [request for request in s3_proxy.requests if request.method == "DELETE"]


def test_a_failing_bucket_fails_the_run_and_the_next_one_resumes(lone, s3_proxy, tmp_path):
    backups = Backups(lone, tmp_path)
    target = s3_proxy.target()
    assert "loopback address" in backups.error(
        "target", "add", "t", *target.arguments, "--passphrase-file", str(backups.passphrase)
    )
    assert not s3_proxy.requests
    backups.add(target)
    data = backups.put("data", 6 * MIB)
    for fault, words in ((FULL, "full"), (SLOW_DOWN, "503")):
        s3_proxy.inject(fault, method="PUT", path="/packs/", after=2)
        assert words in backups.error("run", "t")
        assert backups.target()["last_good"] is None and words in backups.target()["error"]
        s3_proxy.heal()
    s3_proxy.inject(SLOW_DOWN, times=2)
    assert backups.json("run", "t")["result"]["sent_chunks"] < 6
    assert backups.states() == ["good"] and backups.target()["error"] == ""
    assert backups.extracted() == {"data": data}


@pytest.mark.promise(11)
def test_a_damaged_snapshot_is_not_marked_good_and_the_next_run_repairs_it(lone, tmp_path):
    backups = Backups(lone, tmp_path)
    lone.store_plain()
    directory = backups.add_directory("--keep-last", "1")
    assert bool(backups.target()["storage_warning"]) == bool(why_temporary(str(directory)))
    assert backups.target()["verify_every_s"] == 30 * 86_400
    data = backups.put("secret-name", 3 * MIB)
    first = backups.json("run", "t")["result"]["snapshot"]
    stored = b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())
    assert b"secret-name" not in stored and data[:32] not in stored

    flipped, truncated, missing = (path for path in directory.glob("packs/*/*") if path.stat().st_size > MIB)
    damaged = bytearray(flipped.read_bytes())
    damaged[MIB // 2] ^= 1
    flipped.chmod(0o600)
    flipped.write_bytes(damaged)
    assert re.search(f"{flipped.name}.* is damaged.*{first}", backups.error("verify", "t", "--read-data", "100%"))
    assert backups.states() == ["damaged"] and backups.target()["last_good"] is None
    os.truncate(truncated, MIB // 2)
    missing.unlink()
    assert backups.json("run", "t")["result"]["sent_chunks"] == 3
    assert backups.extracted() == {"secret-name": data}
    assert backups.states() == ["good", "good"] and backups.target()["error"] == ""
    assert backups.json("prune", "t", "--dry-run")["result"]["removed_snapshots"] == [first]
    assert len(backups.states()) == 2
    assert backups.json("prune", "t")["result"]["removed_snapshots"] == [first]
    assert not truncated.exists() and not flipped.exists()
    backups.json("verify", "t", "--read-data", "100%")
    assert backups.states() == ["good"] and backups.target()["error"] == ""


def test_an_unmounted_target_is_refused_and_a_snapshot_with_lost_content_is_not_marked_good(lone, tmp_path):
    backups = Backups(lone, tmp_path)
    lone.store_plain()
    directory = backups.add_directory("--keep-last", "1")
    data = backups.put("kept", 100_000)
    good = backups.json("run", "t")["result"]["snapshot"]

    directory.rename(unmounted := tmp_path / "unmounted")
    directory.mkdir()
    assert "mounted" in backups.error("run", "t") and not os.listdir(directory)
    backups.where = (str(unmounted), *backups.where[1:])
    backups.json("target", "set", "t", "--location", str(unmounted), "--verify-every", "off")
    assert backups.target()["verify_every_s"] == 0

    lone.run("retention", "set", "/demo", "--versions", "1")
    lost = backups.put("lost", MIB)
    for segment, content in lone.segments("n1", Path.read_bytes):
        if (offset := content.find(lost[:64])) >= 0:
            with open(segment, "r+b") as file:
                os.pwrite(file.fileno(), bytes(64), offset)
    assert "is incomplete, because no member could supply 1 chunk" in backups.error("run", "t")
    assert backups.states() == ["good", "incomplete"]
    assert backups.target()["last_good"]["snapshot"] == good

    replacement = backups.put("lost", 10)
    result = backups.json("run", "t")["result"]
    assert (result["missing_chunks"], result["lost_chunks"]) == (0, 1)
    version = re.search(r"/demo/lost \(kept version (\d+)", result["warnings"][0])[1]
    assert backups.extracted() == {"kept": data, "lost": replacement}
    assert f"raftmft file drop {version}".encode() in lone.run("check", "sync", check=False).stdout
    assert b"Gives up 1 former version" in lone.run("file", "drop", version, "--dry-run").stdout
    lone.run("file", "drop", version)
    backups.put("lost", 20)
    (intact,) = json.loads(lone.run("file", "versions", "/demo/lost", "-o", "json").stdout)
    assert b"is not lost" in lone.run("file", "drop", str(intact["version"]), check=False).stderr


@pytest.mark.timings({"features.backup.schedule.PRUNE_EVERY_MS": 0})
def test_a_repository_has_one_passphrase_and_one_cluster(clusters, backup_sshd, tmp_path):
    ours = Backups(clusters(1, name="ours"), tmp_path)
    theirs = Backups(clusters(1, name="theirs", replicas=1), tmp_path)  # another template, with another cluster id
    target = backup_sshd.target()
    assert ours.add(target, "--schedule", "* * * * * *", "--keep-last", "1")["is_new"]
    wait_for(
        "a scheduled prune of a scheduled backup",
        lambda: any(
            job["kind"] == "prune" and job["state"] == "done" and job["result"]["removed"]
            for job in ours.json("jobs", "t")["jobs"]
        ),
        120,
    )
    ours.json("target", "set", "t", "--schedule", "off")
    ours.ended()
    old = private_file(tmp_path / "old", ours.passphrase.read_text())
    ours.passphrase.write_bytes("the n\u00e9w passphrase\r\n".encode("utf-16"))
    change = ("target", "passphrase", "t", "--passphrase-file", str(old), "--new-passphrase-file")
    assert "same as the current one" in ours.error(*change, str(old))
    assert ours.json(*change, str(ours.passphrase))["warnings"] == []
    assert b"backup target passphrase t: changed" in ours.cluster.run("audit", "query", "--kind", "admin").stdout
    ours.passphrase.write_text("the n\u00e9w passphrase")
    assert "already uses this repository" in ours.error("target", "add", "again", *ours.where)

    theirs.cluster.run("config", "set", "rules.allowed_hosts", target.address)
    assert "is wrong" in theirs.error("target", "add", "t", *target.arguments, "--passphrase-file", str(old))
    assert "belongs to another cluster" in theirs.error("target", "add", "t", *ours.where)
    assert not theirs.add(target, "--take-over")["is_new"]
    snapshots = theirs.states()
    for job in ("run", "prune"):
        assert "belongs to another cluster" in ours.error(job, "t")
    assert theirs.states() == snapshots


def test_keeping_fewer_snapshots_needs_a_confirmation(lone, tmp_path):
    backups = Backups(lone, tmp_path)
    backups.add_directory()
    backups.json("run", "t")
    backups.json("target", "set", "t", "--keep-daily", "7")  # the only snapshot is kept
    backups.json("run", "t")
    backups.json("target", "set", "t", "--keep-daily", "0", "--keep-last", "2")
    assert "but these: 5 daily" in backups.error("target", "set", "t", "--keep-last", "0", "--keep-daily", "5")
    assert backups.target()["keep"]["last"] == 2
    backups.json("target", "set", "t", "--keep-last", "0", "--keep-daily", "2", "--yes")
    backups.json("target", "set", "t", "--keep-last", "6", "--keep-daily", "2")
    backups.json("target", "set", "t", "--keep-last", "0", "--keep-daily", "0")

    backups.json("target", "remove", "t")
    again = ("target", "add", "t", *backups.where, "--keep-last", "1")
    assert "add --yes" in backups.error(*again)
    backups.json(*again, "--yes")

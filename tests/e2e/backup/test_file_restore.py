"""`file restore --from` and `user restore` bring back what the cluster has lost, from a directory target."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from raftmft.cli.common.client import Client
from raftmft.cluster.certificates import write_file
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.cluster.stored_files import flip

pytestmark = pytest.mark.timings(FAST_SWEEP)
MIB = 1 << 20


def run(cluster: Cluster, line: str, node: str | None = None) -> Any:
    return json.loads(cluster.run(*line.split(), "-o", "json", node=node).stdout)


def refused(cluster: Cluster, line: str) -> tuple[str, Any]:
    """The one line of a command that fails, and its JSON output if it has any."""
    done = cluster.run(*line.split(), "-o", "json", check=False)
    assert (done.returncode, done.stderr.count(b"\n")) == (1, 1), done
    return done.stderr.decode(), json.loads(done.stdout or "null")


def add_target(cluster: Cluster, folder: Path, options: str = "") -> None:
    write_file(folder / "pass", b"a long passphrase of ours")
    (folder / "target").mkdir(exist_ok=True)
    run(cluster, f"backup target add offsite {folder}/target --passphrase-file {folder}/pass {options}")


def back_up(cluster: Cluster) -> str:
    return str(run(cluster, "backup run offsite")["result"]["snapshot"])


def wait_until_swept(cluster: Cluster, chunk_bytes: int = 0) -> None:
    def stored(name: str) -> float:
        lines = Client(cluster.node(name)["data_dir"], None).get("/metrics").splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith("raftmft_chunk_bytes"))

    wait_for("the sweep", lambda: all(stored(name) <= chunk_bytes for name in cluster.running()))


def contents(top: Path) -> dict[Path, Any]:
    return {
        path.relative_to(top): path.is_dir() or (path.read_bytes(), path.stat().st_mode, int(path.stat().st_mtime))
        for path in top.rglob("*")
    }


def test_a_removed_user_survives_the_sweep_a_killed_node_and_a_key_rotation(
    cluster: Cluster, lone: Cluster, tmp_path: Path
) -> None:
    cluster.switch_off_trash()
    one, two, three = cluster.names
    tree = tmp_path / "tree"
    (tree / "empty directory").mkdir(parents=True)
    files = {"empty": b"", "medium": os.urandom(2 * MIB + 1), "indexed": bytes(65 * MIB) + b"end"}
    for name, content in (files | {f"small\\ {number}": os.urandom(number + 1) for number in range(30)}).items():
        (tree / name).write_bytes(content)
    (tree / "medium").chmod(0o600)
    run(cluster, f"user add acme --key {cluster.about['users'][0]['key']}.pub")
    cluster.sftp(one, f"put -rp {tree} tree\nln -s tree/medium link\n", user="acme")
    run(cluster, "user set acme --quota 1MiB")
    add_target(cluster, tmp_path)
    snapshot = back_up(cluster)
    run(cluster, "user remove acme --yes")
    back_up(cluster)
    wait_until_swept(cluster)
    assert "raftmft user restore acme --from offsite" in refused(cluster, "file restore /acme --all --from offsite")[0]

    run(cluster, "backup target set offsite --bandwidth 128KiB/s")
    with ThreadPoolExecutor() as pool:
        interrupted = pool.submit(cluster.run, "user", "restore", "acme", "--from", "offsite", node=three, check=False)
        wait_for("the first entry", lambda: b"tree" in cluster.run("file", "list", "/acme", check=False).stdout)
        cluster.kill(three)
        assert b"same command again" in interrupted.result().stderr
    assert cluster.sftp(one, "ls\n", user="acme", check=False).returncode
    cluster.leader()
    run(cluster, "backup target set offsite --bandwidth off")
    cluster.run("member", "remove", three, "--force", "--yes")
    wait_for("the rotation", lambda: not cluster.status(one)["key_export"]["rotation_due"])

    said = cluster.run("user", "restore", "acme", "--from", "offsite", node=two).stdout.decode()
    assert snapshot in said and "acme is disabled" in said
    assert cluster.sftp(one, "ls\n", user="acme", check=False).returncode
    run(cluster, "user enable acme")
    cluster.sftp(one, f"get -rp tree {tmp_path}/got\nget link {tmp_path}/linked\n", user="acme")
    assert contents(tmp_path / "got") == contents(tree) and (tmp_path / "linked").read_bytes() == files["medium"]
    assert run(cluster, "user show acme")["quota_bytes"] == MIB
    assert run(cluster, "user restore acme --from offsite")["state"] == "restored"
    assert any(
        record["target"] == f"user restore acme from backup offsite, snapshot {snapshot}: finished"
        for record in cluster.audit("--kind", "admin")
    )

    add_target(lone, tmp_path, "--take-over")
    assert "does not have the key" in refused(lone, "user restore acme --from offsite")[0]
    assert [user["name"] for user in run(lone, "user list")] == ["demo"]


def test_unrestorable_files_are_reported_and_the_rest_are_restored(lone: Cluster, tmp_path: Path) -> None:
    lone.switch_off_trash()
    (node,) = lone.names
    good = {name: os.urandom(100_000) for name in ("missing", "flipped", "fine", "other")}
    for name, content in (good | {"junk": b"junk"}).items():
        (tmp_path / name).write_bytes(content)

    def sftp(*lines: str) -> subprocess.CompletedProcess[bytes]:
        return lone.sftp(node, "\n".join([f"lcd {tmp_path}", "cd orders", *lines, ""]))

    def problems(restore: Any) -> dict[str, str]:
        return {step["path"].removeprefix("/:orders/"): step["problem"] for step in restore["steps"] if step["problem"]}

    run(lone, "folder add orders")
    run(lone, "folder grant orders --user demo --rights all")
    add_target(lone, tmp_path)
    packs: dict[str, Path] = {}
    for names in (["missing"], ["flipped"], ["fine", "other"]):
        sftp(*(f"put {name}" for name in names))
        snapshot = back_up(lone)
        (packs[names[0]],) = {
            path for path in (tmp_path / "target").glob("packs/*/*") if path.stat().st_size > 100_000
        } - {*packs.values()}
    run(lone, "folder remove orders --force --yes")
    wait_until_swept(lone)
    shutil.copytree(tmp_path / "target", tmp_path / "intact")
    packs["missing"].unlink()
    packs["flipped"].chmod(0o600)
    flip(packs["flipped"], 5000)

    line, result = refused(lone, "file restore /:orders --all --from offsite")
    assert "2 entries could not be restored" in line and result["snapshot"] == snapshot
    assert "missing from the backup" in problems(result["restore"])["missing"]
    assert "is damaged" in problems(result["restore"])["flipped"]
    assert (packs["flipped"].parents[2] / "retired" / packs["flipped"].name).exists(), "so the next run repairs it"
    assert sftp("@ls -1").stdout.split()[-2:] == [b"fine", b"other"]

    shutil.copytree(tmp_path / "intact", tmp_path / "target", dirs_exist_ok=True)
    run(lone, "folder set orders --quota 350000")
    assert list(problems(refused(lone, "file restore /:orders --all --from offsite")[1])) == ["missing"]
    run(lone, "folder set orders --quota 1MiB")
    assert run(lone, "file restore /:orders/missing --from offsite")["source"].endswith(snapshot)
    sftp(*(f"get {name} got-{name}" for name in good), "put junk fine", "put junk other")
    assert {name: (tmp_path / f"got-{name}").read_bytes() for name in good} == good

    for name in ("one", "two"):
        run(lone, f"admin-token create {name} --role admin")
    run(lone, "retention keepers token:one token:two")
    run(lone, "hold add case /:orders/fine")
    run(lone, "retention set /:orders --write-once 1d")
    protected = problems(refused(lone, "file restore /:orders --all --from offsite --overwrite")[1])
    assert "legal hold" in protected["fine"] and "write-once" in protected["other"]
    shutil.move(packs["missing"], tmp_path / "not needed")
    assert run(lone, "file restore /:orders --all --from offsite --to /demo/copy")["counts"]["create"] == 5

    run(lone, "user remove demo --yes")
    run(lone, "user add demo")
    assert "a different user" in refused(lone, "file restore /demo --all --from offsite")[0]
    assert "a user demo exists" in refused(lone, "user restore demo --from offsite")[0]


def test_the_files_of_a_renamed_user_return_only_to_that_account(lone: Cluster, tmp_path: Path) -> None:
    (file := tmp_path / "a").write_text("content")
    run(lone, "folder add f")
    run(lone, "folder grant f --user demo --rights all --subdirectory /{user}")
    lone.sftp("n1", f"put {file}\nput {file} f/b\nput {file} f/c\n")
    add_target(lone, tmp_path)
    back_up(lone)
    lone.sftp("n1", "rm a\nrm f/b\nrm f/c\n")
    run(lone, "user rename demo apex --yes")
    assert "exists as apex" in refused(lone, "user restore demo --from offsite")[0]
    assert "/apex" in refused(lone, "file restore /demo/a --from offsite --yes")[0]
    run(lone, "user add demo")
    assert "a different user" in refused(lone, "file restore /demo/a --from offsite --yes")[0]
    run(lone, "file restore /apex/a --from offsite --yes")
    assert "is in no snapshot" in refused(lone, "file restore /:f/demo/b --from offsite --yes")[0]
    run(lone, "file restore /:f/apex/b --from offsite --yes")
    run(lone, "file restore /:f --all --from offsite --yes")
    for options, count in (("--user apex", 3), ("--user demo", 0), ("--user demo --any-holder", 3)):
        assert len(run(lone, f"transfer list {options}")["transfers"]) == count
        assert lone.run(*f"audit export --kind publish {options}".split()).stdout.count(b"\n") == count
    lone.sftp("n1", f"ls a\nls f/b\nget f/c {tmp_path}/back\n", user="apex")
    assert (tmp_path / "back").read_text() == "content"


def test_a_restored_user_has_the_default_trash_and_not_the_file_that_was_removed(lone: Cluster, tmp_path: Path) -> None:
    (file := tmp_path / "file").write_text("total,4711")
    run(lone, "defaults set --trash 30d")
    lone.sftp("n1", f"put {file} kept\nput {file} misdirected")
    run(lone, "file remove /demo/misdirected --yes")
    run(lone, "user rename demo acme --yes")
    add_target(lone, tmp_path)
    back_up(lone)
    run(lone, "user remove acme --yes")
    run(lone, "user restore acme --from offsite --enable")
    assert b"misdirected" not in lone.sftp("n1", "ls -a\nrm kept", user="acme").stdout
    run(lone, "file restore /acme --all")
    listing = lone.sftp("n1", "ls", user="acme").stdout
    assert b"kept" in listing and b"misdirected" not in listing

"""Damaged or deleted chunks are found and copied again, and every relevant command reports content that is lost."""

from __future__ import annotations

import json
import os
import random
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftmft.cluster.repairer import Marker
from raftmft.node.host.datadir import DataDir
from raftmft.store.format import hint_name
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.stored_files import flip, json_of, places

pytestmark = [
    pytest.mark.timings(FAST_REPAIR, {"coordination.swim.SwimTiming.suspicion_s": 10.0}),
    pytest.mark.contract("guarantees"),
]
MIB = 1 << 20
CHUNKS = tiers.scaled(10, 24)
FLIPS = tiers.scaled(8, 20)


def scrubbed(cluster: Cluster, *options: str, code: int = 0) -> dict[str, Any]:
    """What `raftmft scrub --now` tells of each member's round."""
    done = cluster.run("scrub", "--now", "-o", "json", *options, check=False)
    assert done.returncode == code, done.stderr.decode()
    return {row["name"]: row for row in json.loads(done.stdout)["members"]}


def is_everywhere(cluster: Cluster, file: str) -> bool:
    chunks = json_of(cluster, "file", "show", f"/demo/{file}")["chunks"]
    return {tuple(chunk["holders"]) for chunk in chunks} == {tuple(sorted(cluster.names))}


def wait_noted_as_held(cluster: Cluster, name: str) -> None:
    """The member takes all files for held: it will not look at them again without a reason."""
    through = cluster.status()["commit_index"]
    cluster.run("config", "set", "scrub.days", "")  # which has the repairer look
    wait_for("the marker", lambda: Marker(DataDir(cluster.node(name)["data_dir"]).repair_mark).index >= through)


@contextmanager
def reading(cluster: Cluster, name: str, file: str, content: bytes, folder: Path) -> Iterator[list[bool]]:
    """A client reads the file through this node again and again meanwhile; gives whether it got the right bytes."""
    over = threading.Event()
    was_right = list[bool]()

    def read() -> None:
        while not over.is_set():
            done = cluster.sftp(name, f"get {file} {folder}/read\n", check=False)
            was_right.append(done.returncode == 0 and (folder / "read").read_bytes() == content)

    thread = threading.Thread(target=read)
    thread.start()
    try:
        yield was_right
        seen = len(was_right)
        wait_for("another read", lambda: len(was_right) > seen, 60)
    finally:
        over.set()
        thread.join()


def test_flipped_bits_and_a_deleted_segment_are_healed_while_clients_read(cluster: Cluster, tmp_path: Path) -> None:
    cluster.store_plain()
    content = os.urandom(CHUNKS * MIB + 99)
    (tmp_path / "s").write_bytes(content)
    first, hurt, *_ = cluster.names
    cluster.sftp(first, f"put {tmp_path}/s healed\n")
    cluster.settle()
    cluster.kill(hurt)  # what it wrote is finished at the next start
    cluster.restart(hurt)
    cluster.settle()
    chance = random.Random(5)
    hit = set()
    damaged_copies = set()
    for _ in range(FLIPS):
        at = chance.randrange(len(content) - 64)
        for path, offset in places(cluster, hurt, content[at : at + 64]):
            assert (path.parent / hint_name(path.name)).exists()
            flip(path, offset + 7)
            hit.add((at + 7) // MIB)
            # A slow upload also leaves checkpoints' copies of the beginnings of chunks.
            damaged_copies.add((path, offset + 7 - (at + 7) % MIB))
    assert len(hit) > 3
    with reading(cluster, hurt, "healed", content, tmp_path) as was_right:
        told = scrubbed(cluster)
    assert all(was_right)
    # A reader may have come upon some of them first.
    assert told[hurt]["last"]["bad"] <= len(damaged_copies) and told[hurt]["missing"] == 0, told
    assert told[hurt]["last"]["bad"] == told[hurt]["last"]["repaired"]
    assert scrubbed(cluster, "--member", hurt)[hurt]["last"]["bad"] == 0

    # What was repaired lies in a segment that is still written to: that one is not taken away.
    start = MIB * next(number for number in range(CHUNKS) if number not in hit)
    (gone, _), *_ = places(cluster, hurt, content[start : start + 64])
    gone.unlink()
    with reading(cluster, first, "healed", content, tmp_path) as was_right:
        lost = scrubbed(cluster, "--member", hurt)[hurt]
    assert all(was_right) and lost["last"]["bad"] == lost["last"]["repaired"] > 0 == lost["missing"]
    shown = json_of(cluster, "file", "show", "/demo/healed")
    assert shown["health"] == "ok" and len(list(places(cluster, hurt, content[start : start + 64]))) == 1


@pytest.mark.timings({"node.chunks.survey.PATIENCE_S": 0.5})
def test_a_file_with_a_chunk_that_no_member_has_is_named_by_every_command(cluster: Cluster, tmp_path: Path) -> None:
    cluster.store_plain()
    contents = {name: os.urandom(3 * MIB) for name in ("whole", "torn")}
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
        cluster.sftp(cluster.names[0], f"put {tmp_path}/{name} {name}\n")
    cluster.settle()
    assert json_of(cluster, "check", "sync")["lacking"] == json_of(cluster, "file", "list", "--damaged") == []
    for name in cluster.names:
        for path, at in places(cluster, name, contents["torn"][MIB + 5 : MIB + 69]):
            flip(path, at)
    told = scrubbed(cluster, code=1)
    assert [(row["last"]["repaired"], row["missing"]) for row in told.values()] == [(0, 1)] * 3
    assert any(row["last"]["bad"] for row in told.values()), "who was asked for its copy by another found it so"

    status = wait_for("the status", lambda: (s := cluster.status())["under_replicated"] and s)
    assert status["verdict"] == "degraded"
    (row,) = json_of(cluster, "file", "list", "--damaged", code=1)
    assert (row["user"], row["path"], row["health"], row["lacking"]) == ("demo", "/torn", "lost", 1)
    assert json_of(cluster, "check", "sync", code=1)["lacking"] == [row]
    assert json_of(cluster, "file", "show", "/demo/torn")["health"] == "lost"
    assert json_of(cluster, "file", "show", "/demo/whole")["health"] == "ok"

    cluster.kill(*cluster.names)  # hint files still name the bad copies: this must not look like a recovery
    cluster.restart(*cluster.names)
    cluster.wait_ready()
    cluster.settle(copies=False)
    wait_for("the loss to be known again", lambda: cluster.status()["under_replicated"])
    assert json_of(cluster, "file", "list", "--damaged", code=1) == [row]

    cluster.sftp(cluster.names[1], "rm torn\n")
    wait_for("nothing to be missed", lambda: cluster.status()["verdict"] == "ok")
    assert json_of(cluster, "check", "sync")["lacking"] == json_of(cluster, "file", "list", "--damaged") == []


@pytest.fixture(scope="module")
def restarted(module_clusters: Clusters) -> Cluster:
    """For the tests that damage a stopped member, and end when it has been repaired."""
    cluster = module_clusters(3, name="restarted")
    cluster.store_plain()
    return cluster


def test_chunks_found_damaged_at_startup_are_copied_again(restarted: Cluster, tmp_path: Path) -> None:
    content = os.urandom(6 * MIB)
    (tmp_path / "s").write_bytes(content)
    restarted.sftp(restarted.names[0], f"put {tmp_path}/s hurt\n")
    hurt = restarted.names[2]
    wait_noted_as_held(restarted, hurt)
    restarted.kill(hurt)
    for number in (1, 4):
        for path, at in places(restarted, hurt, content[number * MIB : number * MIB + 64]):
            flip(path, at - 20)  # the record's header
            (path.parent / hint_name(path.name)).unlink(missing_ok=True)
    restarted.restart(hurt)
    restarted.wait_ready()
    wait_for("every copy", lambda: is_everywhere(restarted, "hurt"))


def test_chunks_deleted_while_a_member_was_down_are_copied_again(restarted: Cluster, tmp_path: Path) -> None:
    (tmp_path / "s").write_bytes(os.urandom(3 * MIB))
    restarted.sftp(restarted.names[0], f"put {tmp_path}/s vanished\n")
    hurt = restarted.names[2]
    wait_noted_as_held(restarted, hurt)
    restarted.kill(hurt)
    assert list(restarted.segments(hurt, Path.unlink))
    restarted.restart(hurt)
    restarted.wait_ready()
    wait_for("every copy", lambda: is_everywhere(restarted, "vanished"))

"""Disks that fail: a segment that cannot be read is no loss, and a sync that fails ends the node and nothing else."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import pytest

from raftmft.store.format import hint_name
from tests.e2e.harness import wait_for
from tests.e2e.power import PoweredCluster, why_not

pytestmark = [pytest.mark.slow, pytest.mark.skipif(bool(why_not()), reason=why_not())]

FAILING = """
import errno, os
def failing(call, what):
    def run(file, *rest):
        path = os.readlink("/proc/self/fd/%d" % (file if isinstance(file, int) else file.fileno()))
        home, chunks, name = path.partition("/chunks/")
        try:
            with open(home + "." + what) as flag:
                is_bad = bool(chunks) and name in flag.read().split()
        except OSError:
            is_bad = False
        if is_bad:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return call(file, *rest)
    return run
os.pread, os.fdatasync = failing(os.pread, "unreadable"), failing(os.fdatasync, "unsyncable")
"""
"""For `bent`: reading or syncing the segments that `NAME.unreadable` or `NAME.unsyncable` lists gives EIO."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[PoweredCluster]:
    cluster = PoweredCluster(tmp_path / "c", bent=FAILING)
    try:
        yield cluster.start()
    finally:
        cluster.close()


def segments(cluster: PoweredCluster, name: str) -> str:
    return "\n".join(path.name for path in (cluster.folder / name / "chunks").glob("*.seg"))


def put(cluster: PoweredCluster, node: str, folder: Path, *names: str) -> dict[str, str]:
    digests = {}
    for name in names:
        content = os.urandom(1_300_000)
        (folder / name).write_bytes(content)
        digests[name] = sha256(content).hexdigest()
    cluster.sftp(node, "".join(f"put {folder / name} {name}\n" for name in names))
    return digests


def check(cluster: PoweredCluster, node: str, folder: Path, digests: dict[str, str]) -> None:
    cluster.sftp(node, "".join(f"get {name} {folder / name}\n" for name in digests))
    assert {name: sha256((folder / name).read_bytes()).hexdigest() for name in digests} == digests


def test_what_cannot_be_read_any_more_comes_from_others_and_is_repaired(
        cluster: PoweredCluster, tmp_path: Path) -> None:
    one, two, _ = cluster.names
    files = put(cluster, one, tmp_path, "x", "y", "z")
    cluster.kill_nodes(one)  # so that what is there is finished, and new content goes to other segments
    cluster.switch_on(one)
    cluster.wait_ready()
    finished = [name for name in segments(cluster, one).split() if (
        cluster.folder / one / "chunks" / hint_name(name)).exists()]
    assert finished
    (cluster.folder / f"{one}.unreadable").write_text("\n".join(finished))
    began = time.monotonic()
    check(cluster, two, tmp_path, files)
    check(cluster, one, tmp_path, files)
    print(f"read in {time.monotonic() - began:.1f} s")
    files |= put(cluster, one, tmp_path, "more")
    cluster.wait_ready()
    wait_for("the end of the repair", lambda: cluster.status(one)["verdict"] == "ok", 60)
    check(cluster, one, tmp_path, files)
    assert cluster.nodes[one].poll() is None and "Traceback" not in cluster.log(one)


@pytest.mark.parametrize("whose", ["node", "worker"])
def test_a_failed_sync_ends_the_node_and_others_go_on(cluster: PoweredCluster, tmp_path: Path, whose: str) -> None:
    one, two, three = cluster.names
    files = put(cluster, three, tmp_path, "a", "b") | put(cluster, one, tmp_path, "e", "f")
    flag = cluster.folder / f"{three}.unsyncable"
    for number in range(40):
        # Each time: who serves a session is the door's choice, so there may be no such segment yet.
        flag.write_text("\n".join(name for name in segments(cluster, three).split() if name.startswith(whose)))
        content = os.urandom(1_300_000)
        (tmp_path / "new").write_bytes(content)
        through = three if whose == "worker" else (one, two)[number % 2]
        # Each node sends some of its sessions on, and those that this one has end with it.
        done = cluster.sftp(through, f"put {tmp_path / 'new'} f{number}\n", check=False)
        if not done.returncode:
            files[f"f{number}"] = sha256(content).hexdigest()
        if cluster.nodes[three].poll() is not None:
            break
    assert cluster.nodes[three].wait(10) == 1
    last = cluster.log(three).splitlines()[-1]
    assert "look at the disk" in last and "Traceback" not in cluster.log(three)
    files |= put(cluster, two, tmp_path, "last")
    flag.unlink()
    cluster.switch_on(three)
    cluster.wait_ready()
    check(cluster, three, tmp_path, files)

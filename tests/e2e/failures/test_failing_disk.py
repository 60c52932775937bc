"""Disks that fail: a segment that cannot be read is no loss, and a sync that fails ends the node and nothing else."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from hashlib import sha256
from pathlib import Path

import pytest

from raftmft.store.format import hint_name
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.power import ForkedPoweredCluster, PoweredCluster, why_not

pytestmark = [pytest.mark.skipif(bool(why_not()), reason=why_not()), pytest.mark.timings(FAST_REPAIR)]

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
os.preadv = failing(os.preadv, "unreadable")
"""
"""For `bent`: reading or syncing the segments that `NAME.unreadable` or `NAME.unsyncable` lists gives EIO."""


@pytest.fixture
def cluster(clusters: Clusters) -> Iterator[ForkedPoweredCluster]:
    with closing(ForkedPoweredCluster(clusters(start=False), bent=FAILING)) as cluster:
        yield cluster.start()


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


def test_unreadable_chunks_are_served_from_other_members_and_repaired(cluster: PoweredCluster, tmp_path: Path) -> None:
    one, two, _ = cluster.names
    files = put(cluster, one, tmp_path, "x", "y", "z")
    cluster.settle()
    cluster.kill(one)  # so that what is there is finished, and new content goes to other segments
    cluster.restart(one)
    cluster.settle()
    finished = [
        name for name in segments(cluster, one).split() if (cluster.folder / one / "chunks" / hint_name(name)).exists()
    ]
    assert finished
    (cluster.folder / f"{one}.unreadable").write_text("\n".join(finished))
    check(cluster, two, tmp_path, files)
    check(cluster, one, tmp_path, files)
    files |= put(cluster, one, tmp_path, "more")
    cluster.wait_ready()
    wait_for("the end of the repair", lambda: cluster.status(one)["verdict"] == "ok", 60)
    check(cluster, one, tmp_path, files)
    assert cluster.nodes[one].poll() is None and "Traceback" not in cluster.log(one)


@pytest.mark.parametrize("whose", ["copies", "uploads", pytest.param("node", marks=pytest.mark.soak)])
def test_a_failed_sync_stops_the_node_and_the_others_keep_serving(
    cluster: PoweredCluster, tmp_path: Path, whose: str
) -> None:
    one, two, three = cluster.names
    files = put(cluster, three, tmp_path, "a", "b") | put(cluster, one, tmp_path, "e", "f")
    (tmp_path / "small").write_bytes(b"small")
    cluster.sftp(one, f"put {tmp_path / 'small'} small\n")
    cluster.settle()
    flag = cluster.folder / f"{three}.unsyncable"
    # A worker has segments for its own uploads and for other members' copies. The node stores small files.
    flag.write_text(
        "\n".join(
            name
            for name in segments(cluster, three).split()
            if whose == ("node" if name.startswith("node") else "copies" if ".copies-" in name else "uploads")
        )
    )
    content = os.urandom(1000 if whose == "node" else 1_300_000)
    (tmp_path / "new").write_bytes(content)
    done = cluster.sftp(three if whose == "uploads" else one, f"put {tmp_path / 'new'} new\n", check=False)
    if not done.returncode:
        files["new"] = sha256(content).hexdigest()
    assert cluster.nodes[three].wait(60) == 1
    last = cluster.log(three).splitlines()[-1]
    assert "check the disk" in last and "Traceback" not in cluster.log(three)
    files |= put(cluster, two, tmp_path, "last")
    flag.unlink()
    cluster.restart(three)
    cluster.wait_ready()
    check(cluster, three, tmp_path, files)

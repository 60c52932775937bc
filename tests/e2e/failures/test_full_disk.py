"""Small disks that somebody else fills to the last and frees again, under load: nothing is lost, and nobody ends."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from hashlib import sha256
from pathlib import Path

import pytest

from raftmft.core.machine.database import open_reader
from raftmft.node.api.attention import count_of
from raftmft.store.reserve import free_and_floor
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_REPAIR, FAST_SWEEP
from tests.support.cluster.power import ForkedPoweredCluster, PowerDisk, PoweredCluster, why_not

pytestmark = [
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.timings(FAST_REPAIR),
    pytest.mark.contract("guarantees"),
]
MIB = 1 << 20
DISK_MIB = tiers.scaled(150, 300)
FILE_MIB = tiers.scaled(8, 16)
"""The size of each file with which clients fill the disks."""
PAUSE_S = tiers.scaled(1.0, 0)
"""Between two uploads through a node, except while the test waits for uploads."""


class SmallDisk(PowerDisk):
    """A small disk that a test can fill."""

    size_bytes = DISK_MIB * MIB

    @property
    def free_bytes(self) -> int:
        """As `df` tells it."""
        disk = os.statvfs(self.folder)
        return disk.f_bavail * disk.f_frsize

    def fill(self, leave_bytes: int) -> None:
        """Somebody else takes what is free but for so much."""
        with open(self.folder / "foreign", "ab") as file:
            size = self.free_bytes - leave_bytes
            if size > 0:
                with suppress(OSError):  # the node has written meanwhile, and the rest is taken anyway
                    os.posix_fallocate(file.fileno(), file.tell(), size)

    def exhaust(self) -> None:
        """Takes all space, including that of the node's ballast."""
        self.fill(leave_bytes=0)
        (self.folder / "ballast").unlink(missing_ok=True)
        self.fill(leave_bytes=0)

    def free(self) -> None:
        """And gives it back."""
        (self.folder / "foreign").unlink()


@pytest.fixture
def cluster(clusters: Clusters) -> Iterator[ForkedPoweredCluster]:
    with closing(ForkedPoweredCluster(clusters(start=False), kind=SmallDisk)) as cluster:
        yield cluster.start()


class Uploads(threading.Thread):
    """Uploads through one node, one after the other, until `stop`."""

    def __init__(self, cluster: PoweredCluster, node: str, folder: Path) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.node = node
        self.folder = folder
        self.done: dict[str, str] = {}
        self.failed: list[str] = []
        self.longest_s = 0.0
        self.wanted = 0
        """Until so many are done, it does not pause."""
        self._over = threading.Event()
        self.start()

    def run(self) -> None:
        number = 0
        while not self._over.wait(0 if len(self.done) < self.wanted else PAUSE_S):
            number += 1
            name = f"{self.node}-{number}"
            content = os.urandom(700_000)
            (self.folder / name).write_bytes(content)
            began = time.monotonic()
            done = self.cluster.sftp(self.node, f"put {self.folder / name} {name}\n", check=False)
            self.longest_s = max(self.longest_s, time.monotonic() - began)
            (self.folder / name).unlink()
            if done.returncode:
                self.failed.append(done.stderr.decode())
            else:
                self.done[name] = sha256(content).hexdigest()

    def stop(self) -> None:
        self._over.set()
        self.join(60)
        assert not self.is_alive()


def wait_for_uploads(loads: list[Uploads], count: int) -> None:
    """Returns when each of these has had `count` more uploads acknowledged."""
    for load in loads:
        load.wanted = len(load.done) + count
    for load in loads:
        wait_for(f"{count} uploads through {load.node}", lambda load=load: len(load.done) >= load.wanted, 60)


@pytest.fixture
def uploads(cluster: ForkedPoweredCluster, tmp_path: Path) -> Iterator[list[Uploads]]:
    """Through each node. They end with the test, also if it fails."""
    cluster.unpin()  # the router must avoid the full member
    with ExitStack() as stack:
        loads = [Uploads(cluster, name, tmp_path) for name in cluster.names]
        for load in loads:
            stack.callback(load.stop)
        yield loads


def disk_of(cluster: PoweredCluster, name: str) -> SmallDisk:
    disk = cluster.disks[name]
    assert isinstance(disk, SmallDisk)
    return disk


def state_of(cluster: PoweredCluster, name: str, asked: str) -> str:
    return next(str(m["disk"]) for m in cluster.status(asked)["members"] if m["name"] == name)


def test_a_member_recovers_after_another_program_fills_its_disk(
    cluster: PoweredCluster, uploads: list[Uploads], tmp_path: Path
) -> None:
    one, two, three = cluster.names
    disk = disk_of(cluster, three)
    wait_for_uploads(uploads, 2)

    disk.fill(leave_bytes=DISK_MIB * MIB // 15)  # below the reserve, and the journal still has room
    wait_for("a full disk to be told", lambda: all(state_of(cluster, three, asked) == "full" for asked in (one, two)))
    document = cluster.status(two)
    assert document["verdict"] == "degraded" and f"{three}: disk full, accepts no new content" in document["reasons"]
    wait_for_uploads(uploads, 3)

    wait_for("a disk without any room to be told", lambda: disk.exhaust() or state_of(cluster, three, one) == "stuck")
    wait_for_uploads(uploads[:2], tiers.scaled(4, 8))
    assert cluster.nodes[three].poll() is None, cluster.log(three)[-2000:]

    disk.free()
    wait_for("room", lambda: all(state_of(cluster, three, asked) in ("fine", "filling") for asked in cluster.names))
    wait_for_uploads(uploads[2:], 2)
    for load in uploads:
        load.stop()
    cluster.wait_ready()
    wait_for("every copy", lambda: cluster.status(one)["verdict"] == "ok", 60)
    print({load.node: (len(load.done), round(load.longest_s, 1), load.failed) for load in uploads})
    assert not uploads[0].failed and not uploads[1].failed
    for load in uploads:
        cluster.sftp(three, "".join(f"get {name} {tmp_path / name}\n" for name in load.done))
        for name, digest in load.done.items():
            assert sha256((tmp_path / name).read_bytes()).hexdigest() == digest
    for name in cluster.names:
        assert cluster.nodes[name].poll() is None
        assert "Traceback" not in cluster.log(name) and "bug" not in cluster.log(name)


@pytest.mark.timed
@pytest.mark.timings(FAST_SWEEP)
def test_clients_fill_all_disks_and_free_space_again(cluster: PoweredCluster, tmp_path: Path) -> None:
    one, two, three = cluster.names
    files: dict[str, str] = {}
    refused = ""
    for number in range(40):
        content = os.urandom(FILE_MIB * MIB)
        (tmp_path / "new").write_bytes(content)
        done = cluster.sftp(cluster.names[number % 3], f"put {tmp_path / 'new'} f{number}\n", check=False)
        if done.returncode:
            refused = done.stderr.decode()
            break
        files[f"f{number}"] = sha256(content).hexdigest()
    print(len(files), "files;", refused)
    assert len(files) * FILE_MIB >= DISK_MIB / 2, "the disks were put to use"
    assert "Failure" in refused, "as OpenSSH's server tells of a full disk"
    wait_for("the reason in a log", lambda: any("No space left" in cluster.log(name) for name in cluster.names))
    wait_for(
        "a full disk to be told",
        lambda: (
            (document := cluster.status(two))["verdict"] == "degraded"
            and any("disk full" in reason for reason in document["reasons"])
        ),
    )
    for name in (one, two, three):  # names can be made, and files read and removed
        cluster.sftp(name, f"mkdir by-{name}\nget f1 {tmp_path / 'got'}\n")
        assert sha256((tmp_path / "got").read_bytes()).hexdigest() == files["f1"]
    gone = [name for number, name in enumerate(files) if number % 2]
    cluster.sftp(one, "".join(f"rm {name}\n" for name in gone))
    began = time.monotonic()
    wait_for(
        "room", lambda: all(m["disk"] == "fine" for asked in (one, two) for m in cluster.status(asked)["members"]), 300
    )
    tiers.assert_within(time.monotonic() - began, 150, "free space after files were removed")
    cluster.settle(copies=False)
    cluster.sftp(two, f"put {tmp_path / 'new'} again\n")
    for name in files.keys() - set(gone):
        cluster.sftp(three, f"get {name} {tmp_path / 'got'}\n")
        assert sha256((tmp_path / "got").read_bytes()).hexdigest() == files[name]
    for name in cluster.names:
        assert cluster.nodes[name].poll() is None and "Traceback" not in cluster.log(name)


def test_the_default_trash_gives_way_to_an_upload_that_is_larger_than_the_free_space(
    cluster: PoweredCluster, tmp_path: Path
) -> None:
    one, two, _ = cluster.names
    for name, percent in (("oldest", 45), ("newest", 2), ("upload", 45)):
        (tmp_path / name).write_bytes(os.urandom(DISK_MIB * MIB * percent // 100))
    cluster.sftp(one, "".join(f"put {tmp_path / name}\nrm {name}\n" for name in ("oldest", "newest")))
    assert not count_of(cluster.status(one), "shortened-trash")
    assert disk_of(cluster, one).free_bytes < (tmp_path / "upload").stat().st_size + DISK_MIB * MIB // 10

    cluster.sftp(two, f"put {tmp_path / 'upload'}\n")

    assert b"not kept for its full period" in cluster.run("status", node=two).stdout
    assert b"oldest" not in cluster.run("file", "trash", "/demo", node=two).stdout
    assert not any("disk full" in cluster.log(name) for name in cluster.names)


def test_a_node_that_is_started_on_a_full_disk_waits_for_space(cluster: PoweredCluster, tmp_path: Path) -> None:
    one, _, three = cluster.names
    (tmp_path / "file").write_bytes(os.urandom(700_000))
    cluster.sftp(three, f"put {tmp_path / 'file'} before\n")
    cluster.kill(three)
    disk_of(cluster, three).exhaust()
    cluster.restart(three)
    wait_for("a node that waits", lambda: "completely full, so this node is paused" in cluster.log(three))
    cluster.sftp(one, f"put {tmp_path / 'file'} meanwhile\n")
    assert cluster.nodes[three].poll() is None
    disk_of(cluster, three).free()
    cluster.wait_ready(three)
    for name in ("before", "meanwhile"):
        cluster.sftp(three, f"get {name} {tmp_path / 'got'}\n")
        assert (tmp_path / "got").read_bytes() == (tmp_path / "file").read_bytes()
    assert "Traceback" not in cluster.log(three)


@pytest.mark.timings(FAST_SWEEP, {"node.runtime.reserve_keeper.SHRINK_EVERY_S": 2.0})
def test_files_can_be_deleted_after_audit_records_and_other_programs_fill_the_disks(
    cluster: PoweredCluster, tmp_path: Path
) -> None:
    one, two, _ = cluster.names
    disks = [disk_of(cluster, name) for name in cluster.names]
    floor = free_and_floor(disks[0].folder)[1]

    def leave(floors: float) -> bool:
        """Fills the disks, again after the nodes have shrunk their own files."""
        for disk in disks:
            disk.fill(leave_bytes=int(floors * floor))
        return True

    def unpacked() -> int:
        with closing(open_reader(str(disks[0].folder / "state/state.db"))) as db:
            return int(db.execute("SELECT count(*) FROM audit").fetchone()[0])

    def is_restricted() -> bool:
        return any("can only log in, list and delete" in reason for reason in cluster.status(two)["reasons"])

    def download() -> bool:
        return not cluster.sftp(two, "get small /dev/null\n", check=False).returncode

    (tmp_path / "large").write_bytes(os.urandom(6 * floor))
    (tmp_path / "small").write_bytes(b"prices")
    cluster.sftp(one, f"put {tmp_path / 'large'}\nput {tmp_path / 'small'}\n")
    cluster.settle()
    cluster.stop()  # which frees all preallocated space
    leave(6)
    assert not cluster.come_up()
    cluster.run("config", "set", "audit.keep_records", "32")
    cluster.sftp(one, "get small /dev/null\n" * 100)
    wait_for("packs in the reserve", lambda: unpacked() < 64)
    wait_for(
        "short WALs",
        lambda: leave(6) and all((disk.folder / "state/state.db-wal").stat().st_size < 65536 for disk in disks),
    )
    records = cluster.audit()

    cluster.kill(*cluster.names)
    leave(0)
    assert not cluster.come_up()
    wait_for("the restriction in the status", lambda: leave(3) and is_restricted())
    wait_for("a refused download", lambda: not download())
    wait_for("its reason", lambda: "No space left" in str(cluster.audit()))
    cluster.sftp(two, "ls\nrm large\n")
    wait_for("free space", lambda: not is_restricted(), 120)
    wait_for("a download", download)
    assert records[-1] in cluster.audit()
    cluster.run("audit", "verify")

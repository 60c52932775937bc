"""Programs that know nothing of SFTP work on a home that sshfs or rclone mounts: the work is done through one node, and
what came of it is read through another.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import asyncssh
import pytest

from tests.support import tiers
from tests.support.clients.base import run
from tests.support.clients.fsx import Twins
from tests.support.clients.mounts import NO_CACHE, git, mounted, needs_fuse, needs_git, needs_sshfs
from tests.support.clients.programs import Rclone
from tests.support.clients.scenarios import MIB, doors, judge
from tests.support.cluster.harness import Cluster, wait_for

IS_LONG = bool(os.environ.get("RAFTMFT_LONG"))
"""./scripts/clients --long"""
STEPS = 10_000 if IS_LONG else tiers.scaled(120, 250)
needs_rclone = pytest.mark.skipif(shutil.which("rclone") is None, reason="rclone is missing: apt-get install rclone")


class Home:
    """A directory of the server's of one test's own."""

    def __init__(self, cluster: Cluster, remote: str, folder: Path, stack: ExitStack) -> None:
        self.doors = doors(cluster, folder)
        self.remote = remote
        self.folder = folder
        self._stack = stack
        judge.make(self.doors[0], remote)

    def at(self, node: int, *options: str) -> Path:
        """Mounted by sshfs through that node, until the test ends."""
        return self._stack.enter_context(mounted(self.doors[node], self.remote, self.folder / f"at{node}", *options))

    def got(self, node: int, name: str) -> bytes:
        """A file as OpenSSH's sftp gets it from that node."""
        judge.get(self.doors[node], f"{self.remote}/{name}", self.folder / "seen")
        return (self.folder / "seen").read_bytes()

    def has(self, node: int, name: str, content: bytes) -> bool:
        """Whether the file is there with this content."""
        try:
            return self.got(node, name) == content
        except AssertionError:
            return False


@pytest.fixture
def home(shared_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Home]:
    """A directory to mount."""
    with ExitStack() as stack:
        yield Home(shared_cluster, f"/mounts {request.node.name[:60]}", tmp_path, stack)


@needs_sshfs
@needs_fuse
def test_random_operations_give_the_same_result_as_on_a_local_file(home: Home) -> None:
    """Among them closing and opening again: sshfs sends the OPEN first, and tells nobody of a CLOSE that is refused."""
    (home.folder / "local").mkdir()
    twins = Twins(home.at(0), home.folder / "local", seed=4)
    try:
        for number in range(STEPS):
            twins.step(number)
    finally:
        twins.close()
    real, model = twins.paths
    wait_for("the last CLOSE, which is sent in the background", lambda: home.has(1, real.name, model.read_bytes()))


@needs_sshfs
@needs_fuse
def test_renamed_files_symbolic_links_and_a_database_are_intact_on_another_node(home: Home) -> None:
    here = home.at(0, *NO_CACHE)
    (here / "old").write_bytes(b"content")
    (here / "replaced").write_bytes(b"other")
    (here / "old").replace(here / "replaced")
    (here / "link").symlink_to("replaced")
    base = sqlite3.connect(here / "base.sqlite")
    base.execute("create table t (n integer primary key, text text)")
    base.executemany("insert into t (text) values (?)", [("x" * 200,)] * 1000)
    base.commit()
    base.execute("delete from t where n % 2")
    base.commit()
    base.execute("vacuum")
    base.close()
    wait_for("what FUSE hid, since it was removed before its release, to go", lambda: len(os.listdir(here)) == 3)
    there = home.at(1)
    assert sorted(os.listdir(there)) == ["base.sqlite", "link", "replaced"]
    assert os.readlink(there / "link") == "replaced"
    assert (there / "link").read_bytes() == b"content"
    (home.folder / "base.sqlite").write_bytes(home.got(2, "base.sqlite"))
    copy = sqlite3.connect(home.folder / "base.sqlite")
    assert copy.execute("pragma integrity_check").fetchone() == ("ok",)
    assert copy.execute("select count(*) from t").fetchone() == (500,)
    copy.close()


@needs_sshfs
@needs_fuse
def test_a_mount_that_follows_links_reads_the_old_file_after_an_interrupted_overwrite(home: Home) -> None:
    """With `follow_symlinks`, sshfs sends STAT in place of LSTAT, and the kernel reads no more than that size."""
    door = home.doors[0]
    old = os.urandom(100_000)

    async def interrupt_an_overwrite() -> None:
        async with (
            asyncssh.connect(
                door.host,
                door.port,
                username=door.user,
                client_keys=[door.key],
                config=[],
                known_hosts=str(door.known_hosts),
                agent_path=None,
            ) as connection,
            connection.start_sftp_client() as sftp,
        ):
            async with sftp.open(f"{home.remote}/a", "wb") as file:
                await file.write(old)
            await (await sftp.open(f"{home.remote}/a", "wb")).write(b"new")
            connection.abort()

    asyncio.run(interrupt_an_overwrite())
    assert (home.at(0, "-o", "follow_symlinks") / "a").read_bytes() == old


@needs_git
@needs_sshfs
@needs_fuse
def test_a_git_repository_is_intact_on_another_node(home: Home) -> None:
    work = home.at(0) / "work"
    work.mkdir()
    git(work, "init", "-q", "-b", "main", *tiers.scaled(["--template="], []))  # a template only adds sample files
    for number in range(50 if IS_LONG else 3):
        (work / f"file{number}").write_text(f"line {number}\n" * 100)
    git(work, "add", "-A")
    git(work, "commit", "-q", "-m", "one")
    (work / "file1").write_text("other\n")
    git(work, "commit", "-q", "-a", "-m", "two")
    if IS_LONG:
        git(work, "gc", "-q")
    for name in ("index", "logs/HEAD", "packed-refs" if IS_LONG else "refs/heads/main"):
        wait_for(
            f"the CLOSE of {name}, which is sent in the background",
            partial(home.has, 1, f"work/.git/{name}", (work / ".git" / name).read_bytes()),
        )
    there = home.at(1) / "work"
    git(there, "fsck", "--full", "--strict")
    assert git(there, "status", "--short") == ""
    git(home.folder, "clone", "-q", there, "clone")
    assert git(home.folder / "clone", "log", "--format=%s").split() == ["two", "one"]
    assert (home.folder / "clone" / "file1").read_text() == "other\n"


@needs_rclone
@needs_fuse
def test_an_rclone_mount_uploads_new_and_changed_files(home: Home) -> None:
    point = home.folder / "point"
    log = home.folder / "rclone.log"
    point.mkdir()
    words = [
        "rclone",
        "mount",
        f"r:{home.remote}",
        str(point),
        "--vfs-cache-mode",
        "writes",
        "--vfs-write-back",
        "0s",
        "--cache-dir",
        str(home.folder / "cache"),
        "-v",
        "--log-file",
        str(log),
    ]
    with subprocess.Popen(words, env={**os.environ, **Rclone.settings(home.doors[0])}) as rclone:
        try:
            wait_for("the mount", lambda: os.path.ismount(point) or rclone.poll() is not None)
            want = bytearray(os.urandom(3 * MIB))
            (point / "new").write_bytes(want)
            # rclone 1.60 goes on uploading to the old name of what is renamed meanwhile, also just after the CLOSE.
            wait_for("the first upload, which is made in the background", lambda: "Copied (new)" in log.read_text())
            assert home.got(1, "new") == want
            (point / "sub").mkdir()
            (point / "new").rename(point / "sub" / "file")
            with open(point / "sub" / "file", "r+b") as file:
                file.seek(100)
                file.write(b"changed")
            want[100:107] = b"changed"
            wait_for("the second", lambda: home.has(1, "sub/file", want))
            assert judge.names(home.doors[2], home.remote) == {"sub"}
            run("fusermount3", "-u", point)
            assert rclone.wait(60) == 0
        finally:
            subprocess.run(["fusermount3", "-u", "-z", point], stderr=subprocess.DEVNULL, check=False)
            rclone.kill()

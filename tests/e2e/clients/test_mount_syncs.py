"""What a program on a mount synced is there, whole, through another node: its client is killed, or the node it uses.

Each program works in a process of its own, syncs as it always does, and says what it holds for safe; then its mount
breaks in the middle of whatever comes next.
"""

from __future__ import annotations

import json
import mailbox
import os
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.clients.base import Door, run
from tests.support.clients.mounts import git, needs_fuse, needs_git, needs_sshfs
from tests.support.clients.scenarios import doors, judge
from tests.support.cluster.harness import Cluster, wait_for

pytestmark = [needs_sshfs, needs_fuse]
SAID = 6
"""How often the program must have said that something is safe before its mount breaks."""

DATABASE = """
import os, sqlite3, sys
db = sqlite3.connect("base", isolation_level=None)
db.execute("pragma journal_mode=" + sys.argv[1])
db.execute("pragma synchronous=full")
db.execute("pragma cache_size=5")  # so that pages are written in the middle of a transaction
db.execute("create table t (n integer primary key, x blob)")
for number in range(20, 1 << 20, 20):
    db.execute("begin immediate")
    db.executemany("insert into t (x) values (?)", [(os.urandom(3000),) for _ in range(20)])
    db.execute("commit")
    print(number, flush=True)
"""
LOG = """
import os
with open("log", "a") as log:
    for number in range(1, 1 << 20):
        log.write("line %d\\n" % number)
        log.flush()
        os.fsync(log.fileno())
        print(number, flush=True)
"""
MAIL = """
import mailbox
box = mailbox.mbox("box")
for number in range(1, 1 << 20):
    box.lock()
    box.add("Subject: %d\\n\\n%s\\n" % (number, "text " * 500))
    box.flush()
    box.unlock()
    print(number, flush=True)
"""
GIT = """
import subprocess
def git(*words):
    subprocess.run(["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.org", "-c", "safe.directory=*",
                    "-c", "core.fsync=all", *words], check=True, stdout=subprocess.DEVNULL)
git("init", "-q", "-b", "main")
for number in range(1, 1 << 20):
    with open("file", "w") as file:
        file.write("%d\\n" % number * 1000)
    git("add", "file")
    git("commit", "-q", "-m", str(number))
    print(number, flush=True)
"""


@contextmanager
def mount(door: Door, remote: str, point: Path) -> Iterator[subprocess.Popen[bytes]]:
    """The remote directory at `point`; gives sshfs."""
    point.mkdir()
    sshfs = subprocess.Popen(
        [
            "sshfs",
            "-f",
            f"{door.user}@{door.host}:{remote}",
            point,
            "-p",
            str(door.port),
            *map(str, door.ssh_options()),
            "-o",
            "idmap=user",
        ],
        stdin=subprocess.DEVNULL,
    )
    try:
        wait_for("the mount", lambda: os.path.ismount(point) or sshfs.poll() is not None)
        yield sshfs
    finally:
        subprocess.run(["fusermount3", "-u", "-z", point], stderr=subprocess.DEVNULL, check=False)
        sshfs.kill()  # it would wait for whatever still looks at the mount
        sshfs.wait()


@dataclass
class Broken:
    """What is left when the mount broke: `said` is the last thing that the program held for safe."""

    cluster: Cluster
    remote: str
    folder: Path
    others: list[Door]
    said: int

    @contextmanager
    def elsewhere(self) -> Iterator[Path]:
        """The directory, mounted through another node."""
        with mount(self.others[0], self.remote, self.folder / "there"):
            yield self.folder / "there"


def break_mount(cluster: Cluster, folder: Path, what: str, program: str, *words: str) -> Broken:
    """Runs the program on a mount, and kills sshfs (`what`: client) or the member that serves it (node)."""
    all_doors = doors(cluster, folder)
    remote = f"/synced {folder.name[:60]}"
    judge.make(all_doors[0], remote)
    with mount(all_doors[0], remote, folder / "here") as sshfs:
        with subprocess.Popen(
            [sys.executable, "-c", program, *words],
            cwd=folder / "here",
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "HOME": str(folder)},
            start_new_session=True,
        ) as process:
            assert process.stdout is not None
            said = [process.stdout.readline() for _ in range(SAID)]
            assert all(said), "the program ended by itself"
            if what == "client":
                sshfs.kill()
            else:
                cluster.kill(cluster.names[0])
            said += process.stdout.readlines()
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    if what == "client":  # its node brings the last request to its end, and holds its exclusive names until then
        wait_for("the end of its session", lambda: not sessions(cluster))
    else:
        cluster.settle(copies=False)
    return Broken(cluster, remote, folder, all_doors[1:], int(said[-1]))


def sessions(cluster: Cluster) -> list[dict[str, str]]:
    """All that are logged in."""
    return list(json.loads(cluster.run("sessions", "list", "-o", "json").stdout))


@pytest.mark.parametrize(
    ("journal", "what"),
    [
        ("delete", "client"),
        ("delete", "node"),
        pytest.param("truncate", "node", marks=pytest.mark.soak),
        pytest.param("persist", "client", marks=pytest.mark.soak),
    ],
)
def test_a_database_keeps_all_committed_transactions(cluster: Cluster, tmp_path: Path, what: str, journal: str) -> None:
    left = break_mount(cluster, tmp_path, what, DATABASE, journal)
    with left.elsewhere() as there:
        base = sqlite3.connect(there / "base")
        assert base.execute("pragma integrity_check").fetchone() == ("ok",)
        (count,) = base.execute("select count(*) from t").fetchone()
        base.close()
    assert count in (left.said, left.said + 20), "the last commit may have been done and not told"


@pytest.mark.parametrize("what", [pytest.param("client", marks=pytest.mark.soak), "node"])
def test_a_log_has_every_line_that_was_synced(cluster: Cluster, tmp_path: Path, what: str) -> None:
    left = break_mount(cluster, tmp_path, what, LOG)
    with left.elsewhere() as there:
        lines = (there / "log").read_text().splitlines()
    assert lines == [f"line {number}" for number in range(1, len(lines) + 1)]
    assert len(lines) in (left.said, left.said + 1)


@pytest.mark.soak
def test_a_mail_box_has_every_mail_that_was_delivered(cluster: Cluster, tmp_path: Path) -> None:
    left = break_mount(cluster, tmp_path, "client", MAIL)
    with left.elsewhere() as there:
        (there / "box.lock").unlink(missing_ok=True)  # as after a crash on any file system
        box = mailbox.mbox(there / "box")
        box.lock()
        mails = [(mail["subject"], len(mail.get_payload())) for mail in box]
        box.add("Subject: after\n\n")
        box.close()
    assert mails == [(str(number), 2501) for number in range(1, len(mails) + 1)]
    assert len(mails) in (left.said, left.said + 1)


@pytest.mark.soak
@needs_git
def test_a_repository_has_every_commit(cluster: Cluster, tmp_path: Path) -> None:
    left = break_mount(cluster, tmp_path, "node", GIT)
    with left.elsewhere() as there:
        for lock in (there / ".git").rglob("*.lock"):
            lock.unlink()
        git(there, "fsck", "--full", "--strict")
        subjects = [int(subject) for subject in git(there, "log", "--format=%s").split()]
        assert subjects == list(range(len(subjects), 0, -1)) and len(subjects) in (left.said, left.said + 1)
        run("git", "-C", there, "-c", "safe.directory=*", "show", "HEAD:file")

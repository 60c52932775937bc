"""Snapshots on real nodes: a member that was away while its log was dropped, one that is killed, all that are killed.

The bounds are lowered in the processes themselves: a snapshot after at most a few hundred entries, of which hardly any
log is kept.
"""

from __future__ import annotations

import os
import shutil
import signal
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.copied_hosts import members
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_steps import add_user, get, put
from tests.support.cluster.hosts import Host, Hosts
from tests.support.cluster.stored_files import segments
from tests.support.cluster.timeouts import STEADY_LEADER

__all__ = ["members"]

pytestmark = pytest.mark.timings(
    {
        "raft.compaction.SNAPSHOT_ENTRIES": tiers.scaled(100, 300),
        "raft.compaction.KEEP_BYTES": 0,
        "raft.journal.SEGMENT_BYTES": 16 << 10,
        "raft.journal.MEMORY_BYTES": 64 << 10,
    }
)
FILES_PER_SESSION = tiers.scaled(40, 100)


def put_many(cluster: Cluster, name: str, source: Path, first: int, count: int) -> None:
    cluster.sftp(name, "".join(f"put {source} f{number}\n" for number in range(first, first + count)))


def names_seen(cluster: Cluster, name: str) -> set[str]:
    listing = cluster.sftp(name, "ls -1\n").stdout.decode().splitlines()
    return {line.strip() for line in listing if not line.startswith("sftp>")}


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.folder / f"{name}.log").read_text()


@pytest.mark.timings(STEADY_LEADER)
def test_log_compaction_loses_nothing_on_lagging_or_restarted_members(cluster: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "content"
    source.write_bytes(os.urandom(5000))
    leader = cluster.leader()
    serving, away = [name for name in cluster.names if name != leader]
    put_many(cluster, serving, source, 0, 20)
    cluster.kill(away)
    last = max(segments(cluster, away))
    count = 20
    while min(segments(cluster, leader)) <= last or min(segments(cluster, serving)) <= last:
        put_many(cluster, serving, source, count, FILES_PER_SESSION)
        count += FILES_PER_SESSION
        assert count < 5000, "no log is dropped"
    wanted = {f"f{number}" for number in range(count)}

    term = cluster.status(leader)["term"]
    cluster.restart(away)
    cluster.wait_ready(away)
    wait_for("the installed state", lambda: "installed the snapshot" in log_of(cluster, away))
    assert names_seen(cluster, away) == wanted and cluster.status(leader)["term"] == term
    cluster.sftp(away, f"get f{count - 1} {tmp_path}/back\n")
    assert (tmp_path / "back").read_bytes() == source.read_bytes()
    cluster.run("user", "add", "later", "--key", f"{cluster.about['users'][0]['key']}.pub", node=away)

    cluster.kill(*cluster.names)
    cluster.restart(*cluster.names)
    cluster.settle()
    for name in cluster.names:
        assert "restored the state from the checkpoint at index" in log_of(cluster, name)
        assert names_seen(cluster, name) == wanted
        assert b"later" in cluster.run("user", "list", node=name).stdout
        cluster.run("audit", "verify", node=name)
    put_many(cluster, away, source, count, 3)
    assert len(names_seen(cluster, serving)) == count + 3


def damage(file: Path) -> None:
    """Changes a page that the node neither reads nor writes."""
    with closing(sqlite3.connect(f"file:{file}?immutable=1", uri=True)) as db:
        (page,) = db.execute("SELECT rootpage FROM sqlite_master WHERE name = 'audit_blooms'").fetchone()
    with file.open("r+b") as opened:
        opened.seek(page * 4096 - 100)
        opened.write(b"damage")


@pytest.mark.timings(
    {
        "raft.compaction.SNAPSHOT_ENTRIES": 60,
        "raft.checkpointer.VERIFY_EVERY_S": 0.2,
        "raft.state_file.CHECKED_BYTES": 0,
    }
)
def test_a_damaged_state_is_rebuilt_and_a_member_without_a_valid_checkpoint_is_replaced(
    hosts: Hosts, members: list[Host]
) -> None:
    a, b, c = members
    put(a, "kept", b"z" * 1_000_000)
    state = c.data_dir / "state/state.db"
    checkpoint = c.data_dir / "raft/checkpoint/state.db"
    first = min((c.data_dir / "raft").glob("journal.*[0-9]"))
    count = 0
    while first.exists():
        put(a, f"more{count}", os.urandom(4000))
        count += 1
        assert count < 1000, "no log is dropped"
    damage(state)
    assert c.process is not None and c.process.wait(60) == 1
    assert "fails its checksum" in c.log.read_text().splitlines()[-1]
    hosts.start(c)
    hosts.wait_ready(c)
    assert get(c, "kept") == b"z" * 1_000_000 and b"damage\0" not in state.read_bytes()
    hosts.end(c, signal.SIGKILL)
    state.unlink()
    damage(checkpoint)
    hosts.end(b)
    with (c.data_dir / "raftmft.toml").open("a") as settings:
        settings.write("heal = false\n")
    hosts.start(c)
    assert c.process is not None and c.process.wait(60) == 1
    line = c.log.read_text().splitlines()[-1]
    assert "no intact snapshot covers the gap" in line and "raftmft join --replace" in line
    hosts.start(b)
    hosts.wait_ready(a, b)
    token = hosts.folder / "again.token"
    token.write_text(hosts.token(a))
    done = hosts.run("join", "--replace", "--token-file", str(token), "--data-dir", str(c.data_dir))
    assert done.returncode == 0, done.stderr.decode()
    hosts.start(c)
    hosts.settle(a, b, c)
    assert len(hosts.members(a)) == 3
    assert get(c, "kept") == b"z" * 1_000_000


@pytest.mark.timings({"raft.compaction.SNAPSHOT_ENTRIES": 5})
def test_a_cluster_of_one_survives_the_loss_of_either_copy(hosts: Hosts) -> None:
    a = hosts.init("a", "--name", "a")
    files = {}
    hosts.start(a)
    hosts.wait_ready(a)
    add_user(hosts, a, "ann")
    while (a.data_dir / "raft/journal.00000001").exists():
        put(a, "filler", os.urandom(20_000))
    for lost in ("state", "checkpoint"):
        files[lost] = os.urandom(1000)
        put(a, lost, files[lost])
        hosts.end(a, signal.SIGKILL)
        if lost == "state":
            (a.data_dir / "state/state.db").write_bytes(b"damaged")
        else:
            shutil.rmtree(a.data_dir / "raft/checkpoint")
            done = hosts.run("recover", "--i-accept-data-loss", "files", "--data-dir", str(a.data_dir))
            assert done.returncode == 0 and b"no usable checkpoint" in done.stderr, done.stderr
        hosts.start(a)
        hosts.wait_ready(a)
        assert {name: get(a, name) for name in files} == files

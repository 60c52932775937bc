"""Promises 6 and 7 of docs/contract.md with real processes: what a client sees when the leader dies, and when no
majority is left.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest
from blake3 import blake3

from raftmft.store.format import RECORD_HEADER
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from tests.soaks.kill_rounds import Uploader, running
from tests.support import tiers
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.stored_files import partial_size

pytestmark = [pytest.mark.timings(FAST_REPAIR), pytest.mark.contract(6, 7)]
LASTING_SESSIONS = {"node.members.quorum.WITHOUT_QUORUM_S": 60.0}
"""With these timings, a late request still finds its session."""


class TimedUploader(Uploader):
    """Remembers when each acknowledgement was seen."""

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)  # type: ignore[arg-type]
        self.times: list[float] = []

    def __setattr__(self, name: str, value: object) -> None:
        if name == "acknowledged" and hasattr(self, "times"):
            self.times.append(time.monotonic())
        super().__setattr__(name, value)


@pytest.mark.promise(6)
@pytest.mark.timed
def test_writes_pause_at_most_three_seconds_when_the_leader_dies(cluster: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "s"
    source.write_bytes(b"x" * 4096)
    leader = cluster.leader()
    survivors = [name for name in cluster.names if name != leader]
    cluster.sftp(leader, "mkdir t\n")
    uploaders = [TimedUploader(cluster, survivors[n % 2], [source] * 1500, "t") for n in range(6)]
    with running(uploaders):
        for uploader in uploaders:
            wait_for("uploads", lambda u=uploader: len(u.acknowledged) > 5)  # type: ignore[misc]
        cluster.kill(leader)
        killed = time.monotonic()
        counts = {uploader: len(uploader.acknowledged) for uploader in uploaders}
        wait_for(
            "an end or progress",
            lambda: all(
                not u.is_alive() or (len(u.acknowledged) > counts[u] + 2 and u.times[-1] > killed + 0.2)
                for u in uploaders
            ),
        )
        assert all(uploader.is_alive() for uploader in uploaders), "sessions on the survivors go on"
    gap_s = max(later - earlier for uploader in uploaders for earlier, later in pairwise(uploader.times))
    tiers.assert_within(gap_s, 3.0, "the longest wait of a write")


@contextmanager
def refused_write(cluster: Cluster) -> Iterator[float]:
    """Pauses all nodes but the first during a session there, whose next write must fail. Yields how long that took."""
    left, *gone = cluster.names
    pids = [cluster.pid(name) for name in gone]
    client = subprocess.Popen(
        [word for word in cluster.sftp_command(left) if word != "-q"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert client.stdin and client.stdout and client.stderr
    try:
        client.stdin.write(b"pwd\n")
        client.stdin.flush()
        assert client.stdout.readline() and client.stdout.readline()
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        stopped = time.monotonic()
        client.stdin.write(b"mkdir never\n")
        client.stdin.flush()
        client.wait(60)
        took_s = time.monotonic() - stopped
        text = client.stderr.read().decode()
        assert client.returncode != 0 and "Failure" in text, text  # the client does not print the server's own text
        yield took_s
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
        client.kill()
        client.wait()


@pytest.mark.promise(7)
@pytest.mark.timed
@pytest.mark.timings(LASTING_SESSIONS)
def test_writes_and_new_connections_are_refused_without_a_quorum(cluster: Cluster) -> None:
    left = cluster.names[0]
    host, port = cluster.node(left)["sftp"].rsplit(":", 1)

    def refused() -> bool:
        with socket.create_connection((host, int(port)), 60) as connection:
            connection.sendall(b"SSH-2.0-test\r\n")
            data = b""
            while part := connection.recv(4096):
                data += part
            return b"no quorum" in data

    with refused_write(cluster) as took_s:
        tiers.assert_within(took_s, 5.5, "the refusal of a request without a quorum")
        wait_for("new connections to be refused before authentication", refused)
        status = cluster.run("status", "-o", "json", node=left, check=False)
        assert status.returncode == 4 and b'"no-quorum"' in status.stdout


@pytest.mark.timings(LASTING_SESSIONS)
def test_commands_fail_without_a_quorum_and_a_logout_is_committed_later(cluster: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "s"
    source.write_bytes(b"x")
    left = cluster.names[0]
    cluster.sftp(left, f"put {source} before\n")
    with refused_write(cluster):
        assert cluster.run("user", "add", "nobody", node=left, check=False).returncode == 4
        log = cluster.folder / f"{left}.log"
        wait_for("the logout to fail", lambda: "could not commit the end of session" in log.read_text())
    cluster.settle()
    wait_for("the session to end", lambda: cluster.run("sessions", "list", "-o", "json").stdout.strip() == b"[]")
    listing = cluster.sftp(left, "ls -1\n").stdout
    assert b"before" in listing


def test_a_member_that_was_down_fetches_its_missing_chunks(cluster: Cluster, tmp_path: Path) -> None:
    cluster.store_plain()
    away, one, _ = cluster.names
    cluster.kill(away)
    content = os.urandom(5_300_000)
    (tmp_path / "s").write_bytes(content)
    cluster.sftp(one, f"put {tmp_path}/s missed\n")
    status = cluster.status(one)
    wait_for("degraded", lambda: cluster.status(one)["verdict"] == "degraded")
    assert status["can_lose"]["members"] <= 1
    cluster.restart(away)
    cluster.wait_ready(away)
    wait_for("ok", lambda: cluster.status(one)["verdict"] == "ok")
    pid = cluster.pid(away)
    os.kill(pid, signal.SIGTERM)
    wait_for("a clean stop", lambda: not process_is_alive(pid))
    index = ChunkIndex(Path(cluster.node(away)["data_dir"]) / "chunks")
    for start in range(0, len(content), 1 << 20):
        assert blake3(content[start : start + (1 << 20)]).digest() in index, f"the chunk at {start} was not fetched"


def wait_copies(cluster: Cluster, name: str) -> None:
    """Until the file is there and all hold it. A member that has not heard of it yet calls itself ready."""

    def is_everywhere() -> bool:
        shown = cluster.run("file", "show", f"/demo/{name}", "-o", "json", check=False).stdout
        told = json.loads(shown or "{}")
        return told.get("partial") is False and all(chunk["holders"] == cluster.names for chunk in told["chunks"])

    wait_for(f"all copies of {name}", is_everywhere)


def test_a_damaged_chunk_is_never_served_and_is_repaired(cluster: Cluster, tmp_path: Path) -> None:
    cluster.store_plain()
    content = os.urandom(3 << 20)
    (tmp_path / "s").write_bytes(content)
    cluster.sftp(cluster.names[0], f"put {tmp_path}/s s\n")
    cluster.settle()
    damaged = set()
    for name in cluster.names[:2]:
        for segment, data in cluster.segments(name, Path.read_bytes):
            at = data.find(content[(1 << 20) + 500 : (1 << 20) + 600])
            if at >= 0:
                with open(segment, "r+b") as file:
                    file.seek(at)
                    file.write(b"damage")
                damaged.add(name)
    assert len(damaged) == 2
    for number in range(6):
        cluster.sftp(cluster.names[number % 3], f"get s {tmp_path}/back{number}\n")
        assert (tmp_path / f"back{number}").read_bytes() == content


@contextmanager
def slow_upload(
    cluster: Cluster, name: str, source: Path, target: str, mb_per_s: int
) -> Iterator[subprocess.Popen[bytes]]:
    """An upload through this node at about this rate. It is in progress, and has a durable prefix."""
    client = subprocess.Popen(
        cluster.sftp_command(name, "-l", str(8000 * mb_per_s)),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        assert client.stdin
        client.stdin.write(f"put {source} {target}\n".encode())
        client.stdin.close()
        other = next(n for n in cluster.names if n != name)
        wait_for("a durable prefix", lambda: partial_size(cluster, other, target) > 0)
        yield client
    finally:
        client.kill()
        client.wait()


@pytest.mark.timed
def test_sigterm_transfers_leadership_and_an_upload_completes_or_resumes(cluster: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "big"
    source.write_bytes(os.urandom(tiers.scaled(24, 60) << 20))
    settings = [Path(n["data_dir"]) / "raftmft.toml" for n in cluster.about["nodes"]]
    assert all("drain_timeout_s = 20" in s.read_text() for s in settings)
    member = cluster.leader()
    with slow_upload(cluster, member, source, "drained", tiers.scaled(4, 10)) as client:
        pid = cluster.pid(member)
        others = [name for name in cluster.names if name != member]
        client.send_signal(signal.SIGSTOP)  # the open upload keeps the node draining
        os.kill(pid, signal.SIGTERM)
        begun = time.monotonic()
        wait_for("the stopping node to follow another leader", lambda: cluster.status(member).get("leader") in others)
        client.send_signal(signal.SIGCONT)
        wait_for("the node to stop", lambda: not process_is_alive(pid))
        client.wait(60)
    if client.returncode != 0:  # it did not fit into the drain's 20 s; a whole file would make reput fail
        prefix = partial_size(cluster, others[0], "drained")
        assert prefix > 0
        cluster.sftp(others[0], f"reput {source} drained\n")
    cluster.sftp(others[1], f"get drained {tmp_path}/back\n")
    assert (tmp_path / "back").read_bytes() == source.read_bytes()
    tiers.assert_within(time.monotonic() - begun, 60, "the stop and the rest of the upload")
    log = (cluster.folder / f"{member}.log").read_text()
    assert "Traceback" not in log, log[-3000:]


def test_sessions_of_a_dead_member_expire(cluster: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "big"
    source.write_bytes(os.urandom(tiers.scaled(24, 60) << 20))
    member, other, _ = cluster.names
    with slow_upload(cluster, member, source, "cut", 1) as client:  # still under way at the kill
        session = next(r for r in cluster.audit("--path", "cut", node=other) if r["kind"] == "open")["session"]
        cluster.kill(member)
        client.wait(60)
    wait_for(
        "the session's expiry",
        lambda: any(r["session"] == session for r in cluster.audit("--kind", "session_expired", node=other)),
    )
    (lost,) = cluster.audit("--kind", "upload_failed", node=other)
    assert (lost["path"], lost["session"]) == ("/cut", session) and lost["outcome"].startswith("connection lost: ")
    cluster.sftp(other, f"reput {source} cut\nget cut {tmp_path}/back\n")
    assert (tmp_path / "back").read_bytes() == source.read_bytes()


def test_copies_found_damaged_at_startup_are_fetched_again(cluster: Cluster, tmp_path: Path) -> None:
    cluster.store_plain()
    content = os.urandom(3 << 20)
    (tmp_path / "s").write_bytes(content)
    (tmp_path / "more").write_bytes(os.urandom(1 << 20))
    # Only a record behind it in its segment, written after a sync, tells damage from a torn end: so one session.
    with cluster.sftp_process(cluster.names[0]) as client:
        assert client.stdin
        for source, name in (("s", "damaged"), ("more", "behind-damaged")):
            client.stdin.write(f"put {tmp_path / source} {name}\n".encode())
            client.stdin.flush()
            wait_copies(cluster, name)
    hurt = cluster.names[1]
    chunks = Path(cluster.node(hurt)["data_dir"]) / "chunks"
    log = cluster.folder / f"{hurt}.log"
    cluster.kill(hurt)
    damaged = 0
    for segment in chunks.glob("*.seg"):
        at = segment.read_bytes().find(content[1 << 20 : (1 << 20) + 100])
        if at >= 0:
            segment.with_suffix(".hint").unlink(missing_ok=True)  # as a killed writer leaves it
            damaged += 1
            with open(segment, "r+b") as file:
                file.seek(at - RECORD_HEADER)
                file.write(os.urandom(RECORD_HEADER + 1000))
    assert damaged, "the node has a copy"
    cluster.restart(hurt)
    cluster.wait_ready(hurt)
    assert "damaged from" in log.read_text()
    found = SegmentReader(chunks)
    lost = blake3(content[1 << 20 : 2 << 20]).digest()
    pid = cluster.pid(hurt)
    os.kill(pid, signal.SIGTERM)
    wait_for("a clean stop", lambda: not process_is_alive(pid))
    place = ChunkIndex(chunks).get(lost)
    assert place is not None and found.read(place, lost) == content[1 << 20 : 2 << 20]

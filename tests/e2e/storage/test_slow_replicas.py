"""Owners that hang, crawl or die under a transfer: clients go on, memory is bounded, and what is owed is made good."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from blake3 import blake3

from raftmft.store.index import ChunkIndex
from tests.support import tiers
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.memory import forget_peaks, peak_mib
from tests.support.process_tree import workers_of

pytestmark = [pytest.mark.timings(FAST_REPAIR), pytest.mark.contract(6)]
MIB = 1 << 20
MAX_GROWTH_MIB = 110
"""Of a node with its workers: what replication may hold (16 MiB a member, 32 MiB of its links' budget and 32 MiB that
are passed on) and what one session may (16 MiB), with some air. The file is larger."""


def begun(cluster: Cluster, name: str, command: str, target: str, speed_mbyte: int) -> subprocess.Popen[bytes]:
    """A transfer of `target` through this node that is in progress at this speed."""
    before = len(cluster.audit("--path", target, "--kind", "open"))
    client = subprocess.Popen(
        cluster.sftp_command(name, "-l", str(speed_mbyte * 8000)),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )
    assert client.stdin
    client.stdin.write(f"{command}\n".encode())
    client.stdin.close()
    wait_for("an open", lambda: cluster.audit("--path", target, "--kind", "open")[before:])
    return client


def finished(client: subprocess.Popen[bytes]) -> None:
    """The client is done, and well."""
    client.wait(120)
    assert client.stderr
    assert client.returncode == 0, client.stderr.read().decode()


def holds(cluster: Cluster, name: str, content: bytes) -> bool:
    """Whether the index of a stopped node names every chunk of the content."""
    index = ChunkIndex(Path(cluster.node(name)["data_dir"]) / "chunks")
    return all(blake3(content[at : at + MIB]).digest() in index for at in range(0, len(content), MIB))


def memory_mib(pid: int) -> float:
    """The peak of a node and its workers since their peaks were forgotten; RSS counts what they share several times."""
    return sum(map(peak_mib, (pid, *workers_of(pid))))


def forget_peak(pid: int) -> None:
    forget_peaks((pid, *workers_of(pid)))


@pytest.mark.timed
def test_a_hung_owner_is_routed_around_and_gets_its_copies_although_every_node_is_killed(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.store_plain()
    content = os.urandom(40 * MIB + 12345)
    (tmp_path / "s").write_bytes(content)
    member = cluster.leader()
    hung = next(name for name in cluster.names if name != member)
    client = begun(cluster, member, f"put {tmp_path}/s s", "s", 10)
    os.kill(cluster.pid(hung), signal.SIGSTOP)
    try:
        stopped = time.monotonic()
        finished(client)
        tiers.assert_within(time.monotonic() - stopped, 12, "an upload that takes 4 s at this speed")
        wait_for("what is owed", lambda: cluster.status(member)["under_replicated"] >= 41)
        assert cluster.status(member)["verdict"] == "degraded"
    finally:
        cluster.kill(*cluster.names)
    cluster.restart(*cluster.names)
    cluster.settle()
    wait_for("nothing is owed", lambda: cluster.status(member)["under_replicated"] == 0)
    os.kill(cluster.pid(hung), signal.SIGTERM)
    wait_for("a clean stop", lambda: cluster.pid_or(hung) == 0 or not process_is_alive(cluster.pid_or(hung)))
    assert holds(cluster, hung, content)


@contextmanager
def crawling(pid: int, stopped_s: float, runs_s: float) -> Iterator[None]:
    """The process runs only now and then meanwhile: as slow as a machine that is busy with something else."""
    over = threading.Event()

    def crawl() -> None:
        while not over.wait(runs_s):
            os.kill(pid, signal.SIGSTOP)
            over.wait(stopped_s)
            os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=crawl)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


@pytest.mark.timed
def test_a_slow_owner_slows_the_client_and_fills_no_memory(cluster: Cluster, tmp_path: Path) -> None:
    leader = cluster.leader()
    source = tmp_path / "s"
    slow, *others = sorted(cluster.names, key=lambda name: name == leader)

    def upload_s(name: str, size_mib: int) -> float:
        source.write_bytes(os.urandom(size_mib * MIB))  # the same content would not be sent again
        began = time.monotonic()
        cluster.sftp(others[0], f"put {source} {name}\n", timeout_s=600)
        return time.monotonic() - began

    upload_s("warm", tiers.scaled(32, 160))
    quick_s = upload_s("quick", 160) if tiers.IS_TIMED else 0.0
    for name in others:
        forget_peak(cluster.pid(name))
    before = {name: memory_mib(cluster.pid(name)) for name in others}
    with crawling(cluster.pid(slow), 0.2, 0.02):
        took_s = upload_s("slow", 160)
    grown = {name: memory_mib(cluster.pid(name)) - before[name] for name in others}
    assert took_s > quick_s + 1, f"{took_s:.1f} s with a slow owner, {quick_s:.1f} s without"
    assert max(grown.values()) < MAX_GROWTH_MIB, grown
    cluster.settle()
    wait_for("nothing is owed", lambda: cluster.status(others[0])["under_replicated"] == 0)
    cluster.sftp(slow, f"get slow {tmp_path}/back\n")
    assert (tmp_path / "back").read_bytes() == source.read_bytes()


@pytest.mark.soak
@pytest.mark.timed
def test_a_download_survives_the_failure_of_members_that_store_its_chunks(five: Cluster, tmp_path: Path) -> None:
    content = os.urandom(24 * MIB)
    (tmp_path / "s").write_bytes(content)
    five.sftp(five.names[0], f"put {tmp_path}/s s\n")
    five.settle()
    member = five.leader()
    others = [name for name in five.names if name != member]
    client = begun(five, member, f"get s {tmp_path}/back", "s", 5)
    five.kill(others[0])
    os.kill(five.pid(others[1]), signal.SIGSTOP)  # and one that does not even close its connections
    stopped = time.monotonic()
    finished(client)
    tiers.assert_within(time.monotonic() - stopped, 40, "a download that takes 5 s at this speed")
    assert (tmp_path / "back").read_bytes() == content

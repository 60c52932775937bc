"""What small files cost in entries of the Raft log, and opens that are recorded afterwards (audit.opens relaxed).

The last test kills a node.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.core.machine.database import open_reader
from raftmft.node.host.datadir import DataDir
from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.small_files import connect, opens_of
from tests.support.worker.raw_client import PUT, RawSftp

pytestmark = pytest.mark.contract(5)

FILES = 20
QUIET_S = 0.7
"""Longer than ends of reads wait to be recorded together."""


def commits(cluster: Cluster) -> int:
    return max(int(cluster.status(name)["commit_index"]) for name in cluster.names)


def settled(cluster: Cluster) -> int:
    """The log's length once nothing is added to it any more."""
    seen = [commits(cluster), time.monotonic()]

    def look() -> bool:
        now = commits(cluster)
        if now != seen[0]:
            seen[:] = [now, time.monotonic()]
        return time.monotonic() - seen[1] > QUIET_S

    wait_for("a quiet log", look)
    return int(seen[0])


@pytest.fixture(scope="module")
def cluster(module_clusters: Clusters) -> Cluster:
    return module_clusters(3)


@pytest.fixture
def relaxed(cluster: Cluster) -> Cluster:
    cluster.run("config", "set", "audit.opens", "relaxed")
    cluster.settle()
    return cluster


async def costs(cluster: Cluster, prefix: str) -> tuple[float, float, float]:
    """Entries of the log for FILES puts, and for as many gets, of one session, and how long the gets took."""
    sftp = await connect(cluster, cluster.names[0])
    try:
        begun = settled(cluster)
        for number in range(FILES):
            await sftp.put(f"{prefix}-{number}", b"%d" % number * 100)
        put = settled(cluster)
        began = time.monotonic()
        for number in range(FILES):
            handle = await sftp.open_file(f"{prefix}-{number}", p.FXF_READ)
            assert await sftp.read(handle, 0, 4096) == b"%d" % number * 100
            await sftp.close_handle(handle)
        took_s = time.monotonic() - began
        return put - begun, settled(cluster) - put, took_s
    finally:
        await sftp.close()


@pytest.mark.timings({"files.inline.MAX_AGE_S": 60.0})
def test_a_put_costs_one_or_two_log_entries_and_a_get_about_one(lone: Cluster) -> None:
    """Without inline uploads, OPEN for writing and CLOSE are an entry each. So is an OPEN for reading, and the ends of
    reads are batched, at most four times a second. The cheaper of two rounds counts, because background work adds
    entries too.
    """
    rounds = [asyncio.run(costs(lone, f"inline-{number}")) for number in range(2)]
    assert min(put for put, _, _ in rounds) == FILES
    lone.run("config", "set", "upload.inline", "off")
    lone.settle()
    rounds = [asyncio.run(costs(lone, f"cost-{number}")) for number in range(2)]
    assert min(put for put, _, _ in rounds) == 2 * FILES
    assert any(FILES < get <= FILES + 2 + 4 * took_s for _, get, took_s in rounds), rounds


def test_relaxed_opens_are_recorded_within_a_second_and_survive_their_reader(relaxed: Cluster) -> None:
    async def play() -> None:
        sftp = await connect(relaxed, relaxed.names[0])
        try:
            await sftp.put("relaxed-1", b"content")
            handle = await sftp.open_file("relaxed-1", p.FXF_READ)
            await sftp.remove("relaxed-1")
            assert await sftp.read(handle, 0, 100) == b"content", "the version stays pinned"
            await sftp.close_handle(handle)
        finally:
            await sftp.close()

    asyncio.run(play())
    # The session's end was recorded after its opens, and its ends of reads.
    for name in relaxed.names:
        wait_for("the record everywhere", lambda name=name: opens_of(relaxed, "/relaxed-1", name))  # type: ignore[misc]
    (record,) = opens_of(relaxed, "/relaxed-1")
    assert record["outcome"].startswith("ok, as of index ") and record["size"] == 7
    (end,) = wait_for(
        "the end of the read", lambda: [r for r in relaxed.audit("--kind", "read_end") if r["path"] == "/relaxed-1"]
    )
    assert end["outcome"] == "ok" and end["index"] >= record["index"]


def test_the_setting_is_switched_while_sessions_read(cluster: Cluster) -> None:
    answered = Counter[int]()

    async def reader(number: int, name: str, over: asyncio.Event) -> None:
        sftp = await connect(cluster, name)
        try:
            while not over.is_set():
                handle = await sftp.open_file("switched", p.FXF_READ)
                assert await sftp.read(handle, 0, 100) == b"content"
                await sftp.close_handle(handle)
                answered[number] += 1
        finally:
            await sftp.close()

    def switch(value: str, readers: int) -> None:
        cluster.run("config", "set", "audit.opens", value)
        before = [answered[number] for number in range(readers)]
        wait_for(
            f"opens of each reader with {value!r}",
            lambda: all(answered[number] >= count + 3 for number, count in enumerate(before)),
        )

    async def play() -> None:
        sftp = await connect(cluster, cluster.names[0])
        await sftp.put("switched", b"content")
        await sftp.close()
        over = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            readers = [group.create_task(reader(number, name, over)) for number, name in enumerate(cluster.names * 2)]
            for value in ("relaxed", "strict", "relaxed", ""):
                await asyncio.to_thread(switch, value, len(readers))
            over.set()

    asyncio.run(play())
    count = answered.total()
    wait_for("every open, once", lambda: len(opens_of(cluster, "/switched")) >= count)
    records = opens_of(cluster, "/switched")
    assert len(records) == count, "each open that was answered is recorded once"
    assert {r["outcome"].split(" index")[0] for r in records} == {"ok", "ok, as of"}
    assert cluster.run("audit", "verify").returncode == 0


def test_files_that_were_synced_and_closed_do_not_stay_open_in_the_state(cluster: Cluster) -> None:
    """Else a long session would come to its limit of open files."""

    def still_open() -> int:
        with closing(open_reader(str(DataDir(cluster.node("n1")["data_dir"]).state))) as state:
            return state.execute("SELECT count(*) FROM uploads WHERE name = ?", (b"released",)).fetchone()[0]

    async def main() -> None:
        sftp = await connect(cluster, "n1")
        handle = await sftp.open_file("released", PUT)
        await sftp.fsync(handle)
        await asyncio.to_thread(wait_for, "the upload", still_open)
        await sftp.close_handle(handle)
        await asyncio.to_thread(wait_for, "its end", lambda: not still_open())
        await sftp.close()

    asyncio.run(main())


@pytest.mark.timed
def test_a_killed_node_loses_no_more_than_its_last_second(relaxed: Cluster, tmp_path: Path) -> None:
    one, other, _ = relaxed.names
    source = tmp_path / "x"
    source.write_bytes(b"content")
    relaxed.sftp(one, f"put {source} kept\n")
    answered_at: list[float] = []

    async def open_for(sftp: RawSftp, duration_s: float) -> None:
        end = time.monotonic() + duration_s
        while True:
            handle = await sftp.open_file("kept", p.FXF_READ)
            answered_at.append(time.monotonic())
            await sftp.close_handle(handle)
            if time.monotonic() >= end:
                return

    async def play() -> tuple[int, float]:
        """How many opens were known to be recorded, and when the node was killed."""
        sftp = await connect(relaxed, one)
        await open_for(sftp, 0.5)
        early = len(answered_at)
        await asyncio.to_thread(wait_for, "their records", lambda: len(opens_of(relaxed, "/kept", other)) >= early)
        await open_for(sftp, tiers.scaled(1.0, 2.5))
        killed_at = time.monotonic()
        relaxed.kill(one)
        return early, killed_at

    early, killed_at = asyncio.run(play())
    relaxed.settle(copies=False)
    found = opens_of(relaxed, "/kept", other)
    assert early <= len(found) <= len(answered_at)
    assert len({(r["index"], r["hash"]) for r in found}) == len(found)
    oldest_lost_at = min(answered_at[len(found) :], default=killed_at)
    tiers.assert_within(killed_at - oldest_lost_at, 1.0, "the age of the oldest open that was lost")

"""Members whose log was dropped: a follower that is too far behind gets the state, and nothing that was acknowledged is
lost.
"""

from __future__ import annotations

import errno
import json
import shutil
import subprocess
import sys
import threading
import zlib
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from raftmft.core.commands import CommandId, Envelope, NoOp
from raftmft.core.machine.database import open_reader
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Outcome
from raftmft.errors import CorruptFile, ProgramTooOld
from raftmft.node.chunks import cpu_throttle
from raftmft.raft import checkpointer, compaction, journal, patches, replica, snapshots, state_file, streaming
from raftmft.raft.checkpoint import StateCheckpoint, StateFailed
from raftmft.raft.deflate import Deflater
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.raft.snapshotter import Snapshotter
from tests.support.live_files import read_existing
from tests.support.raft.cluster import Host, LiveCluster, StoredMachine, quick_disk, until  # noqa: F401
from tests.support.steady_clock import steady_clock  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Snapshots after a few entries, of which hardly any log is kept."""
    monkeypatch.setattr(compaction, "SNAPSHOT_ENTRIES", 40)
    monkeypatch.setattr(compaction, "KEEP_BYTES", 0)
    monkeypatch.setattr(journal, "SEGMENT_BYTES", 1000)
    monkeypatch.setattr(journal, "MEMORY_BYTES", 4000)
    monkeypatch.setattr(state_file, "FLUSH_FRAMES", 50)


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path, nursery: trio.Nursery) -> LiveCluster:
    return LiveCluster(nursery, tmp_path, snapshots=getattr(request, "param", "streams"))


with_files = pytest.mark.parametrize("cluster", ["files"], indirect=True)
with_both = pytest.mark.parametrize("cluster", ["files", "streams"], indirect=True)


async def fill(host: Host, first: int, count: int) -> None:
    assert host.driver
    for number in range(first, first + count):
        command = Envelope(NoOp(b"%d" % number), CommandId(host.name, 1, number))
        assert (await host.driver.propose(command, timeout_s=60)).ok


async def fill_until_compacted(host: Host, first: int, hosts: list[Host]) -> int:
    """Fills until the log of all `hosts` begins later; the next number."""
    before = [each.base_index for each in hosts]
    while any(each.base_index <= base for each, base in zip(hosts, before, strict=True)):
        await fill(host, first, 20)
        first += 20
    return first


def journal_bytes(host: Host) -> int:
    return sum(status.st_size for _, status in read_existing(host.path.parent.glob(f"{host.path.name}.*"), Path.stat))


def numbers(host: Host) -> list[int]:
    return [int(payload) for payload in host.machine.payloads]


@with_files
async def test_an_outdated_program_stops_at_a_newer_snapshot_and_keeps_its_files(
    cluster: LiveCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        away = next(host for host in cluster.hosts.values() if host is not leader)
        await away.stop()
        others = [host for host in cluster.hosts.values() if host is not away]
        end = await fill_until_compacted(leader, 1, others)
        end = await fill_until_compacted(leader, end, others)
        kept = sorted(cluster.directory.glob(f"{away.name}*"))

        def too_old(machine: StoredMachine, path: str) -> None:
            raise ProgramTooOld("level 2")

        monkeypatch.setattr(StoredMachine, "check", too_old)
        await away.start()
        await away.ended()
        assert isinstance(away.error, ProgramTooOld)
        assert sorted(cluster.directory.glob(f"{away.name}*")) == kept, "neither its log nor its state was given up"
        monkeypatch.undo()
        await away.start()  # the newer version
        await until(lambda: numbers(away) == list(range(1, end)))
        await cluster.stop()


@with_both
async def test_a_follower_that_was_away_too_long_is_given_the_state(cluster: LiveCluster) -> None:
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        away = next(host for host in cluster.hosts.values() if host is not leader)
        await fill(leader, 1, 10)
        await until(lambda: numbers(away) == list(range(1, 11)))
        await away.stop()
        next_ = await fill_until_compacted(leader, 11, [leader])
        await away.start()
        await until(lambda: numbers(away) == list(range(1, next_)))
        assert away.base_index >= leader.base_index and away.driver is not None and leader.driver is not None
        term = leader.driver.status().term
        await fill(leader, next_, 20)
        await until(lambda: numbers(away) == list(range(1, next_ + 20)))
        assert leader.driver.status().term == term, "the transfer disturbed nobody"
        # What it has now is its own: it comes back from its own disk, without the others.
        await away.stop()
        cluster.cut = {away.name}
        await away.start()
        assert len(away.machine.payloads) > 10
        cluster.cut = set()
        await cluster.stop()


@pytest.mark.parametrize(("disk_mib", "due_mib"), [(1 << 20, 64), (1600, 50)])
def test_compaction_is_due_earlier_on_a_small_disk(disk_mib: int, due_mib: int) -> None:
    log = Mock(base_index=0, bytes_written=0)
    schedule = compaction.Compaction(Mock(), log, Mock(applied=2), [Mock(index=1)])
    schedule.fit(disk_mib << 20)
    log.bytes_written = (due_mib << 20) - 1
    assert not schedule.is_due()
    log.bytes_written += 1
    assert schedule.is_due()


async def test_the_log_and_its_part_in_memory_stay_bounded_however_long_commits_go_on(
    cluster: LiveCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SNAPSHOT_ENTRIES", 1 << 60)
    monkeypatch.setattr(compaction, "SNAPSHOT_BYTES", 10_000)
    monkeypatch.setattr(compaction, "KEEP_BYTES", 20_000)
    cluster.snapshot_timings["look_every_s"] = 0.005
    round_bytes = 20 * 400
    written = 0
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        hosts = list(cluster.hosts.values())
        for number in range(1, 400, 20):
            async with trio.open_nursery() as nursery:
                for at in range(number, number + 20):
                    nursery.start_soon(propose, leader, Envelope(NoOp(bytes(300)), CommandId("c", 1, at)))
            drivers = [host.driver for host in hosts if host.driver is not None]
            assert len(drivers) == 3
            await until(
                lambda drivers=drivers, number=number: all(  # type: ignore[misc]
                    driver.status().applied_index > number + 19 and not driver.compaction.is_due() for driver in drivers
                )
            )
            for host, driver in zip(hosts, drivers, strict=True):
                # What is kept anyway, or what follows the older of two snapshots; and what came since it was dropped.
                limit = max(20_000, 10_000 + round_bytes) + 10_000 + 2 * round_bytes
                # A thread deletes the obsolete segments. Nothing is committed during this wait.
                await until(lambda host=host, limit=limit: journal_bytes(host) <= limit)
                assert driver._replica.journal._memory_bytes <= 4000 + round_bytes
                written = max(written, driver._replica.journal.bytes_written)
        assert written > 100_000 and all(host.base_index > 200 for host in hosts)
        await cluster.stop()


@with_files
async def test_a_snapshot_in_progress_does_not_delay_shutdown(
    cluster: LiveCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = []
    go_on = threading.Event()

    def slow(deflate: Deflater, block: bytes) -> bytes:
        calls.append(block)
        assert go_on.wait(120)
        return zlib.compress(block)

    monkeypatch.setattr(Deflater, "__call__", slow)
    monkeypatch.setattr(snapshots, "BLOCK_BYTES", 16)
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        await fill(leader, 1, 45)
        await until(lambda: len(calls) == 3)
        async with trio.open_nursery() as stopping:
            for host in cluster.hosts.values():
                stopping.start_soon(host.stop)
            await trio.testing.wait_all_tasks_blocked(0.01)
            go_on.set()
        assert len(calls) == 3, "each went on to its next block"
        assert not list(cluster.directory.glob("*.new"))


async def propose(host: Host, command: Envelope) -> None:
    assert host.driver and (await host.driver.propose(command, timeout_s=60)).ok


def test_stock_pysyncobj_loses_its_log_and_its_state_to_snapshots() -> None:
    """What the tests here show to be gone: see tests/support/raft/stock_defects.py."""
    program = Path(__file__).parents[1] / "support/raft/stock_defects.py"
    result = subprocess.run([sys.executable, str(program)], capture_output=True, timeout=60, check=True)
    stock = json.loads(result.stdout)
    assert stock["a dump beside a longer journal empties it"]
    assert stock["a damaged dump is swallowed, and the node leads"]


async def test_a_member_whose_state_is_lost_begins_with_its_checkpoint(cluster: LiveCluster) -> None:
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        hosts = list(cluster.hosts.values())
        next_ = await fill_until_compacted(leader, 1, hosts)
        await cluster.stop()
        for host in hosts:
            host.data_dir.state.unlink()
        await cluster.start()
        assert all(host.machine.applied >= host.base_index > 0 for host in hosts)
        leader = await cluster.leader()
        await fill(leader, next_, 5)
        for host in hosts:
            await until(lambda host=host: numbers(host) == list(range(1, next_ + 5)))
        await cluster.stop()


@with_files
async def test_the_older_of_two_snapshots_replaces_a_damaged_one(cluster: LiveCluster) -> None:
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        await fill_until_compacted(leader, 1, [leader])
        await cluster.stop()
        folder = SnapshotFolder(leader.snapshots_path)
        older, newest = folder.held[-2:]  # a stop right after a snapshot was written leaves three
        content = bytearray(Path(folder.name(newest)).read_bytes())
        content[30] ^= 1
        Path(folder.name(newest)).write_bytes(content)
        shutil.rmtree(leader.data_dir.checkpoint)
        await leader.start()
        assert leader.began_with == older.index
        await leader.stop()
        for file in cluster.directory.glob(f"{Path(leader.snapshots_path).name}.*"):  # it may have made another
            file.write_bytes(file.read_bytes()[:-9])
        shutil.rmtree(leader.data_dir.checkpoint)
        with pytest.raises(CorruptFile, match="no intact snapshot covers the gap"):
            await leader.start()


async def test_a_guard_file_that_an_earlier_release_left_is_ignored(cluster: LiveCluster) -> None:
    host = cluster.hosts["n0"]
    Path(f"{host.snapshots_path}.guard").write_bytes(snapshots.MAGIC + (2).to_bytes(4, "little"))
    await host.start()
    await host.stop()
    assert host.error is None
    assert not host.data_dir.damaged.exists()


@with_both
async def test_a_failed_snapshot_request_is_retried(cluster: LiveCluster) -> None:
    with trio.fail_after(60):
        await cluster.start()
        leader = await cluster.leader()
        away = next(host for host in cluster.hosts.values() if host is not leader)
        await away.stop()
        next_ = await fill_until_compacted(leader, 1, [leader])
        refusals = []

        def spoil(member: str, wanted: bytes, data: bytes | None) -> bytes | None:
            if len(refusals) < 2:
                refusals.append(wanted)
                return None if len(refusals) == 1 else b"something else"
            return data

        cluster.spoil = spoil
        await away.start()
        await until(lambda: numbers(away) == list(range(1, next_)))
        assert len(refusals) == 2
        await cluster.stop()


async def left_behind(cluster: LiveCluster) -> tuple[Host, Host, int]:
    """Returns the leader, a stopped member that needs a snapshot, and the next number."""
    await cluster.start()
    leader = await cluster.leader()
    away = next(host for host in cluster.hosts.values() if host is not leader)
    await away.stop()
    end = await fill_until_compacted(leader, 1, [leader])
    await leader.snapshotter.save()
    return leader, away, end


async def test_a_stream_resumes_after_damage_on_either_side(
    cluster: LiveCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streaming, "PART_BLOCKS", 1)
    monkeypatch.setattr(streaming, "SUMS_PER_PART", 2)
    monkeypatch.setattr("raftmft.raft.snapshot_fetch.PARTS_AHEAD", 1)
    leader, away, end = await left_behind(cluster)
    stream = leader.snapshotter._stream
    asked = []
    first, second, *_ = stream.block_parts
    with leader.checkpointer.checkpoint.path.open("r+b") as file:
        file.seek(-10, 2)
        file.write(b"damage")

    def spoil(member: str, wanted: bytes, data: bytes | None) -> bytes | None:
        asked.append(part := stream.part_of(wanted))
        return zlib.compress(bytes(64 << 10)) if part in (0, second) and asked.count(part) == 1 else data

    cluster.spoil = spoil
    await away.start()
    await until(lambda: numbers(away) == list(range(1, end)))
    assert (asked.count(first), asked.count(second)) == (1, 2) and asked.count(stream.block_parts[-1]) > 1
    await cluster.stop()


@pytest.mark.parametrize(
    ("step", "is_installed"),
    [
        ("raftmft.raft.state_file.StateFile.stop_listing", False),
        ("raftmft.raft.checkpoint.StateCheckpoint.replace", True),
    ],
)
async def test_an_interrupted_installation_leaves_the_state_that_the_journal_continues(
    cluster: LiveCluster, monkeypatch: pytest.MonkeyPatch, step: str, is_installed: bool
) -> None:
    _, away, end = await left_behind(cluster)
    with monkeypatch.context() as failing:
        failing.setattr(step, Mock(side_effect=OSError(errno.EIO, "failed")))
        await away.start()
        await away.ended()
    assert isinstance(away.error, StateFailed)
    await away.start()
    assert bool(away.began_with) == is_installed
    await until(lambda: numbers(away) == list(range(1, end)))
    await cluster.stop()


async def test_the_log_is_kept_while_the_disk_has_no_space_for_a_checkpoint(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = LiveCluster(nursery, tmp_path, 1, "streams")
    cluster.snapshot_timings["again_s"] = 0.02
    await cluster.start()
    host = await cluster.leader()
    with monkeypatch.context() as full:
        full.setattr(StateCheckpoint, "_write_record", write := Mock(side_effect=OSError(errno.ENOSPC, "full")))
        await fill(host, 1, 100)
        await until(lambda: write.call_count > 2)
        assert host.base_index == 0
    end = await fill_until_compacted(host, 101, [host])
    await host.stop()
    await host.start()
    await until(lambda: numbers(host) == list(range(1, end)))
    await cluster.stop()


async def test_a_pinned_checkpoint_stays_unchanged_while_the_wal_is_recycled(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = LiveCluster(nursery, tmp_path, 1, "streams")
    await cluster.start()
    host = await cluster.leader()
    await fill(host, 1, 5)
    async with host.snapshotter.pinned() as pinned:
        assert pinned.index == host.machine.applied
        before = pinned.path.read_bytes()
        heads = set()
        while len(heads) < 4:  # each restart changes the head
            await fill(host, len(numbers(host)) + 1, 10)
            heads.add(Path(f"{host.data_dir.state}-wal").read_bytes()[:32])
            await trio.sleep(checkpointer.LOOK_EVERY_S)
        assert pinned.path.read_bytes() == before
    await cluster.stop()


async def test_a_long_read_delays_only_the_checkpoint_and_is_then_no_longer_throttled(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cpu_throttle, "time", clock := Mock(monotonic=lambda: 0, thread_time=lambda: 0))
    cluster = LiveCluster(nursery, tmp_path, 1, "streams")
    throttle = cpu_throttle.CpuThrottle()
    await cluster.start()
    host = await cluster.leader()
    with closing(open_reader(str(host.data_dir.state))) as reader:
        reader.executescript("BEGIN; SELECT * FROM clock")
        await fill(host, 1, 50)
        await until(checkpointer.readers_awaited.is_set)
        await fill(host, 51, 5)
        clock.thread_time = lambda: 1
        throttle.rest()
        assert not clock.sleep.called and not host.checkpointer.checkpoint.index
    await until(lambda: host.checkpointer.checkpoint.index == host.machine.applied)
    assert not checkpointer.readers_awaited.is_set()
    await cluster.stop()


async def test_segments_are_deleted_off_the_event_loop(cluster: LiveCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    threads = []
    monkeypatch.setattr(journal.OsDisk, "remove", lambda *_: threads.append(threading.current_thread()))
    await cluster.start()
    leader = await cluster.leader()
    await fill_until_compacted(leader, 1, [leader])
    await until(lambda: threads)
    assert threading.current_thread() not in threads  # A host that is stopping may delete its last ones itself.
    await cluster.stop()


@pytest.fixture
def slow_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each batch takes REPLAY_S by the replica's clock, and the log's length never makes a checkpoint due."""
    clock = Mock(ahead_s=0.0)
    apply_batch = StoredMachine.apply_batch

    def apply_slowly(machine: StoredMachine, entries: Sequence[CommittedEntry]) -> list[Outcome]:
        clock.ahead_s += checkpointer.REPLAY_S
        return apply_batch(machine, entries)

    monkeypatch.setattr(replica, "patches", Mock(monotonic=lambda: patches.monotonic() + clock.ahead_s))
    monkeypatch.setattr(StoredMachine, "apply_batch", apply_slowly)
    monkeypatch.setattr(compaction, "SNAPSHOT_ENTRIES", 100_000)


@pytest.mark.usefixtures("slow_entries")
async def test_a_start_after_a_crash_does_not_replay_entries_that_took_long_to_apply(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = LiveCluster(nursery, tmp_path, 1, "streams")
    await cluster.start()
    host = await cluster.leader()
    await fill(host, 1, 3)
    applied = host.machine.applied
    with trio.fail_after(60):
        await until(lambda: host.checkpointer.checkpoint.index == applied)
    await host.stop()
    await host.start()
    assert host.began_with == applied and numbers(host) == [1, 2, 3]
    await cluster.stop()


@pytest.mark.usefixtures("slow_entries")
async def test_an_early_checkpoint_gives_way_to_readers_and_to_load(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Snapshotter, "_do_due_work", lambda _: trio.sleep_forever())
    monkeypatch.setattr(checkpointer, "BUSY_FACTOR", 1e9)
    cluster = LiveCluster(nursery, tmp_path, 1, "streams")
    await cluster.start()
    host = await cluster.leader()
    looks = host.checkpointer.is_worthwhile
    with closing(open_reader(str(host.data_dir.state))) as reader:
        reader.executescript("BEGIN; SELECT * FROM clock")
        await fill(host, 1, 1)
        assert not await looks() and not checkpointer.readers_awaited.is_set()
    assert await looks()
    await host.checkpointer.save()
    assert not await looks(), "nothing was applied since"
    await fill(host, 2, 1)
    assert not await looks(), "it is busy"
    assert await looks()
    await cluster.stop()

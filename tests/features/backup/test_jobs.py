"""The parts of a backup job that need no cluster: when jobs are due, who sends which chunks, and the backup process."""

from __future__ import annotations

import os
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from raftmft.core.backup.targets import BackupTarget, TargetSettings
from raftmft.errors import FailureCondition, RaftmftError
from raftmft.features.backup import batches, schedule
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.activity import ClientActivity
from raftmft.features.backup.agent import started
from raftmft.features.backup.batches import BatchQueue
from raftmft.features.backup.service import _Attempt
from raftmft.features.backup.tasks import task

pytestmark = pytest.mark.slow

MINUTE_MS = 60_000
NOON = int(datetime(2027, 3, 1, 12, tzinfo=UTC).timestamp() * 1000)
HOURLY = BackupTarget(
    "nas",
    1,
    TargetSettings("/mnt", schedule="0 * * * *"),
    b"",
    "id",
    added_ms=0,
    due_ms=NOON,
    pruned_ms=NOON,
    good_snapshot="",
    good_ms=0,
    failures=0,
    failed_runs=0,
    failed_ms=0,
    errors={},
    damaged=(),
)


def after(minutes):
    return NOON + minutes * MINUTE_MS


def test_only_the_most_recent_missed_run_is_due():
    assert schedule.due(HOURLY, after(59)) is None
    assert schedule.due(HOURLY, after(60)) == ("run", after(60))
    assert schedule.due(HOURLY, after(200)) == ("run", after(180))
    assert schedule.due(replace(HOURLY, settings=TargetSettings("/mnt")), after(200)) is None


def test_an_erasure_makes_one_run_due_after_a_pause():
    target = replace(HOURLY, good_ms=after(1))
    assert schedule.due(target, after(5), erased_ms=after(5)) is None
    assert schedule.due(target, after(6), erased_ms=after(5)) == ("run", after(6))
    assert schedule.due(replace(target, due_ms=after(6)), after(7), erased_ms=after(5)) is None
    assert schedule.due(replace(target, good_ms=after(6)), after(7), erased_ms=after(5)) is None


def test_a_failed_run_is_repeated_a_few_times():
    failed = replace(HOURLY, failed_runs=1, failed_ms=after(1))
    assert schedule.due(failed, after(10)) is None
    assert schedule.due(failed, after(11)) == ("run", after(11))
    assert schedule.due(replace(failed, due_ms=after(11)), after(12)) is None
    assert schedule.due(replace(failed, failed_runs=schedule.MAX_RETRIES + 1), after(11)) is None


def test_a_prune_is_due_hourly_if_there_are_generations_and_a_new_good_snapshot():
    keeping = replace(HOURLY, settings=replace(HOURLY.settings, keep={"last": 1}))
    assert schedule.due(keeping, after(60))[0] == "run"
    assert schedule.due(replace(HOURLY, good_ms=after(1)), after(60))[0] == "run"
    assert schedule.due(replace(keeping, good_ms=after(1)), after(59)) is None
    assert schedule.due(replace(keeping, good_ms=after(1)), after(60))[0] == "prune"


@pytest.mark.parametrize("failing", ["", "b", "bc"])
async def test_each_chunk_is_sent_once_by_an_owner_while_one_is_left(monkeypatch, failing):
    for name, value in (("MAX_BATCH_CHUNKS", 7), ("PAGE_CHUNKS", 10), ("MAX_WAITING_CHUNKS", 15)):
        monkeypatch.setattr(batches, name, value)
    chunks = [(number.to_bytes(2), 1) for number in range(300)]
    sent = {}

    def owners(chunk_id):
        number = int.from_bytes(chunk_id)
        return "c" if number < 40 else ("ab", "bc", "ca", "x")[number % 4]  # x does not take part

    async def read_page(start, limit):
        await trio.lowlevel.checkpoint()
        return chunks[start : start + limit]

    async def send(member):
        while batch := await queue.take(member):
            await trio.lowlevel.checkpoint()
            if member in failing:
                return queue.failed(member, batch)
            assert len(batch) <= 7 and sent.keys().isdisjoint(chunk.id for chunk in batch)
            sent.update({chunk.id: member for chunk in batch})
            queue.sent()

    queue = BatchQueue("abc", read_page, owners, 1000)
    async with trio.open_nursery() as nursery:
        for member in "aabbcc":
            nursery.start_soon(send, member)
    assert len(sent) == len(chunks) and queue.finished.is_set()
    assert all(
        member in owners(chunk_id) or set(owners(chunk_id)) <= {"x", *failing} for chunk_id, member in sent.items()
    )


@pytest.mark.parametrize(
    "size_mib, bandwidth_kib, expected",
    [
        (1000, 0, (3, 2, 16, 0)),
        (40, 0, (1, 2, 16, 0)),
        (1000, 61_440, (3, 2, 16, 20_480)),
        (1000, 2048, (2, 1, 10, 1024)),
        (1000, 64, (1, 1, 1, 64)),
    ],
)
def test_a_bandwidth_limit_is_not_split_across_too_many_streams(size_mib, bandwidth_kib, expected):
    members, at_once, batch_bytes, bytes_per_s = batches.divide(size_mib, size_mib << 20, 3, bandwidth_kib << 10)
    assert (members, at_once, batch_bytes >> 20, bytes_per_s >> 10) == expected


async def test_many_log_entries_count_as_client_activity_even_with_little_traffic(autojump_clock):
    applied = [0]
    activity = ClientActivity(lambda: False, lambda: applied[0])
    for entries, seconds, is_busy in ((3, 0.1, False), (30, 0.1, True), (30, 1, True), (0, 0.1, True), (5, 1, False)):
        applied[0] += entries
        await trio.sleep(seconds)
        assert activity.is_busy() == is_busy


def test_the_pacer_spreads_traffic_over_time(monkeypatch):
    clock = [100.0]
    monkeypatch.setattr(task.time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(task.time, "sleep", lambda seconds: clock.append(clock.pop() + seconds))
    pacer = task.Pacer(1000)
    for _ in range(8):
        pacer(500)
    clock[0] += 60  # Idle time earns no burst.
    pacer(2000)
    assert clock == [166.0]


HELPERS = """
import os, threading
from raftmft.errors import FailureCondition, RaftmftError
def log_in(task): raise RaftmftError("no").due_to(FailureCondition.LOGIN_REFUSED)
def echo(task, value): return task.ask("double", value), os.environ.get("AWS_SECRET_ACCESS_KEY")
def hang(task): threading.Event().wait()
def crash(task): os._exit(9)
def pid(task): return os.getpid()
"""


@pytest.fixture
def setup(tmp_path, monkeypatch):
    (tmp_path / "helpers.py").write_text(HELPERS)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "of the node's environment")
    return {"location": ["/mnt/backup", {}, {}], "bandwidth": 0, "stall_s": 600, "scratch": "", "chunks": ""}


async def test_a_backup_process_answers_calls_concurrently_and_ends_with_its_block(setup):
    async def double(value):
        if not value:
            raise RaftmftError("nothing to double")
        return value * 2

    async with started(setup, {}) as agent, trio.open_nursery() as nursery:
        nursery.start_soon(agent.call, "helpers:hang")
        large = os.urandom(3 << 20)
        assert await agent.call("helpers:echo", {"value": large}, {"double": double}) == [large * 2, None]
        with pytest.raises(RaftmftError, match="^nothing to double$"):
            await agent.call("helpers:echo", {"value": b""}, {"double": double})
        with pytest.raises(RaftmftError, match="^no$") as refused:
            await agent.call("helpers:log_in")
        assert refused.value.condition == FailureCondition.LOGIN_REFUSED
        pid = await agent.call("helpers:pid")
        nursery.cancel_scope.cancel()
    while os.path.exists(f"/proc/{pid}"):
        await trio.lowlevel.checkpoint()


@pytest.mark.parametrize(
    "function, stall_s, line",
    [("crash", 600, "the backup process ended unexpectedly"), ("hang", 0.2, "/mnt/backup has not responded for 0.2 s")],
)
async def test_a_backup_process_that_dies_or_stalls_fails_its_call(setup, function, stall_s, line):
    with pytest.raises(RaftmftError, match=line):
        async with started({**setup, "stall_s": stall_s}, {}) as agent:
            await agent.call(f"helpers:{function}")


@pytest.mark.parametrize("condition", [FailureCondition.NONE, FailureCondition.LOGIN_REFUSED])
async def test_a_refused_login_is_not_repeated_by_another_member_or_a_check(condition):
    error = RaftmftError("it failed").due_to(condition)
    is_repeated = condition == FailureCondition.NONE
    failover = MagicMock(failed=AsyncMock(return_value="id-n2"))
    await _Attempt(MagicMock(), MagicMock(), failover, MagicMock(attempt=1, target="nas"), MagicMock()).conclude(error)
    assert failover.failed.called == is_repeated
    access = MagicMock(open=MagicMock(side_effect=error))
    with pytest.raises(RaftmftError) if is_repeated else nullcontext():
        await TargetAccess.check(access, failover, MagicMock())

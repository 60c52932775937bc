"""Tasks survive bugs unless they are essential, and record their runs and errors. Time is simulated."""

import sqlite3
from itertools import pairwise

import pytest
import trio

from raftmft.errors import MemberRemoved, NoQuorum
from raftmft.node.runtime import tasks
from raftmft.node.runtime.tasks import FAILING, FINISHED, RUNNING, STANDBY, Task, TaskRunner, every, note_run
from raftmft.raft.checkpoint import StateFailed
from raftmft.raft.journal import JournalFailed
from raftmft.store.errors import StoreBroken

pytestmark = pytest.mark.slow


class Member:
    """A runner with one task, whose `work` records the time of each call and raises `error`, if there is one."""

    def __init__(self, error=None):
        self.error = error
        self.is_leader = True
        self.calls = []
        self.health = {}
        self.runner = TaskRunner(lambda: self.is_leader, self.health.__setitem__)

    def start(self, nursery, run=None, **options):
        self.runner.start(nursery, [Task("work", run or self.work, **options)])
        return self.runner.records["work"]

    async def work(self):
        self.calls.append(trio.current_time())
        await trio.lowlevel.checkpoint()
        if self.error is not None:
            raise self.error


def sqlite_error(name):
    error = sqlite3.OperationalError(name)
    error.sqlite_errorname = name
    return error


@pytest.mark.parametrize(
    "error",
    [
        KeyError("secret"),
        AssertionError("secret"),
        sqlite_error("SQLITE_ERROR"),
        ExceptionGroup("", [ExceptionGroup("", [TypeError("secret")])]),
    ],
    ids=repr,
)
async def test_a_bug_is_logged_and_reported_and_the_task_restarts(autojump_clock, nursery, caplog, error):
    member = Member(error)
    record = member.start(nursery)
    await trio.sleep(tasks.FIRST_BACKOFF_S / 2)
    assert (record.state, record.failures, member.health) == (FAILING, 1, {"work": record.last_error})
    assert record.last_error.startswith("internal error (") and "secret" not in record.last_error
    assert "the task work failed" in caplog.text and "Traceback" in caplog.text

    member.error = None
    await trio.sleep(tasks.FIRST_BACKOFF_S)
    assert (record.state, member.health) == (FINISHED, {"work": ""})
    assert record.last_run_ms and record.last_error_ms and record.last_error


async def test_the_backoff_doubles_up_to_a_limit_and_is_reset_after_a_stable_period(autojump_clock, nursery):
    member = Member(KeyError())
    member.start(nursery, wait=trio.lowlevel.checkpoint)
    await trio.sleep(200)
    assert [later - earlier for earlier, later in pairwise(member.calls)] == [1, 2, 4, 8, 16, 32, 60, 60]

    async def fail_after_a_while():
        await trio.sleep(tasks.STABLE_AFTER_S + 1)
        await slow.work()

    slow = Member(KeyError())
    slow.start(nursery, fail_after_a_while)
    await trio.sleep(5 * tasks.STABLE_AFTER_S)
    assert {later - earlier for earlier, later in pairwise(slow.calls)} == {tasks.STABLE_AFTER_S + 2}


@pytest.mark.parametrize("has_work", [True, False])
async def test_a_restarted_loop_is_failing_until_its_next_round_or_a_stable_period(autojump_clock, nursery, has_work):
    async def loop():
        await member.work()
        await trio.sleep(10)
        if has_work:
            note_run()
        await trio.sleep_forever()

    member = Member(KeyError())
    record = member.start(nursery, loop)
    await trio.sleep(0.5)
    member.error = None
    await trio.sleep(5)
    assert (len(member.calls), record.state) == (2, FAILING)
    await trio.sleep(10)
    assert record.state == (RUNNING if has_work else FAILING)
    await trio.sleep(tasks.STABLE_AFTER_S)
    assert (record.state, member.health, bool(record.last_run_ms)) == (RUNNING, {"work": ""}, has_work)


@pytest.mark.parametrize(
    ("error", "options"),
    [
        (KeyError(), {"essential": True}),
        (StoreBroken("fsync"), {}),
        (StoreBroken("fsync"), {"wait": every(1)}),
        (JournalFailed("fsync"), {}),
        (StateFailed("damage"), {}),
        (MemberRemoved("removed"), {}),
        (sqlite_error("SQLITE_IOERR_READ"), {}),
        (sqlite_error("SQLITE_CORRUPT"), {}),
        (ExceptionGroup("", [KeyError(), StoreBroken("fsync")]), {}),
    ],
)
async def test_an_essential_task_or_a_failed_disk_stops_the_node(autojump_clock, error, options):
    member = Member(error)
    with pytest.raises(ExceptionGroup), trio.move_on_after(60):
        async with trio.open_nursery() as nursery:
            member.start(nursery, **options)
    assert len(member.calls) == 1


async def test_a_leader_only_task_runs_only_on_the_leader(autojump_clock, nursery):
    member = Member()
    member.is_leader = False
    record = member.start(nursery, wait=every(1), leader_only=True)
    await trio.sleep(3.5)
    assert (record.state, record.last_run_ms, member.calls) == (STANDBY, 0, [])
    member.is_leader = True
    await trio.sleep(2)
    assert (record.state, member.calls) == (RUNNING, [4, 5]) and record.last_run_ms

    member.error = KeyError()
    await trio.sleep(1)
    assert record.state == FAILING
    member.is_leader = False
    await trio.sleep(5)
    assert (record.state, member.health, member.calls) == (STANDBY, {"work": ""}, [4, 5, 6])


async def test_a_round_without_a_quorum_is_not_a_failure(autojump_clock, nursery):
    member = Member(NoQuorum("no quorum"))
    record = member.start(nursery, wait=every(1))
    await trio.sleep(3.5)
    assert (record.state, record.failures, record.last_error, member.health) == (RUNNING, 0, "no quorum", {})
    assert member.calls == [1, 2, 3]


async def test_a_bug_during_cancellation_neither_restarts_the_task_nor_spoils_the_stop(autojump_clock):
    async def fail_in_cleanup():
        try:
            await trio.sleep_forever()
        finally:
            raise KeyError

    member = Member()
    with trio.move_on_after(1):
        async with trio.open_nursery() as nursery:
            record = member.start(nursery, fail_in_cleanup)
    assert (record.failures, trio.current_time()) == (1, 1)

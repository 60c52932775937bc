"""Opens to read: strict ones are recorded before their answer, relaxed ones within a second, each of them once."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
import trio.testing

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services import reads as module
from raftmft.node.services.reads import End, Reads
from tests.support.core.machine_world import World, path
from tests.support.node.reads_world import ME, Log, open_file, until

pytestmark = [pytest.mark.slow, pytest.mark.contract(5)]


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    world = World(tmp_path / "state")
    world.rise()
    world.user()
    world.put(world.login(), "f")
    yield Log(world)
    world.machine.close()


@pytest.fixture
def reads(log: Log) -> Reads:
    return Reads(log, log, ME)  # type: ignore[arg-type]


def relax(log: Log, value: str = "relaxed") -> None:
    log.world.ok(c.ConfigSet("audit.opens", value))


async def test_a_strict_open_is_in_the_log_before_its_answer(log: Log, reads: Reads) -> None:
    session = log.world.login()
    value = await open_file(reads, session, path("f"))
    (record,) = log.records()
    assert (record["index"], record["session"], record["outcome"]) == (value["open"], session, "ok")
    assert log.barriers == 0 and log.batches() == []


async def test_a_relaxed_open_is_answered_behind_a_barrier_and_recorded_within_a_second(
    log: Log, reads: Reads, autojump_clock: trio.testing.MockClock
) -> None:
    relax(log)
    session = log.world.login()
    strict = log.world.ok(c.OpenRead(session, path("f")))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reads.run)
        first, second = [await open_file(reads, session, path("f")) for _ in range(2)]
        assert (first["open"], second["open"], log.barriers) == (-1, -2, 2)
        assert {**first, "open": strict["open"]} == strict, "but for its id, what the command would give"
        assert len(log.records()) == 1
        await until(lambda: len(log.records()) == 3, 1.0)
        assert log.batches() == [2], "both in one entry"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("opens", ["strict", "relaxed"])
async def test_the_end_of_a_read_is_recorded_within_a_second_and_after_its_open(
    log: Log, reads: Reads, autojump_clock: trio.testing.MockClock, opens: str
) -> None:
    relax(log, opens)
    session = log.world.login()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reads.run)
        value = await open_file(reads, session, path("f"))
        reads.ended(End(session, value["open"], 10, 10, "closed", ((0, 10),)))
        await until(lambda: log.records("read_end"), 1.0)
        nursery.cancel_scope.cancel()
    (end,) = log.records("read_end")
    assert (end["size"], end["outcome"]) == (10, "ok") and log.machine.opens.count() == 0


@pytest.mark.parametrize(
    ("trouble", "applies"),
    [(NoQuorum("no quorum"), False), (OutcomeUnknown("outcome unknown"), False), (OutcomeUnknown("unknown"), True)],
)
async def test_opens_are_recorded_exactly_once_after_failed_commits(
    log: Log, reads: Reads, autojump_clock: trio.testing.MockClock, trouble: RaftmftError, applies: bool
) -> None:
    relax(log)
    session = log.world.login()
    log.trouble = trouble
    log.applies = applies
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reads.run)
        for _ in range(3):
            value = await open_file(reads, session, path("f"))
            reads.ended(End(session, value["open"], 1, 10, "closed", ((0, 1),)))
        await trio.sleep(5)  # of the clock that jumps: many attempts
        assert len(log.records()) == len(log.records("read_end")) == (3 if applies else 0)
        log.trouble = None
        log.applies = True
        await trio.sleep(3)  # of the same clock: the successful attempt
        nursery.cancel_scope.cancel()
    assert len(log.records()) == len(log.records("read_end")) == 3
    assert log.machine.opens.count() == 0
    if applies:
        assert len([size for size in log.batches() if size == 3]) > 2, "proposed again and again, recorded once"


async def test_opens_become_strict_instead_of_being_dropped_when_the_queue_is_full(
    log: Log, reads: Reads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "MAX_WAITING", 2)
    relax(log)
    session = log.world.login()
    ids = [(await open_file(reads, session, path("f")))["open"] for _ in range(3)]
    assert ids[:2] == [-1, -2] and ids[2] > 0
    assert [r["outcome"] for r in log.records()] == ["ok"]
    await reads.finish()
    assert len(log.records()) == 3


async def test_full_batches_are_committed_immediately_and_have_a_bounded_size(
    log: Log, reads: Reads, monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setattr(module, "RECORDS_AT_ONCE", 4)
    relax(log)
    session = log.world.login()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reads.run)
        for _ in range(10):
            await open_file(reads, session, path("f"))
        await until(lambda: len(log.records()) >= 8, module.RECORD_DELAY_S / 2)  # not after the delay
        await until(lambda: len(log.records()) == 10, 1.0)
        nursery.cancel_scope.cancel()
    assert log.batches() == [4, 4, 2]
    read_at = [command.opens[0][1][8] for command in log.commands]
    assert [command.reads_from for command in log.commands] == [*read_at[1:], log.world.index - 1]
    monkeypatch.setattr(module, "RECORD_BYTES_AT_ONCE", 1)
    for _ in range(2):
        await open_file(reads, session, path("f"))
    await reads.record()
    assert log.batches()[3:] == [1, 1]


async def test_an_open_uses_the_audit_mode_that_applies_after_its_barrier(log: Log, reads: Reads) -> None:
    relax(log)
    session = log.world.login()
    log.at_barrier = lambda: relax(log, "strict")
    assert (await open_file(reads, session, path("f")))["open"] > 0, "the state that it would read is strict already"
    log.at_barrier = lambda: None
    relax(log)
    assert (await open_file(reads, session, path("f")))["open"] == -1


async def test_pending_opens_are_committed_before_a_command_that_refers_to_them(log: Log, reads: Reads) -> None:
    relax(log)
    one = log.world.login()
    two = log.world.login()
    value = await open_file(reads, one, path("f"))
    await reads.settle(two)
    assert not log.records()
    await reads.settle(one)
    assert len(log.records()) == 1
    log.world.ok(c.SetStat(one, (), c.Attrs(mode=0o600), file=value["file"]))


async def test_a_refused_relaxed_open_has_the_usual_error_and_queues_no_record(log: Log, reads: Reads) -> None:
    relax(log)
    session = log.world.login()
    for name, code in (("none", Code.NOT_FOUND), ("", Code.IS_A_DIRECTORY)):
        with pytest.raises(Rejected) as refusal:
            await open_file(reads, session, path(name))
        assert refusal.value.code == code
    log.world.ok(c.Logout(session))
    with pytest.raises(Rejected) as refusal:
        await open_file(reads, session, path("f"))
    assert refusal.value.code == Code.NO_SESSION
    await reads.record()
    assert log.batches() == []


async def test_open_ids_continue_after_a_restart(log: Log, reads: Reads) -> None:
    relax(log)
    await open_file(reads, log.world.login(), path("f"))
    await reads.finish()
    log.world.boot(ME)
    again = Reads(log, log, ME)  # type: ignore[arg-type]
    assert (await open_file(again, log.world.login(), path("f")))["open"] == -2
    await again.finish()
    assert len(log.records()) == 2


async def test_a_member_reports_its_oldest_read_index_only_in_relaxed_mode(
    log: Log, reads: Reads, autojump_clock: trio.testing.MockClock
) -> None:
    log.world.boot(ME)
    relax(log)
    oldest = log.machine.opens.oldest
    since = log.world.index
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reads.run)
        await trio.sleep(module.REPORT_EVERY_S / 2)
        assert oldest(ME) == since
        log.world.ok(c.NoOp())
        await until(lambda: oldest(ME) == since + 1, module.REPORT_EVERY_S)
        relax(log, "strict")
        await until(lambda: oldest(ME) is None, 2 * module.LOOK_EVERY_S)
        count = len(log.commands)
        await trio.sleep(10 * module.REPORT_EVERY_S)
        assert len(log.commands) == count, "strict members say nothing"
        nursery.cancel_scope.cancel()

"""A saturated leader serves all requests in common rounds, and nobody else waits."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from raftmft.errors import NotApplied, OutcomeUnknown
from raftmft.raft import pacing
from raftmft.raft.messages import (
    AppendEntries,
    Confirm,
    Confirmed,
    Forward,
    ForwardReply,
    Pace,
    ReadIndexReply,
    ReadIndexRequest,
    decode,
)
from raftmft.raft.pacing import MAX_HOLD_S, MAX_INTERVAL_S, MIN_REQUESTS, MOST_COSTS, WINDOW_S, Governor
from raftmft.wire.commands import encode_envelope
from tests.raft import test_replication
from tests.raft.cluster import LiveCluster, quick_disk  # noqa: F401
from tests.raft.test_engine import Bench
from tests.raft.test_replication import ROUTINE, Sent, forward, step, with_entries

leader, follower, routine_no_ops = test_replication.leader, test_replication.follower, test_replication.routine_no_ops
INTERVAL_S = 0.05


@pytest.fixture
def paced(leader: Bench) -> Bench:
    leader.replica.pacer.may_announce = lambda: True
    leader.replica.pacer.set_interval(INTERVAL_S)
    return leader


def hurry(bench: Bench, acknowledging: str = "") -> Sent:
    for member in acknowledging:
        bench.acknowledge(member)
    return [(out.member, decode(out.body)) for out in bench.replica.hurry()]


def kinds(sent: Sent, to: str) -> list[type]:
    return [type(message) for member, message in sent if member == to]


def test_a_follower_gets_its_replies_the_entries_and_their_commit_together(paced: Bench) -> None:
    term = paced.engine.term()
    assert not paced.tell("c", ReadIndexRequest(term, 7)) and not hurry(paced)
    sent = forward(paced, "c")
    assert with_entries(sent) == "de" and ForwardReply not in kinds(sent, "c")
    assert not kinds(hurry(paced, "de"), "c"), "the read is not confirmed yet"
    question = next(message for _, message in sent if isinstance(message, Confirm))
    for member in "de":
        assert not paced.tell(member, Confirmed(term, question.round))
    sent = hurry(paced)
    assert kinds(sent, "c") == [ForwardReply, ReadIndexReply, Pace, AppendEntries]
    assert {m.commit_index for _, m in sent if isinstance(m, AppendEntries)} == {paced.replica.journal.last_index}


def test_the_next_round_waits_for_the_interval(paced: Bench) -> None:
    step(paced, ROUTINE)
    hurry(paced, "de")
    assert not step(paced, ROUTINE) and not step(paced, ROUTINE)
    paced.now += INTERVAL_S
    assert [len(message.entries) for _, message in step(paced) if isinstance(message, AppendEntries)] == [2, 2]


def test_a_late_voter_is_replaced_and_no_entry_overtakes_its_log_position(paced: Bench) -> None:
    forward(paced, "c")
    paced.acknowledge("d")
    assert kinds(paced.tick(), "c") == [ForwardReply, AppendEntries]


def test_earlier_releases_get_no_pace_message(paced: Bench) -> None:
    paced.replica.pacer.may_announce = lambda: False
    forward(paced, "c")
    assert kinds(hurry(paced, "de"), "c") == [ForwardReply, AppendEntries]


@pytest.mark.parametrize("end", ["next round", "pacing ends", "silence", "new leader"])
def test_a_follower_sends_once_per_round(follower: Bench, end: str) -> None:
    follower.tell("a", Pace(1, 20, 3_600_000))
    follower.replica.reads.ask(lambda _: None)
    assert not step(follower, ROUTINE) and not hurry(follower)
    follower.now += 0.021
    assert kinds(step(follower, ROUTINE), "a") == [ReadIndexRequest, Forward]
    assert not step(follower, ROUTINE)
    if end == "silence":
        follower.now += MAX_HOLD_S
    elif end == "new leader":
        follower.tell("c", AppendEntries(2, 1, 1, 0, []))
    else:
        follower.tell("a", Pace(1, 0, 100 if end == "next round" else 0))
    assert [m.commands for _, m in step(follower) if isinstance(m, Forward)] == [[(3, encode_envelope(ROUTINE))]]


@pytest.mark.parametrize(("busy_share", "requests", "round_cost_s", "interval_s"), [
    (1.0, MIN_REQUESTS, 0.001, MOST_COSTS * 0.001), (1.0, 100, 1.0, MAX_INTERVAL_S), (1.0, 1, 0.001, 0),
    (0.5, 100, 0.001, 0)])
def test_only_a_saturated_leader_with_concurrent_requests_paces(
        leader: Bench, busy_share: float, requests: int, round_cost_s: float, interval_s: float) -> None:
    pacer = leader.replica.pacer
    governor = Governor(pacer, lambda: busy_share * leader.now)
    for _ in range(10):
        leader.now += 1.1 * WINDOW_S
        pacer.rounds, pacer.most_requests, governor.overhead_s = 10, requests, 10 * round_cost_s
        governor.tick()
    assert pacer.interval_s == pytest.approx(interval_s)
    leader.now += 1.1 * WINDOW_S
    governor.tick()
    assert not pacer.is_on, "pacing ends with the load"


async def test_drivers_serve_commands_and_reads_in_paced_rounds(
        tmp_path: Path, monkeypatch: pytest.MonkeyPatch, routine_no_ops: None) -> None:
    monkeypatch.setattr(pacing, "SATURATED", 0.0)
    monkeypatch.setattr(pacing, "WINDOW_S", 0.05)
    acknowledged, paces = [0], []

    async def client(driver) -> None:
        while len(paces) < 20:
            before = max(acknowledged)
            assert await driver.barrier(timeout_s=30) >= before
            with suppress(NotApplied, OutcomeUnknown):  # a busy host may cause an election
                acknowledged.append((await driver.propose(ROUTINE, timeout_s=30)).index)

    async with trio.open_nursery() as nursery:
        cluster = LiveCluster(nursery, tmp_path, size=5)
        cluster.drop = lambda _, __, body: isinstance(decode(body), Pace) and paces.append(body)
        await cluster.start()
        async with trio.open_nursery() as clients:
            for host in [*cluster.hosts.values()] * 8:
                host.driver._replica.pacer.may_announce = lambda: True
                clients.start_soon(client, host.driver)
        await cluster.stop()
    assert len(acknowledged) > 20

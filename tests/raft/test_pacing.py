"""A saturated leader appends commands in larger rounds, and nobody else waits."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from raftmft.errors import NotApplied, OutcomeUnknown
from raftmft.raft import pacing
from raftmft.raft.messages import AppendEntries, CommitIndexRequest, ForwardReply, ReadIndexReply, decode
from raftmft.raft.pacing import MAX_HOLD_S, MAX_INTERVAL_S, MIN_ENTRIES, MOST_COSTS, WINDOW_S, Governor
from raftmft.raft.readindex import digest_of
from tests.support.raft.cluster import LiveCluster, quick_disk  # noqa: F401
from tests.support.raft.single_replica import ROUTINE, Bench, Sent, forward, leader, routine_no_ops, step, with_entries

pytestmark = pytest.mark.slow

__all__ = ["leader", "routine_no_ops"]
INTERVAL_S = 0.05


@pytest.fixture
def paced(leader: Bench) -> Bench:
    leader.replica.pacer.set_interval(INTERVAL_S)
    return leader


def hurry(bench: Bench, acknowledging: str = "") -> Sent:
    for member in acknowledging:
        bench.acknowledge(member)
    return [(out.member, decode(out.body)) for out in bench.replica.hurry()]


def kinds(sent: Sent, to: str) -> list[type]:
    return [type(message) for member, message in sent if member == to]


def test_a_follower_gets_its_reply_the_entries_and_their_commit_together(paced: Bench) -> None:
    sent = forward(paced, "c")
    assert with_entries(sent) == "de" and not kinds(sent, "c") and not hurry(paced, "d")
    sent = hurry(paced, "e")
    assert kinds(sent, "c") == [ForwardReply, AppendEntries] and with_entries(sent) == "c"
    assert {m.commit_index for _, m in sent if isinstance(m, AppendEntries)} == {paced.replica.journal.last_index}


def test_a_read_does_not_wait_for_the_round(paced: Bench) -> None:
    step(paced, ROUTINE)
    hurry(paced, "de")
    paced.now += INTERVAL_S
    step(paced, ROUTINE)
    question = CommitIndexRequest(paced.engine.term(), 7, digest_of(paced.engine.configuration.voters))
    assert kinds(paced.tell("c", question), "c") == [AppendEntries, ReadIndexReply]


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


@pytest.mark.parametrize("end", ["no commit", "pacing ends", "new leader"])
def test_nothing_is_held_back_indefinitely(paced: Bench, end: str) -> None:
    sent = forward(paced, "c")
    if end == "no commit":
        paced.now += MAX_HOLD_S
    elif end == "pacing ends":
        paced.replica.pacer.set_interval(0.0)
    else:
        sent = paced.tell("a", AppendEntries(paced.engine.term() + 1, 1, 1, 0, []))
    assert ForwardReply in kinds(sent + hurry(paced), "c")


@pytest.mark.parametrize(
    ("busy_share", "requests", "round_cost_s", "interval_s"),
    [
        (1.0, MIN_ENTRIES, 0.001, MOST_COSTS * 0.001),
        (1.0, 100, 1.0, MAX_INTERVAL_S),
        (1.0, 1, 0.001, 0),
        (0.5, 100, 0.001, 0),
    ],
)
def test_only_a_saturated_leader_with_concurrent_requests_paces(
    leader: Bench, busy_share: float, requests: int, round_cost_s: float, interval_s: float
) -> None:
    pacer = leader.replica.pacer
    governor = Governor(pacer, lambda: busy_share * leader.now)
    for _ in range(10):
        leader.now += 1.1 * WINDOW_S
        pacer.rounds = 10
        pacer.most_entries = requests
        governor.overhead_s = 10 * round_cost_s
        governor.tick()
    assert pacer.interval_s == pytest.approx(interval_s)
    leader.now += 1.1 * WINDOW_S
    governor.tick()
    assert not pacer.interval_s, "pacing ends with the load"


async def test_drivers_serve_commands_and_reads_in_paced_rounds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, routine_no_ops: None
) -> None:
    monkeypatch.setattr(pacing, "SATURATED", 0.0)
    acknowledged = [0]
    while_paced = []

    async def client(driver) -> None:
        while len(while_paced) < 20:
            before = max(acknowledged)
            term = driver.status().term
            assert await driver.barrier(timeout_s=30) >= before
            try:
                acknowledged.append((await driver.propose(ROUTINE, timeout_s=30)).index)
                if driver._replica.pacer.interval_s:
                    while_paced.append(acknowledged[-1])
            except (NotApplied, OutcomeUnknown) as error:  # a busy host may cause an election
                assert driver.status().term > term or "in time" not in str(error), "a command was never answered"

    async with trio.open_nursery() as nursery:
        cluster = LiveCluster(nursery, tmp_path)
        await cluster.start()
        for host in cluster.hosts.values():
            host.driver._governor.window_s = 0.05
        async with trio.open_nursery() as clients:
            for host in [*cluster.hosts.values()] * 8:
                clients.start_soon(client, host.driver)
        await cluster.stop()
    assert len(acknowledged) > 20

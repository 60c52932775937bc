"""What a member pays for the clients of other members, in messages, transactions, statements and calls."""

from __future__ import annotations

import cProfile
from collections.abc import Iterator
from random import Random

import pytest

from raftmft.core import commands as c
from raftmft.raft import patches, stamped
from raftmft.raft.messages import AppendEntries, decode
from raftmft.raft.read_window import MAX_ROUNDS, ReadWindow
from tests.support.core.machine_world import content, path
from tests.support.core.rules_world import Ruled
from tests.support.raft.single_replica import Bench, Sent, step, with_entries

pytestmark = pytest.mark.slow

VISIT = [c.ClientLogin("b", 1, "ann", "192.0.2.1:5000", "password", 1), c.Rename(1, path("a"), path("b")), c.Logout(1)]


@pytest.fixture
def bench() -> Iterator[Bench]:
    bench = Bench(ids=list("abcde"))
    with patches.use_clock(lambda: bench.now):
        yield bench.start()


def lead(bench: Bench, latency_s: float = 0.001) -> None:
    """Makes b the leader, which prefers d and e for its majority."""
    bench.lead()
    for member in "acde":
        bench.acknowledge(member)
        bench.engine.progress[member].latency_s = latency_s * (1 if member in "de" else 2)
    bench.tick(0.2)


def commit(bench: Bench, command: c.Command) -> Sent:
    sent = step(bench, c.Envelope(command))
    for member in "de":
        bench.acknowledge(member)
    return sent + [(out.member, decode(out.body)) for out in bench.replica.hurry()]


def test_twenty_short_sessions_cost_an_uninvolved_follower_one_message(bench: Bench) -> None:
    lead(bench)
    sent = [message for command in 20 * VISIT for message in commit(bench, command)]
    while "a" not in with_entries(sent):
        sent += bench.tick()
    assert [len(message.entries) for member, message in sent if member == "a"] == [20 * len(VISIT)]


def test_a_follower_defers_applying_a_short_session_until_the_next_tick(bench: Bench) -> None:
    for index, command in enumerate(VISIT, 2):
        entry = (stamped.command_of(c.Envelope(command), 5), index, 1)
        bench.tell("a", AppendEntries(1, index, index - 1, int(index > 2), [entry]))
        assert bench.replica.can_apply() and not bench.replica.is_apply_due()
    bench.tick()
    assert bench.replica.is_apply_due()


@pytest.mark.parametrize(("command", "messages"), [(c.EventAttempt(1, 1), 1), (c.SessionKill(1), 2)])
def test_a_rule_command_waits_for_the_paced_round_but_a_session_kill_does_not(
    bench: Bench, command: c.Command, messages: int
) -> None:
    lead(bench)
    bench.replica.pacer.set_interval(0.05)
    received = [message for member, message in commit(bench, command) if member == "a"]
    assert len(received) == messages and received[-1].commit_index == bench.replica.journal.last_index


@pytest.mark.parametrize(("latency_s", "rounds"), [(0.001, 1), (0.02, 16)])
def test_pipelined_commands_wait_for_a_round_only_among_near_voters(
    bench: Bench, latency_s: float, rounds: int
) -> None:
    lead(bench, latency_s)
    assert "".join(with_entries(step(bench, c.Envelope(VISIT[1]))) for _ in range(16)) == "de" * rounds


@pytest.mark.parametrize(("round_trip_s", "queued_s", "rounds"), [(0.01, 0.08, 1), (0.1, 0.001, MAX_ROUNDS)])
def test_reads_overlap_under_network_latency_but_not_under_load(
    round_trip_s: float, queued_s: float, rounds: int
) -> None:
    window = ReadWindow()
    chance = Random(1)
    now = 0.0
    for number in range(200):
        took_s = round_trip_s + chance.uniform(0, queued_s)
        assert number < 20 or (window.rounds == rounds and took_s < window.late_s)
        window.record(now, now + took_s)
        now += took_s


@pytest.mark.parametrize(("files", "most_statements", "most_calls"), [(0, 19, 240), (8, 33, 980)])
def test_applying_a_short_session_takes_a_bounded_number_of_statements_and_calls(
    files: int, most_statements: int, most_calls: int
) -> None:
    world = Ruled(":memory:")
    visits = 20
    if not files:
        world.rule(on=["upload"])  # which must not make a poll more expensive
    world.ok(c.ConfigSet("upload.inline", "on"))
    bystander = world.copied(":memory:").machine
    first = len(world.entries)
    for _ in range(2 * visits):
        session = world.login()
        for _ in range(files):
            prepared = world.machine.inline_uploads.prepare(session, path(str(world.index)), truncate=True, mode=None)
            world.ok(c.PutFile(session, prepared.target, content(300), bytes(300), "digest", c.Attrs()))
        world.ok(c.Logout(session))
    middle = (first + len(world.entries)) // 2
    bystander.apply_batch(world.entries[first:middle])  # fills the caches
    with cProfile.Profile() as profile:
        bystander.apply_batch(world.entries[middle:])
    statements = sum(one.callcount for one in profile.getstats() if "<method 'execute" in str(one.code)) / visits
    calls = sum(one.callcount for one in profile.getstats()) / visits
    assert statements <= most_statements and calls <= most_calls, (statements, calls)

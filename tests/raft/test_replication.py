"""Which follower is sent a routine entry or its commit at once, and when a member applies it."""

from __future__ import annotations

from collections.abc import Iterator

import msgpack
import pytest

from raftmft.core.commands import COMMANDS, FILE_COMMANDS, Command, Envelope, OpenRead, PlanStep, Rmdir
from raftmft.core.identity.commands import SESSION_COMMANDS
from raftmft.raft import patches, proposals, replica, stamped
from raftmft.raft.messages import (
    AppendEntries,
    AppendReply,
    ForwardReply,
    ReadIndexReply,
    ReadIndexRequest,
    decode,
    encode,
)
from raftmft.raft.proposals import ProposalTable
from raftmft.raft.replication import MAX_DEFERRED_ENTRIES
from raftmft.wire.commands import VERSION
from tests.support.raft.single_replica import (
    ROUTINE,
    URGENT,
    Bench,
    Sent,
    forward,
    leader,
    routine_no_ops,
    step,
    with_entries,
)

__all__ = ["routine_no_ops", "leader"]


@pytest.fixture
def follower(routine_no_ops: None) -> Iterator[Bench]:
    """b follows a in term 1."""
    bench = Bench()
    with patches.use_clock(lambda: bench.now):
        bench.start().tell("a", AppendEntries(1, 1, 1, 0, []))
        yield bench


def append(bench: Bench) -> Sent:
    """Appends a routine entry even if the last one is not committed, without the other effects of a tick."""
    engine = bench.engine
    engine.append([(stamped.command_of(ROUTINE, 5), engine.journal.last_index + 1, engine.term())])
    return step(bench)


def notified(bench: Bench, acknowledging: str) -> str:
    """Commits the log with these acknowledgments, and returns who is sent the commit index at once."""
    for member in acknowledging:
        bench.acknowledge(member)
    assert bench.engine.commit_index() == bench.replica.journal.last_index
    return "".join(out.member for out in bench.replica.hurry())


def test_exactly_the_commands_of_files_and_sessions_are_routine() -> None:
    assert stamped.is_routine(stamped.command_of(Envelope(Rmdir(1, (b"d",))), 5))
    assert not stamped.is_routine(stamped.command_of(URGENT, 5)) and not stamped.is_routine(stamped.NO_OP)
    for number, kind in COMMANDS.items():
        command = stamped.head(5) + msgpack.packb([VERSION, number, None, 0, []])
        assert stamped.is_routine(command) == (kind in FILE_COMMANDS | SESSION_COMMANDS)


def test_a_routine_entry_goes_to_the_quickest_majority_and_to_the_others_with_the_heartbeat(leader: Bench) -> None:
    for _ in range(3):
        assert with_entries(step(leader, ROUTINE)) == "de"
        assert notified(leader, "de") == ""
    while not (sent := leader.tick()):
        pass
    last = leader.replica.journal.last_index
    assert [(member, len(m.entries), m.commit_index) for member, m in sent if isinstance(m, AppendEntries)] == [
        ("a", 3, last),
        ("c", 3, last),
        ("d", 0, last),
        ("e", 0, last),
    ]


def test_an_urgent_entry_and_its_commit_are_sent_to_all_followers(leader: Bench) -> None:
    assert with_entries(step(leader, URGENT)) == "acde"
    assert notified(leader, "de") == "acde"


def test_a_follower_that_forwarded_an_entry_is_part_of_the_majority_and_learns_of_the_commit(leader: Bench) -> None:
    sent = forward(leader, "a")
    assert [(member, type(message)) for member, message in sent] == [
        ("a", ForwardReply),
        ("a", AppendEntries),
        ("e", AppendEntries),
    ]
    assert notified(leader, "ae") == "a"


def test_a_commit_does_not_wait_for_a_slow_follower_that_forwarded_the_entry(leader: Bench) -> None:
    assert with_entries(forward(leader, "c")) == "cde"
    assert notified(leader, "de") == "c"


def test_a_reader_is_sent_what_it_lacks_before_the_reply(leader: Bench) -> None:
    step(leader, ROUTINE)
    notified(leader, "de")
    term = leader.engine.term()
    commit = leader.engine.commit_index()
    leader.engine.followers_needed = 1  # so that the request is its own confirmation
    (_, entries), reply = leader.tell("a", ReadIndexRequest(term, 7))
    assert isinstance(entries, AppendEntries) and entries.commit_index == entries.entries[-1][1] == commit
    assert reply == ("a", ReadIndexReply(term, 7, commit))
    assert leader.tell("a", ReadIndexRequest(term, 8)) == [("a", ReadIndexReply(term, 8, commit))]


def test_a_late_follower_is_replaced_in_the_next_round(leader: Bench) -> None:
    step(leader, ROUTINE)
    leader.acknowledge("d")
    leader.now += 0.02
    assert with_entries(append(leader)) == "ad"


def test_an_entry_is_sent_to_all_followers_at_the_next_tick_if_an_acknowledgment_is_late(leader: Bench) -> None:
    step(leader, ROUTINE)
    leader.acknowledge("d")
    assert with_entries(leader.tick()) == "ac"


def test_an_entry_is_sent_to_all_followers_when_the_link_to_a_needed_one_is_lost(leader: Bench) -> None:
    step(leader, ROUTINE)
    leader.replica.disconnected("e")
    assert with_entries([(out.member, decode(out.body)) for out in leader.replica.hurry()]) == "ac"


def test_a_holder_of_a_lease_and_a_successor_get_entries_at_once(leader: Bench) -> None:
    leader.engine.holders["c"] = leader.now + 1
    assert with_entries(step(leader, ROUTINE)) == "cde"
    assert leader.engine.hand_over("a") is None
    assert with_entries(append(leader)) == "acde"


def test_commands_that_arrive_before_the_last_round_is_committed_share_the_next(leader: Bench) -> None:
    step(leader, ROUTINE)
    assert not step(leader, ROUTINE) and not step(leader, ROUTINE)
    notified(leader, "de")
    assert [len(message.entries) for _, message in step(leader) if isinstance(message, AppendEntries)] == [2, 2]
    last = leader.replica.journal.last_index
    step(leader, ROUTINE)
    leader.tick()
    assert leader.replica.journal.last_index == last + 1, "a command waits for at most one tick"


def test_active_followers_beyond_a_majority_get_entries_at_once_only_if_they_are_slow(leader: Bench) -> None:
    for member, progress in leader.engine.progress.items():
        leader.engine.expedite(member, leader.engine.commit_index())
        progress.latency_s, progress.best_latency_s = 0.001, 0.003 if member == "e" else 0.001
    assert with_entries(step(leader, ROUTINE)) == "ace"


def test_a_deferred_batch_is_bounded(leader: Bench) -> None:
    receivers = [with_entries(append(leader)) for _ in range(MAX_DEFERRED_ENTRIES + 1)]
    assert receivers == ["de"] * MAX_DEFERRED_ENTRIES + ["ace"]


def test_a_leader_counts_its_own_copy_only_once_it_is_on_disk(leader: Bench) -> None:
    leader.propose()
    leader.replica.step()
    batch = leader.replica.collect().batch
    last = leader.replica.journal.last_index
    assert batch is not None
    for member in "de":
        leader.replica.receive(member, encode(AppendReply(leader.engine.term(), True, last - 1, last + 1)))
    assert leader.engine.commit_index() == last - 1
    leader.replica.persist(batch)
    leader.replica.persisted(batch)
    assert leader.engine.commit_index() == last


@pytest.mark.parametrize("reason", ["tick", "urgent entry", "own entry", "read"])
def test_routine_entries_are_applied_at_the_next_tick_unless_somebody_waits(follower: Bench, reason: str) -> None:
    follower.tell("a", AppendEntries(1, 2, 1, 0, [(stamped.command_of(ROUTINE, 5), 2, 1)]))
    assert follower.replica.can_apply() and not follower.replica.is_apply_due()
    if reason == "tick":
        follower.tick()
    elif reason == "urgent entry":
        follower.tell("a", AppendEntries(1, 3, 2, 1, [(stamped.command_of(URGENT, 5), 3, 1)]))
    elif reason == "own entry":
        step(follower, ROUTINE)
        follower.tell("a", ForwardReply(1, [(1, 3)]))
        follower.tell("a", AppendEntries(1, 3, 2, 1, [(stamped.command_of(ROUTINE, 5), 3, 1)]))
    else:
        follower.replica.reads.ask(lambda _: None)
        ((_, question),) = step(follower)
        assert isinstance(question, ReadIndexRequest)
        follower.tell("a", ReadIndexReply(1, question.question, 2))
    assert follower.replica.is_apply_due()


def test_an_apply_batch_is_bounded_in_bytes(follower: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    command = stamped.command_of(ROUTINE, 5)
    sizes = list[int]()
    apply_batch = follower.machine.apply_batch
    monkeypatch.setattr(replica, "MAX_APPLY_BYTES", 2 * len(command))
    monkeypatch.setattr(follower.machine, "apply_batch", lambda batch: sizes.append(len(batch)) or apply_batch(batch))
    follower.tell("a", AppendEntries(1, 6, 1, 0, [(command, index, 1) for index in range(2, 7)]))
    follower.replica.apply()
    assert sizes == [2, 2, 1]


def test_an_expensive_command_ends_its_apply_batch(follower: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    short, long = (stamped.command_of(one, 5) for one in (ROUTINE, Envelope(PlanStep("p"))))
    batches = []
    apply_batch = follower.machine.apply_batch
    monkeypatch.setattr(follower.machine, "apply_batch", lambda batch: batches.append(batch) or apply_batch(batch))
    log = [(command, index, 1) for index, command in enumerate([short, long, long, short, short], 2)]
    follower.tell("a", AppendEntries(1, 6, 1, 0, log))
    while follower.replica.apply():
        pass
    assert [[entry.index for entry in batch] for batch in batches] == [[2, 3], [4], [5, 6]]


def test_the_queue_of_forwarded_commands_is_bounded_in_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposals, "MAX_FORWARDED_BYTES", 10)
    table = ProposalTable()
    assert [table.add_remote("a", request, b"four") for request in (1, 2, 3)] == [True, True, False]
    assert len(list(table.drain(1, 100))) == 1 and table.add_remote("a", 4, b"four")


def test_entries_replace_heartbeats(leader: Bench) -> None:
    beaten = set()
    for _ in range(10):
        step(leader, ROUTINE)
        notified(leader, "de")
        beaten |= {member for member, _ in leader.tick()}
    assert beaten == {"a", "c"}


@pytest.mark.parametrize(("command", "size"), [(OpenRead(1, (b"f",)), 40), (Rmdir(1, (b"d",)), replica.MIN_APPLY)])
def test_only_cheap_commands_exceed_the_size_of_a_slow_batch(follower: Bench, command: Command, size: int) -> None:
    entry = stamped.command_of(Envelope(command), 5)
    follower.tell("a", AppendEntries(1, 41, 1, 0, [(entry, index, 1) for index in range(2, 42)]))
    follower.replica._apply_count = replica.MIN_APPLY
    assert len(follower.replica._next_batch(2, 41)) == size

"""ReadIndex, message by message: when a leader may answer, and what becomes of a question that cannot be answered."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftmft.raft import patches
from raftmft.raft.engine import LEADER
from raftmft.raft.messages import (
    AppendEntries,
    AppendReply,
    CommitIndexRequest,
    Confirm,
    Confirmed,
    RaftMessage,
    ReadIndexReply,
    ReadIndexRequest,
    Vote,
)
from raftmft.raft.readindex import digest_of
from tests.support.raft.single_replica import NO_OPS, Bench

FIVE = ["a", "b", "c", "d", "e"]


@pytest.fixture
def leader() -> Iterator[Bench]:
    """b leads five."""
    made = Bench(ids=FIVE)
    with patches.use_clock(lambda: made.now):
        yield made.start().lead()


@pytest.fixture
def follower() -> Iterator[Bench]:
    """b follows a in term 3, and has applied through entry 11."""
    made = Bench()
    with patches.use_clock(lambda: made.now):
        made.start().tell("a", AppendEntries(3, 11, 1, 0, NO_OPS))
        made.replica.apply()
        yield made


def asked(bench: Bench) -> list[int]:
    """Asks a question; what is told will stand in the list."""
    told: list[int] = []
    bench.replica.reads.ask(told.append)
    return told


def of(kind: type, sent: list[tuple[str, RaftMessage]]) -> list[tuple[str, RaftMessage]]:
    return [pair for pair in sent if isinstance(pair[1], kind)]


def confirm(sent: list[tuple[str, RaftMessage]], to: str = "acde") -> Confirm:
    """The one that went to all others, or to those named."""
    confirms = of(Confirm, sent)
    assert [member for member, _ in confirms] == list(to) and len({id(m) for _, m in confirms}) <= 4
    message = confirms[0][1]
    assert isinstance(message, Confirm) and all(other == message for _, other in confirms)
    return message


# --- the leader -------------------------------------------------------------------------------------------------------
def test_a_leader_answers_once_a_majority_has_confirmed_its_term(leader: Bench) -> None:
    term = leader.engine.term()
    commit = leader.engine.commit_index()
    assert not of(ReadIndexReply, leader.tell("c", ReadIndexRequest(term, 7)))
    told = asked(leader)
    question = confirm(leader.tick())
    assert question.term == term
    assert not leader.tell("a", Confirmed(term, question.round)) and not told
    assert not leader.tell("a", Confirmed(term, question.round)), "one voter counts once"
    assert leader.tell("d", Confirmed(term, question.round)) == [("c", ReadIndexReply(term, 7, commit))]
    assert not told, "this member has not applied so far"
    leader.replica.apply()
    assert told == [commit]
    assert not leader.tell("e", Confirmed(term, question.round)) and told == [commit]


def test_a_round_completes_if_a_removal_makes_its_confirmations_a_majority() -> None:
    bench = Bench(ids=FIVE[:4])
    with patches.use_clock(lambda: bench.now):
        bench.start().lead()
        bench.replica.apply()
        told = asked(bench)
        question = confirm(bench.tick(), to="acd")
        bench.tell("a", Confirmed(question.term, question.round))
        bench.replica.want_members(["a", "b", "c"], [])
        assert not told
        bench.tick(0.2)
        assert bench.engine.configuration.voters == ("a", "b", "c") and any(told)


def test_a_request_during_a_round_waits_for_the_next(leader: Bench) -> None:
    term = leader.engine.term()
    leader.tell("c", ReadIndexRequest(term, 7))
    first = confirm(leader.tick())
    leader.tell("d", ReadIndexRequest(term, 70))
    assert not of(Confirm, leader.tick())
    leader.tell("a", Confirmed(term, first.round))
    assert [to for to, _ in leader.tell("e", Confirmed(term, first.round))] == ["c"]
    second = confirm(leader.tick(), to="ae")
    assert second.round != first.round
    for voter in ("a", "c", "d", "e"):
        assert not leader.tell(voter, Confirmed(term, first.round)), "what confirmed the first round comes too late"
    leader.tell("a", Confirmed(term, second.round))
    assert [to for to, _ in leader.tell("c", Confirmed(term, second.round))] == ["d"]


def test_a_read_does_not_wait_for_entries_committed_after_its_request(leader: Bench) -> None:
    term = leader.engine.term()
    commit = leader.engine.commit_index()
    leader.tell("c", ReadIndexRequest(term, 7))
    question = confirm(leader.tick())
    leader.propose()
    leader.tick()
    for voter in ("a", "c"):
        leader.acknowledge(voter)
    leader.tick()
    assert leader.engine.commit_index() == commit + 1
    leader.tell("a", Confirmed(term, question.round))
    assert leader.tell("c", Confirmed(term, question.round)) == [("c", ReadIndexReply(term, 7, commit))]


def test_a_new_leader_answers_nothing_before_an_entry_of_its_term_is_committed() -> None:
    bench = Bench()
    with patches.use_clock(lambda: bench.now):
        bench.start().stand()
        bench.tell("a", Vote(bench.engine.term()))
        assert bench.engine.state() == LEADER
        term = bench.engine.term()
        bench.tell("c", ReadIndexRequest(term, 7))
        assert not of(Confirm, bench.tick()) and not of(Confirm, bench.tick())
        bench.tell("a", AppendReply(term, True, 1, bench.replica.journal.last_index + 1))
        ((_, question), _) = of(Confirm, [*bench.tick(), *bench.tick()])
        assert isinstance(question, Confirm)
        assert bench.tell("a", Confirmed(term, question.round)) == [("c", ReadIndexReply(term, 7, 2))]


def test_the_requester_and_the_leader_are_a_majority_of_three_voters() -> None:
    bench = Bench()
    with patches.use_clock(lambda: bench.now):
        bench.start().lead()
        term = bench.engine.term()
        commit = bench.engine.commit_index()
        assert bench.tell("c", ReadIndexRequest(term, 7)) == [("c", ReadIndexReply(term, 7, commit))]
        assert not of(Confirm, bench.tick())
        assert bench.tell("c", ReadIndexRequest(term - 1, 8)) == [("c", ReadIndexReply(term, 8, 0))]
        assert not bench.tell("learner", ReadIndexRequest(term, 9))


def test_a_leader_that_is_deposed_answers_nobody(leader: Bench) -> None:
    term = leader.engine.term()
    leader.tell("c", ReadIndexRequest(term, 7))
    told = asked(leader)
    question = confirm(leader.tick())
    leader.tell("a", Confirmed(term, question.round))
    leader.tell("d", Confirmed(term + 1, question.round))
    assert leader.engine.state() != LEADER and told == [0]
    assert of(ReadIndexReply, leader.tick()) == [("c", ReadIndexReply(term + 1, 7, 0))]
    assert not leader.tell("e", Confirmed(term, question.round)), "the last word for a term that is over"


def test_only_voters_confirm(leader: Bench) -> None:
    term = leader.engine.term()
    leader.tell("c", ReadIndexRequest(term, 7))
    question = confirm(leader.tick())
    for stranger in ("x", "y", "z"):
        assert not leader.tell(stranger, Confirmed(term, question.round))


def test_a_confirmation_request_is_resent_to_voters_that_did_not_answer(leader: Bench) -> None:
    term = leader.engine.term()
    leader.tell("c", ReadIndexRequest(term, 7))
    question = confirm(leader.tick())
    leader.tell("a", Confirmed(term, question.round))
    ends = leader.now + leader.engine.timing.heartbeat_s + 0.1
    again: list[tuple[str, RaftMessage]] = []
    while leader.now < ends:
        again += of(Confirm, leader.tick())
    # Once when the round is late, and again after a heartbeat.
    assert [member for member, _ in again] == ["c", "d", "e"] * 2 and all(m == question for _, m in again)


def test_a_round_asks_the_fastest_voters_first_and_the_rest_if_one_is_late(leader: Bench) -> None:
    term = leader.engine.term()
    leader.tell("c", ReadIndexRequest(term, 7))
    first = confirm(leader.tick())
    for voter in "eda":
        leader.tell(voter, Confirmed(term, first.round))
    leader.tell("c", ReadIndexRequest(term, 8))
    second = confirm(leader.tick(), to="ed")
    leader.tell("d", Confirmed(term, second.round))
    assert confirm([*leader.tick(), *leader.tick(), *leader.tick()], to="ace") == second


def test_a_leader_relies_on_the_round_of_a_follower_only_if_both_have_the_same_voters(leader: Bench) -> None:
    term = leader.engine.term()
    commit = leader.engine.commit_index()
    same = digest_of(tuple(FIVE))
    other = digest_of(tuple(FIVE[:4]))
    assert leader.tell("c", CommitIndexRequest(term, 7, same)) == [("c", ReadIndexReply(term, 7, commit))]
    assert not leader.tell("c", CommitIndexRequest(term, 8, other))
    confirm(leader.tick())


def test_a_single_member_reads_without_confirmation() -> None:
    bench = Bench("b", ["b"])
    with patches.use_clock(lambda: bench.now):
        bench.start()
        while bench.engine.state() != LEADER or bench.replica.can_apply() or bench.engine.commit_index() < 2:
            bench.tick()
            bench.replica.apply()
        told = asked(bench)
        bench.tick()
        assert told == [bench.engine.commit_index()]


# --- a follower -------------------------------------------------------------------------------------------------------
def test_a_follower_confirms_its_term_and_reports_a_later_one(follower: Bench) -> None:
    assert follower.tell("a", Confirm(3, 9)) == [("a", Confirmed(3, 9))]
    assert follower.tell("c", Confirm(2, 4)) == [("c", Confirmed(3, 4))]
    assert follower.tell("c", Confirm(8, 1)) == [("c", Confirmed(8, 1))] and follower.engine.term() == 8


def test_a_leader_drops_confirmation_requests(leader: Bench) -> None:
    assert not leader.tell("c", Confirm(leader.engine.term(), 1)) and leader.replica.status().dropped_messages == 1


def test_a_follower_refuses_read_index_requests(follower: Bench) -> None:
    assert follower.tell("c", ReadIndexRequest(3, 5)) == [("c", ReadIndexReply(3, 5, 0))]


def test_a_read_completes_once_its_read_index_is_applied(follower: Bench) -> None:
    told = asked(follower)
    ((to, question),) = of(ReadIndexRequest, follower.tick())
    assert to == "a" and isinstance(question, ReadIndexRequest) and question.term == 3
    assert not of(ReadIndexRequest, follower.tick()), "it is asked once"
    follower.tell("a", ReadIndexReply(3, question.question - 1, 11))
    assert not told, "that was another question"
    follower.tell("a", ReadIndexReply(3, question.question, 12))
    follower.tick()
    assert not told
    follower.tell("a", AppendEntries(3, 12, 11, 1, [(b"\x01", 12, 3)]))
    follower.replica.apply()
    assert told == [12]
    follower.tell("a", ReadIndexReply(3, question.question, 12))
    assert told == [12], "an answer that comes twice"


@pytest.mark.parametrize("how", ["refused", "link", "another leader"])
def test_a_read_fails_immediately_on_a_refusal_a_lost_link_or_a_new_term(follower: Bench, how: str) -> None:
    told = asked(follower)
    ((_, question),) = of(ReadIndexRequest, follower.tick())
    assert isinstance(question, ReadIndexRequest)
    if how == "refused":
        follower.tell("a", ReadIndexReply(3, question.question, 0))
    elif how == "link":
        follower.replica.disconnected("a")
    else:
        follower.tell("c", AppendEntries(4, 11, 11, 1, []))
    assert told == [0]
    follower.tell("a", ReadIndexReply(3, question.question, 11))
    assert told == [0]


def test_a_read_waits_for_a_leader(follower: Bench) -> None:
    follower.replica.disconnected("a")
    told = asked(follower)
    assert not of(ReadIndexRequest, follower.tick())
    follower.replica.connected("a")
    assert len(of(ReadIndexRequest, follower.tick())) == 1 and not told


def test_an_expired_read_fails_once(follower: Bench) -> None:
    told = asked(follower)
    ((_, question),) = of(ReadIndexRequest, follower.tick())
    assert isinstance(question, ReadIndexRequest)
    follower.replica.reads.expire(follower.now)
    follower.tell("a", ReadIndexReply(3, question.question, 11))
    follower.replica.disconnected("a")
    assert told == [0]


# --- a follower that has the term confirmed itself --------------------------------------------------------------------
@pytest.fixture
def one_of_five() -> Iterator[Bench]:
    """As `follower`, in a cluster of five."""
    made = Bench(ids=FIVE)
    with patches.use_clock(lambda: made.now):
        made.start().tell("a", AppendEntries(3, 11, 1, 0, NO_OPS))
        made.replica.apply()
        yield made


def own_round(bench: Bench, to: str) -> tuple[ReadIndexReply, Confirmed]:
    """Returns the two replies that the question needs."""
    sent = bench.tick()
    ((leader, question),) = of(CommitIndexRequest, sent)
    assert leader == "a" and isinstance(question, CommitIndexRequest)
    return ReadIndexReply(3, question.question, 11), Confirmed(3, confirm(sent, to).round)


def test_a_follower_needs_the_index_and_a_majority_in_either_order(one_of_five: Bench) -> None:
    told = asked(one_of_five)
    reply, first = own_round(one_of_five, to="cde")
    one_of_five.tell("a", reply)
    one_of_five.tell("learner", first)
    assert not told
    one_of_five.tell("d", first)
    assert told == [11]
    told = asked(one_of_five)
    reply, second = own_round(one_of_five, to="d")
    one_of_five.tell("d", second)
    assert not told
    one_of_five.tell("a", reply)
    assert told == [11]


def test_a_voter_in_a_later_term_fails_a_read_that_the_old_leader_answered(one_of_five: Bench) -> None:
    told = asked(one_of_five)
    reply, confirmed = own_round(one_of_five, to="cde")
    one_of_five.tell("a", reply)
    one_of_five.tell("c", Confirmed(3, confirmed.round - 1))
    one_of_five.tell("d", Confirmed(4, confirmed.round))
    assert told == [0]


def test_a_follower_falls_back_to_the_leader_if_its_own_round_is_late(one_of_five: Bench) -> None:
    told = asked(one_of_five)
    reply, _ = own_round(one_of_five, to="cde")
    one_of_five.tell("a", reply)
    ((_, again),) = of(ReadIndexRequest, [*one_of_five.tick(), *one_of_five.tick(), *one_of_five.tick()])
    assert isinstance(again, ReadIndexRequest)
    one_of_five.tell("a", reply)
    assert not told, "that reply was never confirmed"
    one_of_five.tell("a", ReadIndexReply(3, again.question, 11))
    assert told == [11]


# --- overlapping rounds -----------------------------------------------------------------------------------------------
def measured(bench, round_trip_s):
    bench.replica.reads._window.record(bench.now - round_trip_s, bench.now)


def test_a_follower_overlaps_read_requests_only_while_every_recent_reply_was_slow(follower):
    reads = follower.replica.reads

    def overlaps_after(round_trip_s):
        asked(follower)
        follower.replica.hurry()
        follower.now += round_trip_s
        follower.tell("a", AppendEntries(3, 11, 11, 1, []))
        follower.tell("a", ReadIndexReply(3, reads._last_sent, 11))
        asked(follower)
        overlaps = reads.may_ask
        reads.expire(follower.now)
        return overlaps

    assert [overlaps_after(0.02), overlaps_after(0.001), overlaps_after(0.3)] == [True, False, False]
    assert [overlaps_after(0.1) for _ in range(25)][-1]


def test_a_reply_completes_earlier_reads_but_no_later_one(follower):
    told = []
    numbers = []
    for _ in range(3):
        told.append(asked(follower))
        numbers += [request.question for _, request in of(ReadIndexRequest, follower.tick())]
    follower.tell("a", ReadIndexReply(3, numbers[1], 11))
    assert told == [[11], [11], []]
    follower.replica.disconnected("a")
    assert told == [[11], [11], [0]]


def test_a_distant_leader_begins_a_round_while_earlier_ones_are_in_progress(leader):
    measured(leader, 0.1)
    term = leader.engine.term()
    rounds = []
    for member in "cde":
        leader.tell(member, ReadIndexRequest(term, 7))
        rounds.append(confirm(leader.tick()).round)
    assert not leader.tell("a", Confirmed(term, rounds[2])) and not leader.tell("c", Confirmed(term, rounds[2] + 1))
    assert [to for to, _ in leader.tell("c", Confirmed(term, rounds[1]))] == ["c", "d"]
    assert [to for to, _ in leader.tell("d", Confirmed(term, rounds[2]))] == ["e"]


def test_a_distant_follower_keeps_confirming_its_own_overlapping_rounds(one_of_five):
    measured(one_of_five, 0.1)
    first = asked(one_of_five)
    first_reply, first_confirmed = own_round(one_of_five, to="cde")
    second = asked(one_of_five)
    second_reply, second_confirmed = own_round(one_of_five, to="cde")
    assert not of(ReadIndexRequest, [sent for _ in range(4) for sent in one_of_five.tick()])
    for member, message in (("a", first_reply), ("a", second_reply), ("c", first_confirmed)):
        one_of_five.tell(member, message)
    assert (first, second) == ([11], [])
    one_of_five.tell("d", second_confirmed)
    assert second == [11]

"""Finding the member whose state diverges: the chain of outcomes, comparison points and claims."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.machine import divergence, state_machine
from raftmft.core.machine.database import digest
from raftmft.core.machine.divergence import (
    KEPT_POINTS,
    MAX_MEMBERS,
    POINT_EVERY,
    DigestClaim,
    DigestComparison,
    DigestMismatch,
)
from raftmft.core.machine.state_machine import CommittedEntry, Machine, open_reader
from tests.support.core.machine_world import World, open_machine

A = b"a" * 32
B = b"b" * 32


def comparison(me: str, **claims: bytes) -> DigestComparison:
    made = DigestComparison(me)
    for member, chain in claims.items():
        made.add(member, DigestClaim(POINT_EVERY, chain))
    return made


# --- who is odd ------------------------------------------------------------------------------------------------------
def test_equal_digests_report_no_difference() -> None:
    assert comparison("a", a=A, b=A, c=A).judge("abc") == []


def test_the_member_that_differs_from_two_others_is_divergent_and_both_name_it() -> None:
    claims = {"a": A, "b": A, "c": B}
    assert comparison("c", **claims).judge("abc") == [DigestMismatch(POINT_EVERY, "outcomes", ("a", "b"), ("c",), True)]
    for me in "ab":
        made = comparison(me, **claims)
        assert made.judge("abc") == [DigestMismatch(POINT_EVERY, "outcomes", ("c",), ("a", "b"), False)]
        assert made.judge("abc") == [], "it is told once"


@pytest.mark.parametrize("me", list("abcd"))
def test_a_tie_of_two_against_two_is_reported_without_blaming_a_member(me: str) -> None:
    (difference,) = comparison(me, a=A, b=A, c=B, d=B).judge("abcd")
    assert not difference.is_odd and len(difference.differing) == len(difference.agreeing) == 2


def test_a_third_member_breaks_a_tie_between_two_digests() -> None:
    made = comparison("a", a=A, b=B)
    (difference,) = made.judge("abc")
    assert not difference.is_odd
    made.add("c", DigestClaim(POINT_EVERY, B))
    (difference,) = made.judge("abc")
    assert difference.is_odd


def test_a_majority_is_counted_among_all_voters_including_silent_ones() -> None:
    (difference,) = comparison("a", a=A, b=B, c=B).judge("abcde")
    assert not difference.is_odd
    (difference,) = comparison("a", a=A, b=B, c=B, d=B).judge("abcde")
    assert difference.is_odd


def test_a_non_voter_is_checked_but_does_not_count_toward_the_majority() -> None:
    (difference,) = comparison("a", a=A, b=A, x=B, y=B, z=B).judge("abc") or [None]
    assert difference is None, "the claims of those who do not vote are dropped"
    (difference,) = comparison("x", x=B, a=A, b=A).judge("abc")
    assert difference.is_odd, "a learner that differs from a majority is the odd one"


def test_three_different_values_make_no_member_divergent() -> None:
    (difference,) = comparison("a", a=A, b=B, c=b"c" * 32).judge("abc")
    assert not difference.is_odd


def test_only_digests_at_the_same_index_are_compared() -> None:
    made = comparison("a", a=A)
    for member in "bc":
        made.add(member, DigestClaim(2 * POINT_EVERY, B))
    assert made.judge("abc") == []


def test_row_digests_are_compared_only_between_members_that_report_them() -> None:
    made = DigestComparison("a")
    made.add("a", DigestClaim(POINT_EVERY, A, A))
    made.add("b", DigestClaim(POINT_EVERY, A))
    made.add("c", DigestClaim(POINT_EVERY, A, B))
    (difference,) = made.judge("abc")
    assert difference.what == "rows" and not difference.is_odd
    made.add("b", DigestClaim(POINT_EVERY, A, B))
    (difference,) = made.judge("abc")
    assert difference.is_odd


def test_a_rebuilt_member_withdraws_its_claim() -> None:
    made = comparison("a", a=A, b=A, c=B)
    assert made.judge("abc")
    made.add("c", DigestClaim(POINT_EVERY, A))
    assert made.judge("abc") == []


def test_the_number_of_stored_digests_is_bounded() -> None:
    made = DigestComparison("a")
    for at in range(1, 50):
        made.add("a", DigestClaim(at * POINT_EVERY, A))
        made.add("b", DigestClaim(at * POINT_EVERY, B))
        assert len(made.judge("abc")) == 1
    assert len(made.own()) == KEPT_POINTS and len(made._reported) <= KEPT_POINTS
    for number in range(2 * MAX_MEMBERS):
        made.add(f"m{number}", DigestClaim(1, A))
    assert len(made._claims) == MAX_MEMBERS


# --- when rows are compared ------------------------------------------------------------------------------------------
def test_a_member_that_catches_up_makes_no_claim_before_the_last_committed_point() -> None:
    committed = 5 * POINT_EVERY + 7
    assert [at for at in range(1, 7) if not divergence.is_catching_up(at * POINT_EVERY, committed)] == [5, 6]


# --- the chain -------------------------------------------------------------------------------------------------------
@pytest.fixture
def points(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_machine, "POINT_EVERY", 10)


def entries(count: int) -> list[CommittedEntry]:
    return [
        CommittedEntry(index, index * 7, c.Envelope(c.UserAdd(f"user{index % 17}"))) for index in range(2, count, 3)
    ]


def seen_by(made: Machine, batches: list[list[CommittedEntry]]) -> list[tuple[int, bytes, int, str]]:
    """(point, chain, applied, digest) at each point, as a reader finds them."""
    seen: list[tuple[int, bytes, int, str]] = []

    def at(point: int, chain: bytes) -> None:
        reader = open_reader(made.path)
        (applied,) = reader.execute("SELECT applied FROM clock").fetchone()
        seen.append((point, chain, applied, digest(reader)))
        reader.close()

    made.on_point = at
    for batch in batches:
        assert [outcome.index for outcome in made.apply_batch(batch)] == [entry.index for entry in batch]
    return seen


@pytest.mark.usefixtures("points")
def test_digests_do_not_depend_on_how_entries_are_batched(tmp_path: Path) -> None:
    log = entries(100)
    one = seen_by(open_machine(tmp_path / "one"), [log])
    each = seen_by(open_machine(tmp_path / "each"), [[entry] for entry in log])
    some = seen_by(open_machine(tmp_path / "some"), [log[:5], log[5:6], [], log[6:30], log[30:]])
    assert one == each == some
    assert [point for point, *_ in one] == list(range(10, 100, 10))
    assert all(applied < point for point, _, applied, _ in one), "what a reader sees is the state before the point"
    assert len({chain for _, chain, *_ in one}) == len(one)


@pytest.mark.usefixtures("points")
def test_the_hash_chain_continues_across_a_restart(tmp_path: Path) -> None:
    log = entries(100)
    whole = seen_by(open_machine(tmp_path / "whole"), [log])
    first = open_machine(tmp_path / "cut")
    seen = seen_by(first, [log[:15]])
    first.close()
    assert seen + seen_by(open_machine(tmp_path / "cut"), [log[15:]]) == whole


def test_the_hash_chain_depends_on_the_outcome_and_the_time() -> None:
    def chain_after_rejection(user: str, time_ms: int) -> bytes:
        """A rejection has no audit record, which would change the chain by itself."""
        machine = open_machine(":memory:")
        (outcome,) = machine.apply_batch([CommittedEntry(2, time_ms, c.Envelope(c.UserRemove(user)))])
        assert outcome.rejection is not None
        return machine.chain

    chain = chain_after_rejection("ann", 1000)
    assert chain_after_rejection("ann", 1000) == chain
    assert chain_after_rejection("bob", 1000) != chain
    assert chain_after_rejection("ann", 2000) != chain


def test_the_hash_chain_advances_for_accepted_and_rejected_commands(world: World) -> None:
    def chain_after(world: World, command: c.Command) -> bytes:
        world.apply(command)
        return world.machine._state.chain

    before = world.machine._state.chain
    after = chain_after(world, c.UserAdd("ann"))
    assert after != before
    assert chain_after(world, c.UserAdd("ann")) != after, "a rejection counts, too"

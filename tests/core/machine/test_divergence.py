"""Finding the member whose state diverges: the chain of outcomes, comparison points and claims."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import RELEASE_0_6, RELEASE_0_7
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
from raftmft.core.machine.row_slices import digest_slices
from raftmft.core.machine.state_machine import CommittedEntry, Machine, open_reader
from raftmft.core.outcome import Code, Outcome
from raftmft.core.state import Refuse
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
    world = World(":memory:")
    world.rise()
    users = [
        CommittedEntry(index, index * 7, c.Envelope(c.UserAdd(f"user{index % 17}"))) for index in range(8, count, 3)
    ]
    return [*world.entries, *users]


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


def reject(world: World, code: Code, text: str) -> Outcome:
    """Applies a rejected command whose outcome is stored. It has no audit record, which would change the chain."""

    def handler(_: c.Command) -> dict:
        raise Refuse(code, text)

    world.machine._handlers[c.BanRemove] = handler
    return world.apply(
        c.BanRemove("10.0.0.0/8"), identity=c.CommandId("id-n1", world.machine.members.epoch("id-n1"), 1)
    )


def digests(world: World) -> tuple[bytes, str, bytes]:
    machine = world.machine
    return machine.chain, machine.digest(), digest_slices(machine._db, machine.tables)


def test_the_digests_depend_on_the_code_and_the_time_of_a_rejection_but_not_on_its_text() -> None:
    def after_rejection(code: Code, text: str, delay_ms: int = 0) -> tuple[bytes, str, bytes]:
        world = World(":memory:")
        world.rise()
        world.now_ms += delay_ms
        assert reject(world, code, text).rejection.text == text
        assert reject(world, code, "a retry").rejection.text == text
        return digests(world)

    first = after_rejection(Code.NOT_FOUND, "one wording")
    assert after_rejection(Code.NOT_FOUND, "another wording") == first
    assert set(after_rejection(Code.CONFLICT, "one wording")).isdisjoint(first)
    assert set(after_rejection(Code.NOT_FOUND, "one wording", delay_ms=1)).isdisjoint(first)


@pytest.mark.usefixtures("points")
def test_members_that_worded_a_rejection_differently_at_level_15_are_compared_only_at_16_and_agree() -> None:
    def after_upgrade(text: str) -> tuple[bytes, str, bytes]:
        world = World(":memory:")
        compared: list[int] = []
        world.machine.on_point = lambda point, _: compared.append(point)
        world.rise(RELEASE_0_6)
        for _ in range(6):
            reject(world, Code.NOT_FOUND, text)
        world.rise(RELEASE_0_7)
        for _ in range(6):
            world.apply(c.NoOp())
        assert compared == [20]
        return digests(world)

    assert after_upgrade("one wording") == after_upgrade("another wording")


def test_the_hash_chain_advances_for_accepted_and_rejected_commands(world: World) -> None:
    def chain_after(world: World, command: c.Command) -> bytes:
        world.apply(command)
        return world.machine._state.chain

    before = world.machine._state.chain
    after = chain_after(world, c.UserAdd("ann"))
    assert after != before
    assert chain_after(world, c.UserAdd("ann")) != after, "a rejection counts, too"

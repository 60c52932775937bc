"""The member with the greater id dials, and so does any member that has lacked a majority for a while."""

from __future__ import annotations

import pytest

from raftmft.cluster.dialling import ALONE_S, MAX_ALONE_BACKOFF_S, MAX_BACKOFF_S, DialSchedule

ALL = "abcde"


def wanted(turns: DialSchedule, now: float, linked: str = "", known: str = ALL, is_moved: bool = False) -> str:
    return "".join(sorted(turns.wanted(now, known, linked, is_moved=is_moved)))


def test_the_member_with_the_greater_id_dials() -> None:
    assert [wanted(DialSchedule(me), 0) for me in "ace"] == ["", "ab", "abcd"]
    assert wanted(DialSchedule("c"), 0, known="abde") == "ab", "whether it is among the known or not"


def test_a_member_that_lacks_a_majority_for_a_while_dials_all_others() -> None:
    turns = DialSchedule("a")
    assert wanted(turns, 10.0) == "" and wanted(turns, 9.9 + ALONE_S) == ""
    assert wanted(turns, 10.0 + ALONE_S) == "bcde"
    assert wanted(turns, 11.0 + ALONE_S, linked="b") == "cde", "two that were shut out are no majority of five"
    assert wanted(turns, 12.0 + ALONE_S, linked="bc") == ""
    assert wanted(turns, 13.0 + ALONE_S) == "", "the time is counted anew"
    assert wanted(turns, 13.0 + 2 * ALONE_S) == "bcde"


@pytest.mark.parametrize(
    ("known", "linked", "is_alone"),
    [
        ("a", "", False),
        ("ab", "", True),
        ("ab", "b", False),
        ("abc", "b", False),
        ("abcd", "b", True),
        ("abcd", "bc", False),
        ("abc", "xyz", True),
    ],
)
def test_isolation_is_judged_by_a_majority_of_the_known_members(known: str, linked: str, is_alone: bool) -> None:
    turns = DialSchedule("a")
    wanted(turns, 0, linked, known)
    assert bool(wanted(turns, ALONE_S, linked, known)) == is_alone


def test_a_member_that_moved_dials_all_unlinked_members_at_once() -> None:
    assert wanted(DialSchedule("c"), 0, linked="e", is_moved=True) == "abd"


def test_dialling_out_of_turn_uses_a_longer_backoff() -> None:
    turns = DialSchedule("c")
    assert turns.backoff_max_s("b", is_moved=False) == turns.backoff_max_s("d", is_moved=True) == MAX_BACKOFF_S
    assert turns.backoff_max_s("d", is_moved=False) == MAX_ALONE_BACKOFF_S


def test_a_missing_majority_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    turns = DialSchedule("a")
    for now in range(20):
        wanted(turns, float(now))
    assert len(caplog.records) == 1 and "no links to a majority" in caplog.text


def test_non_voters_that_are_linked_only_to_each_other_dial_all() -> None:
    turns = DialSchedule("a", lambda: "efg")
    assert [wanted(turns, now, "bcd", "abcdefg") for now in (0, ALONE_S)] == ["", "efg"]

"""`member remove` reports what it is waiting for, and fails when waiting cannot help."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import click
import pytest

from raftmft.cli.cluster import member_waits
from raftmft.errors import RaftmftError

MIB = 1 << 20


def one(name: str, state: str = "copying", chunks: int | None = None) -> dict[str, Any]:
    return {"name": name, "state": state, "chunks": chunks, "bytes": None if chunks is None else chunks * MIB}


def answer(*lacking: dict[str, Any], sessions: int = 0, state: str = "alive") -> dict[str, Any]:
    return {
        "mode": "leaving",
        "state": state,
        "sessions": sessions,
        "waiting_for": [o["name"] for o in lacking],
        "lacking": list(lacking),
    }


class Node:
    """Returns these responses, and then repeats the last one."""

    def __init__(self, *answers: Any) -> None:
        self.answers = iter(answers)
        self.last = answers[-1]

    def get(self, path: str) -> Any:
        assert path == "/n4/leaving"
        found = next(self.answers, self.last)
        if isinstance(found, BaseException):
            raise found
        return found


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """A clock that advances only during sleeps."""
    time = SimpleNamespace(now=1000.0)
    time.monotonic = lambda: time.now
    time.sleep = lambda seconds: setattr(time, "now", time.now + seconds)
    monkeypatch.setattr(member_waits, "time", time)
    return time


def wait(*answers: Any, timeout_s: float = 3600) -> None:
    member_waits.wait_until_copied(Node(*answers), "n4", "/n4", timeout_s, 20)  # type: ignore[arg-type]


def test_the_missing_chunks_of_each_member_are_reported_periodically(
    clock: SimpleNamespace, capsys: pytest.CaptureFixture[str]
) -> None:
    wait(*[answer(one("n1", chunks=300 - n), one("n2", chunks=12)) for n in range(60)], answer())
    told = capsys.readouterr().err.splitlines()
    assert told[0] == "removing n4: 312 chunks (312.0 MiB) to copy: n1 lacks 300, n2 lacks 12"
    assert len(told) == 2, "every 10 s"


def test_the_removal_waits_a_limited_time_for_open_sessions(clock: SimpleNamespace) -> None:
    wait(answer(sessions=3))
    assert clock.now == pytest.approx(1020, abs=1)


def test_a_dead_member_is_waited_for_only_while_it_may_be_starting(clock: SimpleNamespace) -> None:
    dead = one("n3", "dead")
    wait(*[answer(dead)] * 50, answer())
    clock.now = 1000.0
    with pytest.raises(RaftmftError) as error:
        wait(answer(one("n1", chunks=5), dead))
    assert clock.now < 1020
    for told in ("n3 is dead", "start n3 again", "raftmft member remove n3 --force", "raftmft member undrain n4"):
        assert told in str(error.value)


def test_the_wait_fails_if_no_reachable_member_has_the_chunks(clock: SimpleNamespace) -> None:
    stuck = one("n1", "stuck", 2)
    with pytest.raises(RaftmftError, match="2 chunks are on no reachable member .*use --force, which may lose"):
        wait(answer(stuck))
    with pytest.raises(RaftmftError, match="and n4 is dead: start it again, or use --force, which loses content"):
        wait(answer(stuck, state="dead"))
    with pytest.raises(RaftmftError, match="at least 3 chunks are on no reachable member"):
        wait(answer(stuck, one("n2", "stuck", 3), state="dead"))
    with pytest.raises(RaftmftError, match="after 60 s still waiting for n1, n2"):
        wait(answer(stuck, one("n2", chunks=7)), timeout_s=60)


def test_a_full_disk_is_named_and_never_answered_with_force(clock: SimpleNamespace) -> None:
    with pytest.raises(RaftmftError, match="no space on n1 for the content of n4") as error:
        wait(answer(one("n1", "full", 2), one("n2", "stuck", 1)))
    assert "--force" not in str(error.value)


def test_ctrl_c_says_whether_the_removal_goes_on(clock: SimpleNamespace, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(click.Abort):
        wait(answer(one("n1", chunks=5)), KeyboardInterrupt())
    assert "n4 is still a member, and its content is still being copied" in capsys.readouterr().err


def test_a_long_list_of_members_is_shortened_in_the_summary() -> None:
    assert member_waits.summary([one(f"n{n}", "silent") for n in range(9)]).endswith("n3 does not answer, and 5 more")


def test_the_summary_shows_no_count_until_members_have_determined_what_to_copy() -> None:
    assert member_waits.summary([one("n1"), one("n2", chunks=0)]) == "determining what to copy"

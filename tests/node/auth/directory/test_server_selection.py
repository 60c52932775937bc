"""Which server is asked when, and what is cached for how long. The clock moves only when a test moves it."""

from __future__ import annotations

import math
import threading

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftmft.errors import NotApplied
from raftmft.node.auth.directory.entries import LdapEntry
from raftmft.node.auth.directory.model import Directory
from raftmft.node.auth.directory.servers import (
    FAILED_SERVER_PENALTY_S,
    MIN_WRONG_PAUSE_S,
    PROBE_WAIT_S,
    WRONG_KEPT_S,
    Servers,
)

pytestmark = pytest.mark.slow


class Pair:
    """The servers a and b."""

    def __init__(self, cache_seconds: int = 60) -> None:
        self.asked = self.down = ""
        self.expires_s = math.inf
        self.answers = threading.Event()
        self.answers.set()
        self.servers = Servers("corp", Directory(servers=["a", "b"], cache_seconds=cache_seconds), b"", self._ask)

    def _ask(self, _: Directory, url: str, secret: bytes, name: str, password: bytes | None) -> LdapEntry:
        self.answers.wait(60)
        self.asked += url
        if url in self.down:
            raise NotApplied("gone")
        return LdapEntry("uid=anna", is_proven=password == b"right", expires_s=self.expires_s)

    async def proves(self, password: bytes | None) -> bool | None:
        """None: nobody can tell."""
        try:
            return (await self.servers.entry("anna", password, lambda _: True)).is_proven
        except NotApplied:
            return None


async def test_a_cached_answer_expires_after_the_configured_time(mock_clock: MockClock) -> None:
    pair = Pair()
    assert await pair.proves(b"right")
    pair.down = "ab"
    mock_clock.jump(59)
    assert await pair.proves(b"right") and await pair.proves(None) is False and pair.asked == "a"
    mock_clock.jump(1)
    assert await pair.proves(b"right") is None and await pair.proves(None) is None


async def test_a_cached_answer_is_not_used_after_the_account_has_expired(mock_clock: MockClock) -> None:
    pair = Pair()
    pair.expires_s = 1
    assert await pair.proves(b"right")
    pair.down = "ab"
    assert await pair.proves(b"right") is None and await pair.proves(None) is None


@pytest.mark.parametrize("guess", [b"wrong", b""])
async def test_a_wrong_guess_during_an_outage_invalidates_the_cached_password(
    mock_clock: MockClock, guess: bytes
) -> None:
    pair = Pair()
    assert await pair.proves(b"right")
    pair.down = "ab"
    assert await pair.proves(guess) is None and await pair.proves(b"right") is None


async def test_a_failed_server_is_temporarily_tried_last_and_a_refusal_is_final(mock_clock: MockClock) -> None:
    pair = Pair(0)
    pair.down = "a"
    assert await pair.proves(b"right") and await pair.proves(b"wrong") is False and pair.asked == "abb"
    pair.down = ""
    mock_clock.jump(FAILED_SERVER_PENALTY_S)
    assert await pair.proves(b"right") and pair.asked == "abba"


async def test_while_all_servers_fail_only_one_login_waits_for_them(mock_clock: MockClock) -> None:
    pair = Pair(0)
    answers = []
    pair.down = "ab"
    await pair.proves(None)
    pair.answers.clear()

    async def log_in() -> None:
        answers.append(await pair.proves(None))

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(log_in)
        await wait_all_tasks_blocked()
        mock_clock.jump(PROBE_WAIT_S)
        await wait_all_tasks_blocked()
        pair.down = ""
        pair.answers.set()
    assert answers == [None, None, False]


async def test_a_repeated_wrong_password_reaches_the_directory_ever_more_rarely(mock_clock: MockClock) -> None:
    pair = Pair(0)
    asked_at_s = []
    pair.servers._digest = lambda name, password: password
    for at_s in range(0, 12_000, 30):
        pair.asked = ""
        assert await pair.proves(b"old") is False
        asked_at_s += [at_s] * len(pair.asked)
        assert await pair.proves(b"right")
        mock_clock.jump(30)
    assert asked_at_s == [0, 30, 60, 120, 240, 480, 960, 1920, 3840, 7440, 11_040]
    pair.asked = ""
    mock_clock.jump(WRONG_KEPT_S)
    for _ in range(5):
        await pair.proves(b"old")
    assert pair.asked == "aa"


@pytest.mark.parametrize("problem, wait_s", [("account locked", 0), ("", MIN_WRONG_PAUSE_S)])
async def test_a_refused_password_can_become_valid(mock_clock: MockClock, problem: str, wait_s: float) -> None:
    pair = Pair(0)
    answer = LdapEntry("uid=anna", problem)
    pair.servers._ask = lambda *_: answer
    assert not await pair.proves(b"new") and not await pair.proves(b"new")
    answer = LdapEntry("uid=anna", is_proven=True)
    mock_clock.jump(wait_s)
    assert await pair.proves(b"new") and await pair.proves(b"new")

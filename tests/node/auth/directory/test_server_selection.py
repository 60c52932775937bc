"""Which server is asked when, and what is cached for how long. The clock moves only when a test moves it."""

from __future__ import annotations

import math
import threading

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftmft.errors import NotApplied
from raftmft.node.auth.directory.entries import Entry
from raftmft.node.auth.directory.model import Directory
from raftmft.node.auth.directory.servers import FAILED_SERVER_PENALTY_S, PROBE_WAIT_S, Servers


class Pair:
    """The servers a and b."""

    def __init__(self, cache_seconds: int = 60) -> None:
        self.asked = self.down = ""
        self.expires_s = math.inf
        self.answers = threading.Event()
        self.answers.set()
        self.servers = Servers("corp", Directory(servers=["a", "b"], cache_seconds=cache_seconds), b"", self._ask)

    def _ask(self, _: Directory, url: str, secret: bytes, name: str, password: bytes | None) -> Entry:
        self.answers.wait(60)
        self.asked += url
        if url in self.down:
            raise NotApplied("gone")
        return Entry("uid=anna", is_proven=password == b"right", expires_s=self.expires_s)

    async def proves(self, password: bytes | None) -> bool | None:
        """None: nobody can tell."""
        try:
            return (await self.servers.entry("anna", password, lambda _: True)).is_proven
        except NotApplied:
            return None


async def test_an_answer_counts_for_the_stated_time_and_no_longer(mock_clock: MockClock) -> None:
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
async def test_a_cached_password_cannot_be_guessed_while_nobody_counts(mock_clock: MockClock, guess: bytes) -> None:
    pair = Pair()
    assert await pair.proves(b"right")
    pair.down = "ab"
    assert await pair.proves(guess) is None and await pair.proves(b"right") is None


async def test_a_server_that_failed_is_asked_last_for_a_while_and_a_no_is_final(mock_clock: MockClock) -> None:
    pair = Pair(0)
    pair.down = "a"
    assert await pair.proves(b"right") and await pair.proves(b"wrong") is False and pair.asked == "abb"
    pair.down = ""
    mock_clock.jump(FAILED_SERVER_PENALTY_S)
    assert await pair.proves(b"right") and pair.asked == "abba"


async def test_while_all_servers_fail_only_one_login_waits_for_them(mock_clock: MockClock) -> None:
    pair, answers = Pair(0), []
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

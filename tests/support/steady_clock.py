"""A clock for tests that run all members in one process, in real time and with short limits.

When that process stands still, so does everybody who could have answered: such a pause is nobody's silence, and this
clock leaves it out. A file that imports `steady_clock` has it in all its tests but those that ask for another clock.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import trio

from raftmft.raft import patches
from tests.support import tiers

GUARD_S = 20.0
"""The guard against a hang, on this clock. It is shorter than the product's periodic fallbacks (30 s), so that they
cannot make a test pass.
"""
NEVER_S = 120.0
"""For a timeout that must play no part in a test: the guard fails first."""
STEP_S = 0.01
"""As much as counts between two readings, beside what the loop meant to sleep."""
LONGEST_SLEEP_S = 0.06
"""Longer than any cushion of `wait_all_tasks_blocked`, which would else never return."""


class SteadyClock(trio.abc.Clock):
    """Real time without the pauses of this process. For the loop's thread only."""

    def __init__(self) -> None:
        self._now = self._read_at = time.monotonic()
        self._sleep_s = 0.0

    def start_clock(self) -> None:
        """It runs already."""

    def current_time(self) -> float:
        real = time.monotonic()
        self._now += min(real - self._read_at, self._sleep_s + STEP_S)
        self._read_at = real
        self._sleep_s = 0.0
        return self._now

    def deadline_to_sleep_time(self, deadline: float) -> float:
        self._sleep_s = max(0.0, min(deadline - self.current_time(), LONGEST_SLEEP_S))
        return self._sleep_s


@pytest.fixture(autouse=True)
def steady_clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Trio and Raft go by one SteadyClock. pytest-trio itself takes a clock only from a test's own arguments."""
    clock = SteadyClock()
    monkeypatch.setattr("trio._core._run.SystemClock", lambda: clock)
    with patches.use_clock(clock.current_time):
        yield


@contextmanager
def within(limit_s: float, what: str) -> Iterator[None]:
    """A block with a time limit that the timing soak enforces. Elsewhere it only must not hang."""
    began = trio.current_time()
    with trio.fail_after(GUARD_S):
        yield
    tiers.assert_within(trio.current_time() - began, limit_s, what)

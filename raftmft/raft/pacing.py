"""Makes rounds larger and less frequent while the leader is short of CPU time.

A round costs every member a few messages, a sync and a transaction, however many entries it has. Normally, commands are
appended at once, which gives the lowest latency. Once the leader is saturated, they only queue behind that overhead, so
it *paces* the rounds:

1. At most once per interval, it appends the waiting commands, and sends them only to a majority and to lease holders.
2. When they are committed, each other follower that needs them gets one write with the log positions of its commands,
   the entries and the commit index.

Reads are never delayed. Sessions therefore gather at their next command, which makes the rounds large, and the members
have work between two rounds. Only the timing of the leader's messages changes, so pacing does not affect safety.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from raftmft.raft import patches
from raftmft.raft.base import LEADER
from raftmft.raft.engine import Engine

MAX_INTERVAL_S = 0.2
MAX_HOLD_S = 0.4
"""A round that is not committed after this time no longer holds anything back."""
WINDOW_S = 0.5
"""How often the interval is adjusted."""
MIN_ENTRIES = 6
"""Rounds are paced only if this many entries were uncommitted at once during the last window."""
IDLE = 0.5
"""The busy share of the leader's event loop at which pacing ends."""
RELIEVED = 0.8
"""The busy share at which the interval shrinks."""
SATURATED = 0.92
"""The busy share at which the interval grows."""
STEP = 1.25
"""The factor by which the interval grows or shrinks in one window."""

# The range of the interval, and its first value, as multiples of the leader's overhead for one round.
LEAST_COSTS = 1.5
FIRST_COSTS = 4
MOST_COSTS = 10


class AppendPacer:
    """Decides when a leader appends new commands."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.interval_s = 0.0
        """The least time between two rounds, or 0 if they are not paced."""
        self.opens_at = -math.inf
        """New commands wait until this time."""
        self._began_at: float | None = None  # set until the paced round is committed
        self.rounds = self.most_entries = 0
        """The number of rounds, and the most uncommitted entries, in the Governor's current window."""

    def is_open(self) -> bool:
        """Whether new commands may be appended now."""
        return not self.interval_s or patches.monotonic() >= self.opens_at

    def appended(self) -> None:
        """Records that the leader has begun a round."""
        engine = self._engine
        if engine.progress:  # a single node has no messages to save
            self.rounds += 1
            self.most_entries = max(self.most_entries, engine.journal.last_index - engine.commit_index())
        if self.interval_s:
            self._began_at = patches.monotonic()
            self.opens_at = self._began_at + MAX_HOLD_S

    def advance(self) -> None:
        """Sends what was held back, once the round is committed or has taken MAX_HOLD_S."""
        engine = self._engine
        if engine.state() != LEADER:
            self.set_interval(0.0)
        elif self._began_at is not None and (engine.commit_index() == engine.journal.last_index or self.is_open()):
            self.opens_at = self._began_at + self.interval_s
            self._began_at = None
            engine.release()

    def set_interval(self, interval_s: float) -> None:
        """Begins or adjusts pacing on a leader, or ends it with 0."""
        engine = self._engine
        if interval_s and engine.state() == LEADER:
            self.interval_s = interval_s
            engine.is_paced = True
        elif self.interval_s:
            self.interval_s = 0.0
            engine.is_paced = False
            self.opens_at = -math.inf
            self._began_at = None
            engine.release()


def thread_busy_s() -> float:
    """Returns how long this thread has run or has waited for a CPU, which includes throttling by a cgroup's quota."""
    try:
        with open("/proc/thread-self/schedstat", "rb", buffering=0) as file:
            fields = file.read(128).split()  # nanoseconds on a CPU, nanoseconds waiting for one, time slices
        waited_s = int(fields[1]) / 1e9
    except OSError, ValueError, IndexError:
        waited_s = 0.0
    return time.thread_time() + waited_s


class Governor:
    """Chooses the shortest interval at which the leader is not saturated.

    The interval is limited by the measured overhead of a round, because waiting gains nothing if the time goes
    elsewhere. The driver adds the time that it spends on sending entries and commits to `overhead_s`.
    """

    def __init__(
        self, pacer: AppendPacer, busy_s: Callable[[], float] = thread_busy_s, *, window_s: float = WINDOW_S
    ) -> None:
        self._pacer = pacer
        self._busy_s = busy_s
        self.window_s = window_s
        self.overhead_s = self._round_cost_s = 0.0
        self._window_began_at = -math.inf
        self._busy_before_s: float | None = None

    def tick(self) -> None:
        """Adjusts the interval once per window. Call it about every tick_s, also during a sync."""
        pacer = self._pacer
        now = patches.monotonic()
        if now - self._window_began_at < self.window_s:
            return
        busy_s = self._busy_s() if pacer.rounds else None
        if busy_s is None or self._busy_before_s is None or pacer.most_entries < MIN_ENTRIES:
            pacer.set_interval(0.0)
        else:
            busy_share = (busy_s - self._busy_before_s) / (now - self._window_began_at)
            weight = 0.5 if pacer.interval_s else 1.0  # the average starts again unless rounds are paced
            self._round_cost_s += weight * (self.overhead_s / pacer.rounds - self._round_cost_s)
            pacer.set_interval(next_interval_s(pacer.interval_s, busy_share, self._round_cost_s))
        self._window_began_at = now
        self._busy_before_s = busy_s
        self.overhead_s = 0.0
        pacer.rounds = pacer.most_entries = 0


def next_interval_s(interval_s: float, busy_share: float, round_cost_s: float) -> float:
    """Returns the interval for the next window, or 0 for no pacing."""
    if busy_share >= SATURATED:
        interval_s = max(interval_s * STEP, FIRST_COSTS * round_cost_s)
    elif busy_share < RELIEVED:
        interval_s /= STEP
        if busy_share < IDLE or interval_s < LEAST_COSTS * round_cost_s:
            return 0.0
    return min(interval_s, MOST_COSTS * round_cost_s, MAX_INTERVAL_S)

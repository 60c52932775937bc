"""Makes rounds larger and less frequent while the leader is short of CPU time.

A round costs every member a few messages, a sync and a transaction, however many requests it serves. Normally, each
request is passed on at once, which gives the lowest latency. Once the leader is saturated, requests only queue behind
that overhead, so it *paces* the rounds:

1. At most once per interval, it appends all waiting commands and begins one confirmation for all waiting reads. It
   sends both only to a majority and to the holders of leases.
2. When they have answered, every follower that waits gets one write with its replies, the entries, the commit index and
   a Pace message.
3. After a Pace message, a follower sends its commands and its read request together, once, and waits for the next one.

Pacing only delays messages, so it does not affect safety. Every wait ends after MAX_HOLD_S.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from raftmft.raft import patches
from raftmft.raft.base import LEADER
from raftmft.raft.engine import Engine
from raftmft.raft.messages import Pace

MAX_INTERVAL_S = 0.2
MAX_HOLD_S = 0.4
GATHER_SHARE = 0.6
"""The part of the time until the next round for which followers gather requests. The rest is for their delivery."""
WINDOW_S = 0.5
"""How often the interval is adjusted."""
MIN_FOLLOWERS = 4
"""With fewer followers, a round has so few messages that waiting loses more than it saves."""
MIN_REQUESTS = 6
"""Rounds are paced only if this many requests were in progress at once during the last window."""
IDLE, RELIEVED, SATURATED = 0.5, 0.8, 0.92
"""The busy shares of the leader's event loop at which pacing ends, the interval shrinks, and it grows."""
STEP = 1.25
LEAST_COSTS, FIRST_COSTS, MOST_COSTS = 1.5, 4, 10
"""The range of the interval, and its first value, as multiples of the leader's overhead for one round."""


class Pacer:
    """Decides when this member passes on new requests, as the leader or as a follower."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.may_announce: Callable[[], bool] = lambda: False
        """Whether every member understands a Pace message."""
        self.is_on = False
        self.interval_s = 0.0
        """On a leader that paces its rounds, the least time between two of them. Otherwise 0."""
        self.opens_at = -math.inf
        """New requests wait until this time."""
        self.is_in_round = False
        self._began_at = self._expires_at = -math.inf
        self.rounds = self.most_requests = 0
        """The leader's rounds, and the most requests in progress at once, since the Governor has last looked."""

    def is_open(self) -> bool:
        """Whether new requests may be passed on now."""
        return not self.is_on or patches.monotonic() >= self.opens_at

    def reset(self) -> None:
        """Ends pacing, and sends everything that was held back."""
        self.is_on = self.is_in_round = self._engine.is_paced = False
        self.interval_s, self.opens_at = 0.0, -math.inf
        self._engine.release()

    def passed_on(self) -> None:
        """Records that the waiting requests were passed on while pacing is on. The next ones wait for their replies."""
        if self.interval_s:
            self.is_in_round, self._began_at = True, patches.monotonic()
            self._expires_at = self._began_at + MAX_HOLD_S
            self.rounds += 1
        self.opens_at = self._expires_at

    def advance(self, is_confirming: bool) -> None:
        """Ends the leader's round if it is complete, and any wait that has reached MAX_HOLD_S."""
        engine, now = self._engine, patches.monotonic()
        has_ended = engine.state() != LEADER if self.interval_s else now >= self._expires_at
        if has_ended:
            self.reset()
        elif self.is_in_round and (now >= self._expires_at or (
                not is_confirming and engine.commit_index() == engine.journal.last_index)):
            self.is_in_round, self.opens_at = False, self._began_at + self.interval_s
            wait_ms = int(1000 * GATHER_SHARE * max(0.0, self.opens_at - now))
            self._announce(engine.release(), Pace(engine.term(), wait_ms, int(1000 * MAX_HOLD_S)))

    # --- the leader --------------------------------------------------------------------------------------------------
    def count(self, requests: int) -> None:
        """Records that the leader has begun to commit or confirm, and has this many requests in progress."""
        if len(self._engine.progress) >= MIN_FOLLOWERS:
            self.rounds += not self.is_on
            self.most_requests = max(self.most_requests, requests)

    def set_interval(self, interval_s: float) -> None:
        """Begins or adjusts pacing, or ends it with 0. Does nothing unless this member is the leader."""
        engine = self._engine
        if engine.state() != LEADER:
            return
        if interval_s:
            self.interval_s = interval_s
            self.is_on = engine.is_paced = True
        elif self.is_on:
            self.reset()
            self._announce(list(engine.progress), Pace(engine.term(), 0, 0))

    def _announce(self, members: list[str], message: Pace) -> None:
        if self.may_announce():
            for member in members:
                self._engine.outbox.early(member, message)

    # --- a follower --------------------------------------------------------------------------------------------------
    def receive(self, member: str, message: Pace) -> None:
        """Follows the leader's request, within this member's own limits."""
        if message.term == self._engine.term() and member == self._engine.leader():
            now = patches.monotonic()
            self.is_on = message.limit_ms > 0
            self._expires_at = now + min(message.limit_ms / 1000, MAX_HOLD_S)
            self.opens_at = min(now + message.wait_ms / 1000, self._expires_at)


def thread_busy_s() -> float:
    """Returns how long this thread has run or has waited for a CPU, which includes throttling by a cgroup's quota."""
    try:
        with open("/proc/thread-self/schedstat", "rb", buffering=0) as file:
            waited_s = int(file.read(128).split()[1]) / 1e9
    except (OSError, ValueError, IndexError):
        waited_s = 0.0
    return time.thread_time() + waited_s


class Governor:
    """Chooses the shortest interval at which the leader is not saturated.

    The interval is limited by the measured overhead of a round, because waiting gains nothing if the time goes
    elsewhere. The driver adds the time that it spends on messages and rounds to `overhead_s`.
    """

    def __init__(self, pacer: Pacer, busy_s: Callable[[], float] = thread_busy_s) -> None:
        self._pacer, self._busy_s = pacer, busy_s
        self.overhead_s = self._round_cost_s = 0.0
        self._looked_at = -math.inf
        self._was_busy_s: float | None = None

    def tick(self) -> None:
        """Adjusts the interval once per window. Call it about every tick_s, also during a sync."""
        pacer, now = self._pacer, patches.monotonic()
        if now - self._looked_at < WINDOW_S:
            return
        busy_s = self._busy_s() if pacer.rounds else None
        if busy_s is None or self._was_busy_s is None or pacer.most_requests < MIN_REQUESTS:
            pacer.set_interval(0.0)
        else:
            busy_share = (busy_s - self._was_busy_s) / (now - self._looked_at)
            self._round_cost_s += (self.overhead_s / pacer.rounds - self._round_cost_s) / (2 if pacer.is_on else 1)
            pacer.set_interval(next_interval_s(pacer.interval_s, busy_share, self._round_cost_s))
        self._looked_at, self._was_busy_s, self.overhead_s = now, busy_s, 0.0
        pacer.rounds = pacer.most_requests = 0


def next_interval_s(interval_s: float, busy_share: float, round_cost_s: float) -> float:
    """Returns the interval for the next window, or 0 for no pacing."""
    if busy_share >= SATURATED:
        interval_s = max(interval_s * STEP, FIRST_COSTS * round_cost_s)
    elif busy_share < RELIEVED:
        interval_s /= STEP
        if busy_share < IDLE or interval_s < LEAST_COSTS * round_cost_s:
            return 0.0
    return min(interval_s, MOST_COSTS * round_cost_s, MAX_INTERVAL_S)

"""Tracks what a leader knows about one follower's log and what it may send next (modeled on etcd's
tracker/progress.go).

The leader *streams* entries, sending them within a window before earlier ones are acknowledged. After a loss or a
rejection, it *probes* with one message at a time until the follower acknowledges one.
"""

from __future__ import annotations

import math
from collections import deque

WINDOW_BYTES = 2 << 20
WINDOW_MESSAGES = 256
LATE_S = 0.01
"""An acknowledgment is late after this time plus twice the follower's usual latency."""
MAX_LATENCY_S = 0.25
"""A longer wait counts as this much in the average, so that a follower's rank recovers soon after a stall."""
LATENCY_SMOOTHING = 0.25
"""The weight of the latest acknowledgment in the average latency."""
BEST_LATENCY_DRIFT_S = 0.00002
"""Each acknowledgment may raise the best latency by this much, so that an old record is forgotten."""


class FollowerProgress:
    """One follower's progress. `match` is the last index known to be on its disk, and `next` is the next to send."""

    __slots__ = (
        "match",
        "next",
        "probing",
        "paused",
        "announced_commit",
        "due",
        "awaits_from",
        "active_until",
        "latency_s",
        "best_latency_s",
        "late_at",
        "is_held",
        "updated_at",
        "_awaits_to",
        "_in_flight",
        "_in_flight_bytes",
        "regressions",
    )

    def __init__(self, next_index: int) -> None:
        self.match = 0
        self.next = next_index
        self.probing = False
        self.paused = False
        """Whether the next probe waits for a reply or a heartbeat."""
        self.announced_commit = 0
        """The follower has been sent everything that it needs to apply the entries up to this index."""
        self.due = next_index - 1
        """The entries up to this index are sent as soon as the window allows. Later ones are deferred."""
        self.awaits_from = math.inf
        """The first index whose commit the follower waits for and has not been sent."""
        self.active_until = -math.inf
        """Until this time, the follower is expected to wait for the log again."""
        self.latency_s = 0.0
        """The moving average of the time between sending entries and their acknowledgment."""
        self.best_latency_s = MAX_LATENCY_S
        """The lowest recent latency. It reflects the follower's disk and network, rather than how busy it is."""
        self.late_at = math.inf
        """The time from which the follower is not relied on, unless it acknowledges its oldest message."""
        self.is_held = False
        """Whether the entries that are due wait for the end of a paced round."""
        self.updated_at = -math.inf
        """When the follower was last sent a heartbeat, or a message that reached the end of the log."""
        self.regressions = 0
        """How many replies in a row have refused an acknowledged entry. A few can be late replies."""
        self._awaits_to = 0
        self._in_flight: deque[tuple[int, int, float]] = deque()
        """(last index, size in bytes, time sent) of each unacknowledged message."""
        self._in_flight_bytes = 0

    def may_send(self) -> bool:
        """Whether more entries may be sent now."""
        if self.probing:
            return not self.paused
        return self._in_flight_bytes < WINDOW_BYTES and len(self._in_flight) < WINDOW_MESSAGES

    def sent(self, last_index: int, size_bytes: int, now_s: float = 0.0) -> None:
        """Records that the entries up to `last_index` were sent."""
        if self.probing:
            self.paused = True
            return
        self.next = last_index + 1
        if not self._in_flight:
            self.late_at = now_s + LATE_S + 2 * self.latency_s
        self._in_flight.append((last_index, size_bytes, now_s))
        self._in_flight_bytes += size_bytes

    def awaits(self, first: int, last: int) -> None:
        """Records that the follower waits for the commit of entries from `first` to `last`, and makes them due."""
        if last <= self.announced_commit:
            return
        if first < self.awaits_from:
            self.awaits_from = first
        if last > self._awaits_to:
            self._awaits_to = last
        if last > self.due:
            self.due = last

    def announced(self, commit_index: int) -> None:
        """Records that a message was sent which lets the follower apply the entries up to `commit_index`."""
        self.announced_commit = commit_index
        if commit_index >= self.awaits_from:
            self.awaits_from = commit_index + 1 if commit_index < self._awaits_to else math.inf

    def acknowledged(self, index: int, now_s: float = 0.0) -> None:
        """Records that the follower has the entries up to `index` on disk. Late and repeated replies are harmless."""
        self.regressions = 0
        if index > self.match:
            self.match = index
        elif self.probing and index < self.next - 1:
            return  # an old reply, which does not answer the probe
        if self.next <= self.match:
            self.next = self.match + 1
        flight = self._in_flight
        while flight and flight[0][0] <= self.match:
            _, size_bytes, sent_at = flight.popleft()
            self._in_flight_bytes -= size_bytes
            took_s = min(now_s - sent_at, MAX_LATENCY_S)
            self.latency_s += LATENCY_SMOOTHING * (took_s - self.latency_s)
            self.best_latency_s = min(took_s, self.best_latency_s + BEST_LATENCY_DRIFT_S)
        if flight:
            _, _, sent_at = flight[0]
            self.late_at = sent_at + LATE_S + 2 * self.latency_s
        else:
            self.late_at = math.inf
        self.probing = self.paused = False

    def refused(self, prev_index: int, hint: int) -> bool:
        """Records that the follower lacks `prev_index`, and probes from `hint`. Returns False for a stale reply."""
        if prev_index <= self.match:
            self.regressions += 1
            return False
        if self.probing and prev_index != self.next - 1:
            return False
        self._probe_from(min(hint, prev_index))
        return True

    def lost(self) -> None:
        """Probes from the last acknowledged entry, because the peer link was lost or its queue was full."""
        self._probe_from(self.match + 1 if self.match else self.next)
        self.paused = True

    def heartbeat(self) -> None:
        """Allows an unanswered probe to be sent again, because a heartbeat is due."""
        self.paused = False

    def _probe_from(self, index: int) -> None:
        self.next = max(index, self.match + 1)
        self.probing = True
        self.paused = False
        self.announced_commit = 0
        self.late_at = -math.inf
        self._in_flight.clear()
        self._in_flight_bytes = 0

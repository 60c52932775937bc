"""Tracks what a leader knows about one follower's log and what it may send next (modeled on etcd's
tracker/progress.go).

The leader *streams* entries, sending them within a window before earlier ones are acknowledged. After a loss or a
rejection, it *probes* with one message at a time until the follower acknowledges one.
"""

from __future__ import annotations

from collections import deque

WINDOW_BYTES = 2 << 20
WINDOW_MESSAGES = 256


class Progress:
    """One follower's progress. `match` is the last index known to be on its disk, and `next` is the next to send."""

    __slots__ = ("match", "next", "probing", "paused", "commit_told", "_flight", "_flight_bytes")

    def __init__(self, next_index: int) -> None:
        self.match = 0
        self.next = next_index
        self.probing = False
        self.paused = False
        self.commit_told = 0
        self._flight: deque[tuple[int, int]] = deque()
        self._flight_bytes = 0

    def may_send(self) -> bool:
        """Whether more entries may be sent now."""
        if self.probing:
            return not self.paused
        return self._flight_bytes < WINDOW_BYTES and len(self._flight) < WINDOW_MESSAGES

    def sent(self, last_index: int, size_bytes: int) -> None:
        """Records that the entries up to `last_index` were sent."""
        if self.probing:
            self.paused = True
            return
        self.next = last_index + 1
        self._flight.append((last_index, size_bytes))
        self._flight_bytes += size_bytes

    def acknowledged(self, index: int) -> None:
        """Records that the follower has the entries up to `index` on disk. Late and repeated replies are harmless."""
        if index > self.match:
            self.match = index
        elif self.probing and index < self.next - 1:
            return
        self.next = max(self.next, self.match + 1)
        while self._flight and self._flight[0][0] <= self.match:
            self._flight_bytes -= self._flight.popleft()[1]
        self.probing = self.paused = False

    def refused(self, prev_index: int, hint: int) -> bool:
        """Records that the follower lacks `prev_index`, and probes from `hint`. Returns False for a stale reply."""
        if prev_index <= self.match or (self.probing and prev_index != self.next - 1):
            return False
        self._probe_from(min(hint, prev_index))
        return True

    def lost(self) -> None:
        """Probes from the last acknowledged entry, because the link was lost or its queue was full."""
        self._probe_from(self.match + 1 if self.match else self.next)
        self.paused = True

    def heartbeat(self) -> None:
        """Allows an unanswered probe to be sent again, because a heartbeat is due."""
        self.paused = False

    def _probe_from(self, index: int) -> None:
        self.next = max(index, self.match + 1)
        self.probing, self.paused = True, False
        self._flight.clear()
        self._flight_bytes = 0

"""Read barriers: a read waits until the local state includes everything that was acknowledged anywhere before it
arrived.

A read may proceed once a round that began *after it arrived* has completed. A round is either a ReadIndex request to
the leader (readindex.py), or a no-op entry that has been applied locally and therefore follows all earlier acknowledged
entries. One round serves all reads that arrived before it began. Later reads wait for the next round. This module is
synchronous: the driver or the simulation runs the rounds and reports their results.
"""

from __future__ import annotations

from collections.abc import Callable

from raftmft.errors import NotApplied

ROUND_S = 1.0
"""A round that has not completed within this time is started again."""
PAUSE_S = 0.02
"""The pause between a failed round and the next one."""
MAX_WAITERS = 16384


class ReadWaiter:
    """One waiting read. `index` is set when it may proceed. A caller that stops waiting sets `gone`."""

    __slots__ = ("index", "gone", "_notify")

    def __init__(self, notify: Callable[[], None]) -> None:
        self.index = 0
        self.gone = False
        self._notify = notify


class Barriers:
    """The waiting reads of this member."""

    def __init__(self) -> None:
        self.waiting: list[ReadWaiter] = []
        """The reads whose round has not started yet."""

    def __len__(self) -> int:
        """Returns the number of reads whose round has not started yet."""
        return len(self.waiting)

    def add(self, notify: Callable[[], None]) -> ReadWaiter:
        """Adds a read to the next round.

        `notify` is called when it may proceed. Raises NotApplied above MAX_WAITERS.
        """
        if len(self.waiting) >= MAX_WAITERS:
            raise NotApplied(f"{MAX_WAITERS} reads are already waiting: try again later")
        waiter = ReadWaiter(notify)
        self.waiting.append(waiter)
        return waiter

    def begin(self) -> list[ReadWaiter]:
        """Starts a round and returns the reads that it serves, if any."""
        round_ = [waiter for waiter in self.waiting if not waiter.gone]
        self.waiting = []
        return round_

    def passed(self, round_: list[ReadWaiter], index: int) -> None:
        """Releases these reads. `index` is applied locally and covers all that was acknowledged before the round."""
        for waiter in round_:
            waiter.index = index
            waiter._notify()

    def failed(self, round_: list[ReadWaiter]) -> None:
        """Moves the reads of a failed round to the next round."""
        self.waiting += round_

"""Keeps a member responsive while it applies a long backlog of entries.

A slice of entries is short, but the driver applies one whenever it is woken: by the poller, by its timer and by itself,
all in one iteration of the event loop. Answering a peer takes several iterations, and a handshake takes dozens, so each
would wait for many slices. A member that is far behind therefore *rests* after each slice while the loop iterates.
Iterations without work are nearly free, and the rest ends early on a busy loop, so that applying is never starved.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from raftmft.raft import patches
from raftmft.raft.replica import APPLY_SLICE_S, Replica

BACKLOG_ENTRIES = 512
"""A member with fewer committed entries to apply does not rest, so that its clients are not delayed."""
REST_ITERATIONS = 16


class CatchUp:
    """Calls `wake` when the next slice of entries is due. `run` must be running."""

    def __init__(self, replica: Replica, wake: Callable[[], None]) -> None:
        self._replica = replica
        self._wake = wake
        self._rest_due = trio.Event()
        self._slice_s = 0.0
        self.is_resting = False

    def more_waiting(self, slice_s: float) -> None:
        """Schedules the next slice, after one that took `slice_s` has left entries to apply."""
        engine = self._replica.engine
        if engine.commit_index() - engine.applied() < BACKLOG_ENTRIES:
            self._wake()
        else:
            self.is_resting = True
            self._slice_s = slice_s
            self._rest_due.set()

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            await self._rest_due.wait()
            self._rest_due = trio.Event()
            ends_at = patches.monotonic() + max(self._slice_s, APPLY_SLICE_S)
            for _ in range(REST_ITERATIONS):
                await trio.lowlevel.checkpoint()
                if patches.monotonic() >= ends_at:
                    break
            self.is_resting = False
            self._wake()

"""Ends this node's sessions when it has had no quorum for 5 s, or when the leader has declared it dead.

A node that was declared dead also starts a new boot epoch (node/runtime/epoch.py). See docs/contract.md, promise 7.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import trio

from raftmft.node.runtime.epoch import Epoch
from raftmft.wakeups import beat, repeat

log = logging.getLogger(__name__)

WITHOUT_QUORUM_S = 5.0
LOOK_EVERY_S = 0.25


class QuorumWatch:
    """Watches the quorum and the boot epoch.

    `has_quorum` returns whether a majority was heard from recently and this member's disk accepts writes.
    `end_sessions` ends all sessions on this node.
    """

    def __init__(
        self, epoch: Epoch, has_quorum: Callable[[], bool], end_sessions: Callable[[str], Awaitable[None]]
    ) -> None:
        self._epoch = epoch
        self._has_quorum = has_quorum
        self._end_sessions = end_sessions
        self.has_given_up = False

    async def run(self) -> None:
        """Watches until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_quorum)
            nursery.start_soon(self._watch_epoch)

    async def _watch_quorum(self) -> None:
        lost_at: float | None = None
        while True:
            if self._has_quorum():
                lost_at = None
                self.has_given_up = False
            elif lost_at is None:
                lost_at = trio.current_time()
            elif not self.has_given_up and trio.current_time() - lost_at >= WITHOUT_QUORUM_S:
                log.error(
                    "no quorum, or the disk accepts no writes, for %.0f s: ending all sessions on this node",
                    WITHOUT_QUORUM_S,
                )
                self.has_given_up = True
                await self._end_sessions("no quorum")
            if lost_at is None:
                await repeat(LOOK_EVERY_S, lambda: not self._has_quorum())
            else:
                await beat(LOOK_EVERY_S)

    async def _watch_epoch(self) -> None:
        await self._epoch.begun.wait()
        while True:
            await self._epoch.over.wait()
            log.error("the cluster declared this member dead: ending its sessions and starting a new boot epoch")
            await self._end_sessions("the cluster took this member for dead")
            await self._epoch.begin()

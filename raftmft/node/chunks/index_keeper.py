"""Writes the chunk index in a thread, so that the event loop never does (store/checkpoints.py)."""

from __future__ import annotations

import logging

import trio

from raftmft.node.chunks.reclaimer import ReclaimThrottle
from raftmft.store.checkpoints import StoredTable
from raftmft.store.errors import StoreFull

log = logging.getLogger(__name__)

RETRY_S = 2.0


async def keep_index(index: StoredTable) -> None:
    """Runs until cancelled. Raises StoreBroken if the index is damaged or its disk fails, and the node must stop."""
    token = trio.lowlevel.current_trio_token()
    due = trio.Event()
    is_full = False
    limiter = trio.CapacityLimiter(1)  # other work that occupies all threads must not delay a checkpoint

    def work() -> None:
        pace = ReclaimThrottle(is_busy=lambda: False)
        while index.maintain():
            pace(size=0)

    # The inner lambda looks `due` up on the event loop, where it is replaced in each round.
    index.on_due = lambda: token.run_sync_soon(lambda: due.set())
    try:
        while True:
            due = trio.Event()
            try:
                await trio.to_thread.run_sync(work, limiter=limiter)
            except StoreFull as error:
                if not is_full:
                    log.warning("%s", error)
                is_full = True
                await trio.sleep(RETRY_S)
            else:
                is_full = False
                await due.wait()
    finally:
        index.on_due = None

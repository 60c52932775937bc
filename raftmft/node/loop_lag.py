"""Measures how late the node's event loop runs a timer. Raft's heartbeats and all requests are delayed as much."""

from __future__ import annotations

import trio

from raftmft.node.meters import LOOP_LAG
from raftmft.wakeups import next_beat

SAMPLE_EVERY_S = 0.25
"""Half of the shortest election timeout, so that a stall that can cause an election is never missed."""


async def measure_loop_lag() -> None:
    """Records samples until it is cancelled."""
    while True:
        due = next_beat(SAMPLE_EVERY_S)
        await trio.sleep_until(due)
        LOOP_LAG.observe(max(0.0, trio.current_time() - due))

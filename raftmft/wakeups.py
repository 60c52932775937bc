"""Aligns the wake-ups of a node's periodic tasks.

Waking an idle process costs more than the work of most of these tasks. Tasks whose periods are multiples of each other
therefore wake up together.
"""

from __future__ import annotations

import trio


def next_beat(period_s: float) -> float:
    """Returns the multiple of the period, on trio's clock, that is nearest to one period from now."""
    return round(trio.current_time() / period_s + 1) * period_s


async def beat(period_s: float) -> None:
    """Sleeps for about one period, until `next_beat`."""
    await trio.sleep_until(next_beat(period_s))

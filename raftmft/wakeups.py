"""One beat for the parts of a node that look at something again and again.

Waking an idle process costs more than most of them do. Periods that are multiples of each other share their wake-ups.
"""

from __future__ import annotations

import trio


def next_beat(period_s: float) -> float:
    """The multiple of the period, on trio's clock, that is nearest to one period from now."""
    return round(trio.current_time() / period_s + 1) * period_s


async def beat(period_s: float) -> None:
    """Sleeps until then."""
    await trio.sleep_until(next_beat(period_s))

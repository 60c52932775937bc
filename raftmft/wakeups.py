"""Aligns the wake-ups of a node's periodic tasks.

Waking an idle process costs more than the work of most of these tasks. Tasks whose periods are multiples of each other
therefore wake up together. A timer of trio is expensive too, because it raises an exception. Only the first task that
waits for a moment sets one, and it wakes the others.
"""

from __future__ import annotations

import trio

_MOMENTS = trio.lowlevel.RunVar[dict[float, trio.Event] | None]("moments")
"""The moments for which a task has set a timer. The event is set when that task wakes up or is cancelled."""


def next_beat(period_s: float) -> float:
    """Returns the multiple of the period, on trio's clock, that is nearest to one period from now."""
    # The second rounding makes the multiples of different periods equal as floats.
    return round(round(trio.current_time() / period_s + 1) * period_s, 6)


async def beat(period_s: float) -> None:
    """Sleeps for about one period, until `next_beat`."""
    due = next_beat(period_s)
    moments = _MOMENTS.get(None)
    if moments is None:
        _MOMENTS.set(moments := {})
    while due in moments:
        await moments[due].wait()
        if trio.current_time() >= due:
            return
    moments[due] = trio.Event()
    try:
        await trio.sleep_until(due)
    finally:
        moments.pop(due).set()

"""Aligns the wake-ups of a node's periodic tasks.

Waking an idle process costs more than the work of most of these tasks. Tasks whose periods are multiples of each other
therefore wake up together. A timer of trio is expensive too, and so is a switch to a task. One timer serves all tasks,
and it calls their synchronous steps itself while they sleep (`repeat`).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

import trio
from trio.lowlevel import Abort, Task


@dataclass(slots=True)
class _Sleeper:
    task: Task
    period_s: float
    step: Callable[[], bool | None] | None
    due: float
    error: BaseException | None = None


class _Timer:
    """The timer of one run of trio. It scans all sleepers at each moment, so it is not meant for one per session."""

    def __init__(self) -> None:
        self._sleepers: dict[Task, _Sleeper] = {}
        self._alarm = trio.CancelScope()

    def add(self, sleeper: _Sleeper) -> None:
        self._sleepers[sleeper.task] = sleeper
        if sleeper.due < self._alarm.deadline:
            self._alarm.deadline = sleeper.due

    def remove(self, task: Task) -> Abort:
        del self._sleepers[task]
        return Abort.SUCCEEDED

    async def run(self) -> None:
        task = trio.lowlevel.current_task()

        def wake(_: object) -> Abort:
            if not self._alarm.cancel_called:
                return Abort.SUCCEEDED  # the run of trio is ending
            trio.lowlevel.reschedule(task)  # without Cancelled, which is slow to raise and to catch
            return Abort.FAILED

        while True:
            with self._alarm:
                await trio.lowlevel.wait_task_rescheduled(wake)
            self._alarm = trio.CancelScope()
            self._serve()

    def serve_if_next(self, deadline: float) -> bool:
        if deadline != self._alarm.deadline:
            return False
        self._serve()
        return True

    def _serve(self) -> None:
        sleepers = self._sleepers
        now = trio.current_time()
        arrived = [sleeper for sleeper in sleepers.values() if sleeper.due <= now]
        for sleeper in arrived:
            # Any step may cancel any task, which removes its sleeper.
            if sleeper.task in sleepers and _is_done(sleeper) and sleeper.task in sleepers:
                del sleepers[sleeper.task]
                trio.lowlevel.reschedule(sleeper.task)
        now = trio.current_time()  # so that slow steps are followed by a pause
        repeating = [sleeper for sleeper in arrived if sleeper.task in sleepers]
        due_by_period = {period_s: _beat_after(now, period_s) for period_s in {each.period_s for each in repeating}}
        for sleeper in repeating:
            sleeper.due = due_by_period[sleeper.period_s]
        self._alarm.deadline = min([each.due for each in sleepers.values()], default=math.inf)


_TIMER = trio.lowlevel.RunVar[_Timer | None]("timer", default=None)


def serve_beat(deadline: float) -> bool:
    """If `deadline`, which has passed, is that of the timer, does its work without an iteration of trio's loop.

    Returns whether it was. It is for the task that sleeps in the loop's place (polling.py).
    """
    timer = _TIMER.get()
    return timer is not None and timer.serve_if_next(deadline)


def _is_done(sleeper: _Sleeper) -> bool | None:
    if sleeper.step is None:
        return True
    try:
        return sleeper.task.context.run(sleeper.step)
    except BaseException as error:
        sleeper.error = error
        return True


def _beat_after(now: float, period_s: float) -> float:
    # The second rounding makes the multiples of different periods equal as floats.
    return round(round(now / period_s + 1) * period_s, 6)


def next_beat(period_s: float) -> float:
    """Returns the multiple of the period, on trio's clock, that is nearest to one period from now."""
    return _beat_after(trio.current_time(), period_s)


async def repeat(period_s: float, step: Callable[[], bool | None] | None) -> float:
    """Calls `step` at each `next_beat` until it returns True, and raises what it raises. Returns the last beat's time.

    The step sees the caller's context variables, but runs in another task. It is not called after cancellation.
    """
    if (timer := _TIMER.get()) is None:
        _TIMER.set(timer := _Timer())
        trio.lowlevel.spawn_system_task(timer.run, name="wakeups")
    sleeper = _Sleeper(trio.lowlevel.current_task(), period_s, step, next_beat(period_s))
    timer.add(sleeper)
    await trio.lowlevel.wait_task_rescheduled(lambda _: timer.remove(sleeper.task))
    if sleeper.error is not None:
        raise sleeper.error
    return sleeper.due


async def beat(period_s: float) -> float:
    """Sleeps for about one period, until `next_beat`, and returns that time."""
    return await repeat(period_s, None)

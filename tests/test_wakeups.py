"""Periodic tasks keep their periods, and wake together whenever they began."""

from contextvars import ContextVar

import pytest
import trio

from raftmft.wakeups import beat, repeat


async def test_periodic_tasks_started_at_different_times_wake_together(autojump_clock):
    woken = {}

    async def task(begin_s, period_s):
        await trio.sleep(begin_s)
        for _ in range(3):
            await beat(period_s)
            woken.setdefault(period_s, []).append(trio.current_time())
            await trio.sleep(0.01)  # its work

    async with trio.open_nursery() as nursery:
        nursery.start_soon(task, 0.07, 0.25)
        nursery.start_soon(task, 0.49, 0.5)
    assert woken == {0.25: [0.25, 0.5, 0.75], 0.5: [1.0, 1.5, 2.0]}


async def test_cancelling_one_task_does_not_change_when_the_others_wake(autojump_clock):
    woken = []

    async def task():
        await beat(1.0)
        woken.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(task)
        nursery.start_soon(task)
        with trio.move_on_after(0.3):
            await beat(1.0)
    assert woken == [1.0, 1.0]


class StepCounter(trio.abc.Instrument):
    def __init__(self):
        self.steps = 0

    def before_task_step(self, task):
        self.steps += 1


async def test_repeated_steps_share_one_task_switch(autojump_clock, nursery):
    times = []
    for _ in range(20):
        nursery.start_soon(repeat, 0.25, lambda: times.append(trio.current_time()))
    await trio.sleep(0.1)
    trio.lowlevel.add_instrument(counter := StepCounter())
    await trio.sleep(1.0)
    assert times == [time for time in (0.25, 0.5, 0.75, 1.0) for _ in range(20)]
    assert counter.steps == 4 + 1  # the last one is this task's


async def test_a_step_sees_the_context_of_its_task_and_ends_the_wait_by_returning_true(autojump_clock):
    end_s = ContextVar("end")
    await beat(1.0)  # the timer exists before the variable is set
    end_s.set(3.0)
    await repeat(0.5, lambda: trio.current_time() >= end_s.get())
    assert trio.current_time() == 3.0


async def test_an_error_in_a_step_is_raised_only_in_its_own_task(autojump_clock, nursery):
    times = []
    nursery.start_soon(repeat, 1.0, lambda: times.append(trio.current_time()))
    with pytest.raises(ZeroDivisionError):
        await repeat(1.0, lambda: 1 / 0)
    await trio.sleep(1.5)
    assert times == [1.0, 2.0]


@pytest.mark.parametrize("is_done", [False, True])
async def test_no_step_runs_after_a_step_has_cancelled_its_task(autojump_clock, is_done):
    calls = []
    async with trio.open_nursery() as nursery:

        def step():
            calls.append(trio.current_time())
            nursery.cancel_scope.cancel()
            return is_done

        for _ in range(3):
            nursery.start_soon(repeat, 1.0, step)
    await beat(1.0)
    assert calls == [1.0]


async def test_the_beats_that_a_slow_step_has_missed_are_omitted(autojump_clock):
    times = []

    def step():
        times.append(trio.current_time())
        autojump_clock.jump(3.2)
        return len(times) == 2

    await repeat(1.0, step)
    assert times == [1.0, 5.0]

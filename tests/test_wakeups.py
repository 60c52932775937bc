"""Periodic tasks keep their periods, and wake together whenever they began."""

import trio

from raftmft.wakeups import beat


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


async def test_cancelling_the_task_with_the_timer_does_not_change_when_the_others_wake(autojump_clock):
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

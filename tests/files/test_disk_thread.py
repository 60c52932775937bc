"""The thread in which a worker writes its chunks."""

from __future__ import annotations

import asyncio
import sys
import threading
import weakref

import pytest

from raftmft.files.write.disk_thread import DiskThread
from tests.support.steady_clock import GUARD_S


def test_calls_run_in_order_and_a_cancelled_one_is_dropped_unless_it_has_begun():
    async def scenario():
        errors = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        thread = DiskThread("test")
        has_begun = threading.Event()
        may_end = threading.Event()
        seen = []

        def blocked():
            has_begun.set()
            may_end.wait(GUARD_S)
            seen.append("begun")

        cancelled = [thread.run(blocked), thread.run(seen.append, "dropped")]
        failing = thread.run(int, "text")
        last = thread.run(seen.append, "last")
        has_begun.wait(GUARD_S)
        for call in cancelled:
            call.cancel()
        may_end.set()
        with pytest.raises(ValueError, match="text"):
            await failing
        await last
        assert (seen, errors) == (["begun", "last"], [])

    asyncio.run(scenario())


def test_an_idle_thread_keeps_no_argument_and_ends_with_its_owner():
    async def scenario():
        thread = DiskThread("test")
        running = await thread.run(threading.current_thread)
        is_freed = threading.Event()
        chunk = memoryview(b"chunk")
        weakref.finalize(chunk, is_freed.set)
        assert await thread.run(len, chunk) == 5
        del chunk
        assert is_freed.wait(GUARD_S)
        return running

    running = asyncio.run(scenario())
    running.join(GUARD_S)
    assert not running.is_alive()


def test_queued_calls_wake_the_event_loop_once_for_each_batch():
    async def batches():
        loop = asyncio.get_running_loop()
        wake = loop.call_soon_threadsafe
        sizes = []
        loop.call_soon_threadsafe = lambda deliver, batch: (sizes.append(len(batch)), wake(deliver, batch))
        thread = DiskThread("test")
        are_queued = threading.Event()
        calls = [thread.run(are_queued.wait, GUARD_S) for _ in range(9)]
        are_queued.set()
        await asyncio.gather(*calls)
        del loop.call_soon_threadsafe
        return sizes

    assert asyncio.run(batches()) == [4, 4, 1]


def test_a_call_costs_the_event_loop_few_functions():
    async def count_calls():
        thread = DiskThread("test")
        events = []
        sys.setprofile(lambda frame, event, _: events.append(event))
        result = thread.run(int)
        sys.setprofile(None)
        await result
        return events.count("call") + events.count("c_call")

    assert asyncio.run(count_calls()) <= 10  # run_in_executor needs about 60

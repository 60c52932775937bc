"""Batched records: none lost while the log cannot be reached, bounded, in order."""

from __future__ import annotations

from itertools import pairwise

import trio
import trio.testing
from trio.testing import MockClock, wait_all_tasks_blocked

from raftmft.errors import NoQuorum
from raftmft.node.runtime.batches import Batcher


async def test_items_go_out_in_order_and_in_batches(autojump_clock: MockClock) -> None:
    sent: list[list[int]] = []

    async def flush(batch: list[int]) -> None:
        sent.append(batch)

    batcher = Batcher(flush, delay_s=0.25, most_at_once=10, most_waiting=100)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(batcher.run)
        for number in range(25):
            batcher.add(number)
        begun = trio.current_time()
        while sum(map(len, sent)) < 25:
            await trio.sleep(0.01)
        assert trio.current_time() - begun <= 0.3
        nursery.cancel_scope.cancel()
    assert [len(batch) for batch in sent] == [10, 10, 5]
    assert [number for batch in sent for number in batch] == list(range(25))


async def test_unsent_items_are_kept_and_the_oldest_are_dropped_at_the_limit() -> None:
    sent: list[int] = []
    reachable = False

    async def flush(batch: list[int]) -> None:
        if not reachable:
            raise NoQuorum("no quorum")
        sent.extend(batch)

    batcher = Batcher(flush, delay_s=0, most_at_once=3, most_waiting=5)
    for number in range(8):
        batcher.add(number)
    await batcher.finish()
    assert not sent and batcher.dropped == 3
    reachable = True
    await batcher.finish()
    assert sent == [3, 4, 5, 6, 7]


async def test_items_added_during_a_flush_are_also_sent(autojump_clock: MockClock) -> None:
    sent: list[int] = []

    async def flush(batch: list[int]) -> None:
        await trio.sleep(1)
        sent.extend(batch)

    batcher = Batcher(flush, delay_s=0.1, most_at_once=100, most_waiting=100)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(batcher.run)
        batcher.add(1)
        await trio.sleep(0.5)
        batcher.add(2)
        with trio.fail_after(5):
            while sent != [1, 2]:
                await trio.sleep(0.1)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


async def test_a_steady_stream_is_flushed_once_per_interval_even_if_flushes_are_slow(autojump_clock: MockClock) -> None:
    """Else strangers could write a record with each commit, and each read would cost an entry more."""
    batches: list[tuple[float, list[float]]] = []

    async def flush(batch: list[float]) -> None:
        batches.append((trio.current_time(), batch))
        await trio.sleep(0.3)

    batcher = Batcher(flush, delay_s=1, most_at_once=100, most_waiting=100)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(batcher.run)
        for _ in range(80):
            batcher.add(trio.current_time())
            await trio.sleep(0.125)
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert sum(len(batch) for _, batch in batches) == 80
    assert all(later - earlier >= 1 for (earlier, _), (later, _) in pairwise(batches))
    assert all(at - batch[0] == 1 for at, batch in batches), "the oldest waits for the delay, and no longer"


async def test_finish_does_not_wait_for_items_that_are_added_later() -> None:
    sent: list[int] = []

    async def flush(batch: list[int]) -> None:
        sent.extend(batch)
        if len(sent) < 100:
            batcher.add(len(sent))

    batcher = Batcher(flush, delay_s=1, most_at_once=10, most_waiting=100)
    batcher.add(0)
    await batcher.finish()
    assert sent == [0]


async def test_finish_waits_for_a_batch_that_is_already_in_progress(nursery: trio.Nursery) -> None:
    done = list[str]()
    may_commit = trio.Event()

    async def flush(items: list[str]) -> None:
        await may_commit.wait()
        done.extend(items)

    async def log_out() -> None:
        await batcher.finish()
        done.append("logout")

    batcher = Batcher(flush, delay_s=0, most_at_once=10, most_waiting=10)
    batcher.add("read_end")
    for task in (batcher.finish, log_out):
        nursery.start_soon(task)
        await trio.testing.wait_all_tasks_blocked()
    may_commit.set()
    await trio.testing.wait_all_tasks_blocked()
    assert done == ["read_end", "logout"]

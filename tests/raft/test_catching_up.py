"""A member with a long backlog lets its other tasks run. The tests count batches instead of measuring time."""

from __future__ import annotations

import pytest
import trio

from raftmft.raft import catching_up, patches, replica, stamped
from raftmft.raft.driver import RaftDriver
from raftmft.raft.messages import AppendEntries, encode
from tests.sim.machine import MemoryMachine
from tests.support.raft.single_replica import ROUTINE, Bench

pytestmark = pytest.mark.slow

LAST = 2001
STEPS = 64


@pytest.mark.parametrize(
    ("step_s", "expected"),
    [(0.0, range(1, 6)), (1.0, range(STEPS // 5, STEPS))],
    ids=["short steps wait for few batches", "long steps do not starve applying"],
)
async def test_applying_a_backlog_does_not_starve_the_event_loop(step_s: float, expected: range) -> None:
    def take_time(_: object) -> None:
        bench.now += replica.APPLY_SLICE_S

    bench = Bench(machine=MemoryMachine(take_time))
    with patches.use_clock(lambda: bench.now):
        bench.start()
        for first in range(2, LAST, 100):
            entries = [(stamped.command_of(ROUTINE, 5), index, 1) for index in range(first, first + 100)]
            bench.tell("a", AppendEntries(1, first + 99, first - 1, int(first > 2), entries))
        driver = RaftDriver(bench.replica, lambda *_: True)
        async with trio.open_nursery() as nursery:
            await nursery.start(driver.run)
            while bench.machine.applied < 100:  # by then, the batches have their smallest size
                await trio.lowlevel.checkpoint()
            before = bench.machine.applied
            for _ in range(STEPS):
                driver.receive("a", encode(AppendEntries(1, LAST, LAST, 1, [])))
                bench.now += step_s
                await trio.lowlevel.checkpoint()
            assert (bench.machine.applied - before) // replica.MIN_APPLY in expected
            assert LAST - bench.machine.applied > catching_up.BACKLOG_ENTRIES
            while bench.machine.applied < LAST:
                await trio.lowlevel.checkpoint()
            nursery.cancel_scope.cancel()

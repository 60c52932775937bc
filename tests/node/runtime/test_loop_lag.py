"""The metric of the event loop's lag shows a stall, and nothing on an idle loop."""

import pytest
import trio

from raftmft.node.runtime.meters import REGISTRY
from raftmft.node.workers.pressure import PressureMeter


def total(part):
    return REGISTRY.get_sample_value(f"raftmft_event_loop_lag_seconds_{part}")


async def test_only_a_stall_counts_as_lag(autojump_clock, nursery):
    lag_s = total("sum")
    samples = total("count")
    meter = PressureMeter(list)
    nursery.start_soon(meter.run)
    await trio.sleep(10.1)
    assert (total("sum"), total("count")) == (pytest.approx(lag_s), samples + 40)
    autojump_clock.jump(2.15)
    await trio.sleep(1)
    assert total("sum") == pytest.approx(lag_s + 2)
    assert 0 < meter.activity(0, 0).lag_ms < 100, "one stall is not overload"

"""Background checks give way to requests of the admin API and to plans, but are never stopped by them."""

from unittest.mock import AsyncMock, Mock

import trio

from raftmft.node.api.checks import PAUSE_FACTOR, PLAN_PAUSE_FACTOR, ItemChecks
from raftmft.node.api.priority import MAX_PRIORITY_S, PAUSE_S, prioritized

NAMES = [str(number) for number in range(1000)]


async def test_a_request_slows_background_checks_only_for_a_limited_time(autojump_clock, nursery):
    checked = []
    with prioritized():
        nursery.start_soon(ItemChecks("rules", "rule", Mock(), (), lambda: NAMES, lambda: checked.append).run)
        await trio.sleep(MAX_PRIORITY_S / 2)
        assert 100 < len(checked) < 200
        await trio.sleep(MAX_PRIORITY_S / 2 + 2 * PAUSE_S)
        assert checked == NAMES


async def test_a_plan_defers_the_next_walk_until_it_ends_but_only_for_a_limited_time(autojump_clock, nursery):
    state = Mock()
    state.machine.plans.in_progress.return_value = "plan"
    checks = ItemChecks("rules", "rule", state, (), lambda: NAMES, Mock())
    checks._walk = walk = AsyncMock(side_effect=lambda: checks.request_walk() or 1.0)
    nursery.start_soon(checks.run)
    await trio.sleep(PAUSE_FACTOR + PLAN_PAUSE_FACTOR - 1)
    assert walk.call_count == 1
    await trio.sleep(PAUSE_FACTOR + 10)
    assert walk.call_count == 2
    state.machine.plans.in_progress.return_value = None
    await trio.sleep(2)
    assert walk.call_count == 3

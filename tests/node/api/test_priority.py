"""Background checks give way to requests of the admin API, but are never stopped by them."""

from types import SimpleNamespace

import trio

from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.priority import MAX_PRIORITY_S, PAUSE_S, prioritized

NAMES = [str(number) for number in range(1000)]


async def test_a_request_slows_background_checks_only_for_a_limited_time(autojump_clock, nursery):
    checked = []
    state = SimpleNamespace(subscribe=lambda *_: None, on_installed=lambda _: None)
    with prioritized():
        nursery.start_soon(ItemChecks("rules", "rule", state, (), lambda: NAMES, lambda: checked.append).run)
        await trio.sleep(MAX_PRIORITY_S / 2)
        assert 100 < len(checked) < 200
        await trio.sleep(MAX_PRIORITY_S / 2 + 2 * PAUSE_S)
        assert checked == NAMES

"""A script can connect as soon as a starting node has answered its command."""

from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftmft.node.api.operations import ApiOperation
from raftmft.server.admin.app import _after_start

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_only_a_node_with_a_quorum_delays_its_answer_until_it_serves(nursery, mock_clock, has_quorum):
    node = SimpleNamespace(serving=trio.Event(), view=SimpleNamespace(has_quorum=lambda: has_quorum))
    operation = _after_start(ApiOperation("GET", "/users", "", lambda _: trio.lowlevel.checkpoint()), node)
    nursery.start_soon(operation.handler, None)
    await wait_all_tasks_blocked()
    assert bool(nursery.child_tasks) == has_quorum
    node.serving.set()
    await wait_all_tasks_blocked()
    assert not nursery.child_tasks

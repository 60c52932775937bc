"""Queries that can read many rows run in a thread."""

import pytest
import trio

from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.node.api.operations import V1
from raftmft.node.config.view import read_view
from tests.support.node.clocked_api_world import World

pytestmark = pytest.mark.slow

ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


@pytest.mark.parametrize(
    "route, query",
    [
        ("files", {"path": "/ann", "contains": "absent", "sort": "name"}),
        ("trash", {"path": "/ann", "contains": "a"}),
        ("partials", {"path": "/ann"}),
        ("retention", {}),
        ("holds", {}),
    ],
)
async def test_a_search_runs_no_query_on_the_event_loop(world, route, query):
    world.ok(c.UserAdd("ann"))
    world.rise()
    client = world.client()
    statements = []
    world.machine._db.set_trace_callback(statements.append)
    listed, *_ = (await client.get(f"{V1}/{route}", **query)).values()
    assert listed == []
    assert statements == []


async def test_cancellation_interrupts_a_query(world):
    def work(view):
        trio.from_thread.run_sync(scope.cancel)
        view.rows(ENDLESS)

    with trio.CancelScope() as scope:
        await read_view(world.machine.path, work)
    assert scope.cancelled_caught


async def test_a_missing_state_is_reported_in_one_line(tmp_path):
    with pytest.raises(RaftmftError, match="the state cannot be read now"):
        await read_view(str(tmp_path / "absent"), lambda view: None)

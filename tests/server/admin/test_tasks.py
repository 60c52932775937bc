"""GET /tasks reports every member, whatever it answers."""

from types import SimpleNamespace

from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.links import RequestLost
from raftmft.node.runtime.tasks import TaskRecord
from raftmft.server.admin.tasks import TasksApi
from tests.support.node.fake_links import FakeLinks


async def test_a_member_without_a_valid_response_is_listed_with_a_problem_instead_of_tasks():
    links = FakeLinks(
        {
            "c": RequestLost("silent"),
            "d": [{"name": "gc"}],
            "e": None,
            "f": PeerUnreachable("f is not connected"),
        }
    )
    members = SimpleNamespace(list=lambda: [SimpleNamespace(id=name, name=name) for name in "acdef"])
    runner = SimpleNamespace(records={"gc": TaskRecord("gc", last_run_ms=1000)})
    (operation,) = TasksApi("a", links, SimpleNamespace(members=members), runner).operations()
    mine, *others = (await operation.handler(SimpleNamespace(query={})))["members"]
    assert mine == {
        "name": "a",
        "problem": "",
        "tasks": [
            {
                "name": "gc",
                "state": "running",
                "last_run": "1970-01-01T00:00:01.000Z",
                "last_error": "",
                "last_error_time": None,
                "failures": 0,
            }
        ],
    }
    assert [(one["problem"], one["tasks"]) for one in others] == [
        ("silent", []),
        ("its reply is malformed", []),
        ("its reply is malformed", []),
        ("the member is not connected", []),
    ]

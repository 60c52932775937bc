"""Adding temporary users through the admin API, and removing those that were left behind."""

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.features.accounts.api.temporary_users import TemporaryUsersService
from raftmft.node.api.operations import V1
from tests.support.core.machine_world import key_line
from tests.support.node.api_world import MEMBERS, Client, World

REQUEST = "POST", f"{V1}/temporary-users", {"purpose": "drill", "key": key_line()}


@pytest.fixture
def w(tmp_path):
    world = World(tmp_path)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"boot", "1", CURRENT.newest))
    world.ok(c.FeatureRaise(CURRENT.newest))
    world.service = TemporaryUsersService(world.state, world)
    world.api = Client([world.service.operation()])
    return world


async def test_a_temporary_user_is_not_configuration(w):
    assert (await w.api.do(*REQUEST))["name"].startswith("test:drill-")
    assert w.machine.catalog.names("user") == [], "so export omits it, and apply --prune keeps it"


async def test_only_a_temporary_user_without_any_session_between_two_rounds_is_removed(w):
    w.ok(c.UserAdd("drill-1234abcd"))
    abandoned, connected, returning = [(await w.api.do(*REQUEST))["name"] for _ in range(3)]
    w.login(connected)
    await w.service.remove_idle()
    assert w.machine.users.get(abandoned)
    w.ok(c.Logout(w.login(returning)))
    await w.service.remove_idle()
    assert {user.name for user in w.machine.users.list()} == {"drill-1234abcd", connected, returning}

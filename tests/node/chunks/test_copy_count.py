"""Only an admin can reduce the number of copies, and too few copies are never "ok"."""

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.members.registry import MemberRow
from raftmft.node.api.operations import ADMIN, OPERATOR
from raftmft.node.members.facts import StatusFacts
from raftmft.node.members.status import describe
from raftmft.server.admin.members import MembersApi
from tests.support.core.machine_world import MEMBERS
from tests.support.node.api_world import Client, World, bearer
from tests.support.node.change_guard import guard_of

pytestmark = pytest.mark.slow

MODES = {"a": "active", "s": "standby", "d": "draining", "w": "witness", "l": "leaving", "j": "active"}
N2 = "/api/v1/members/n2"
N3 = "/api/v1/members/n3"


def status(members, replicas, is_set):
    ids = [member.id for member in members]
    return describe(
        StatusFacts(
            "c",
            members,
            dict.fromkeys(ids, "alive"),
            {},
            {},
            ids[0],
            1,
            1,
            True,
            replicas,
            0,
            ids,
            is_replicas_set=is_set,
        )
    )


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
    world.ok(c.FeatureRaise(CURRENT.newest))
    return world


def client(world, role):
    made = Client(
        MembersApi("", world.state, world, None, None, None, guard_of(world.machine)).operations(), bearer(role)
    )
    made.token = "secret"
    return made


def copies(world):
    row = world.machine.options.row("replicas")
    return status(world.machine.members.list(), int(row.value), row.is_set)["copies"]


@pytest.mark.parametrize(
    ("modes", "set_to", "kept", "configured"),
    [
        ("a", 0, 1, 1),
        ("aa", 0, 2, 2),
        ("aaw", 0, 2, 2),
        ("asd", 0, 3, 3),
        ("aaj", 0, 2, 2),
        ("aaal", 0, 3, 3),
        ("aww", 0, 1, 2),
        ("aw", 0, 1, 2),
        ("aal", 0, 2, 3),
        ("all", 0, 1, 3),
        ("aww", 1, 1, 1),
        ("aaw", 2, 2, 2),
        ("aaw", 3, 2, 3),
        ("a", 3, 1, 3),
        ("aaa", 5, 3, 5),
    ],
)
def test_fewer_copies_than_configured_degrade_the_verdict_but_not_the_availability(modes, set_to, kept, configured):
    members = [
        MemberRow(f"id{n}", f"n{n}", "h", 1, 1, 1, "f", MODES[letter], joined=letter != "j")
        for n, letter in enumerate(modes)
    ]
    document = status(members, set_to or 3, bool(set_to))
    assert document["copies"] == {"kept": kept, "configured": configured}
    assert (document["verdict"], document["availability"]) == ("degraded" if kept < configured else "ok", "ok")
    assert [f"config set replicas {kept}" in line for line in document["reasons"]] == [True] * (kept < configured)


@pytest.mark.parametrize("mode", ["witness", "leaving"])
async def test_an_operator_cannot_stop_a_member_from_storing_even_if_enough_others_do(world, mode):
    world.ok(c.ConfigSet("replicas", "2"))
    code, line = await client(world, OPERATOR).refused("PATCH", N3, {"mode": mode, "zone": "z"})
    assert code == 403 and "role admin" in line and not world.commands


async def test_member_changes_allowed_to_operators_never_reduce_the_copy_count(world):
    for body in ({"mode": "draining"}, {"mode": "undrain"}, {"mode": "standby"}, {"weight": 0}, {"zone": "z"}):
        for member in (N2, N3):
            await client(world, OPERATOR).do("PATCH", member, body)
        assert copies(world) == {"kept": 3, "configured": 3}


async def test_a_drained_witness_stores_nothing_and_an_operator_can_undrain_it(world):
    operator = client(world, OPERATOR)
    world.ok(c.MemberSet("id-n3", mode="witness"))
    await operator.do("PATCH", N3, {"mode": "draining"})
    assert not world.machine.members.get("id-n3").stores
    await operator.do("PATCH", N3, {"mode": "undrain"})
    assert world.machine.members.get("id-n3").mode == "witness"


async def test_a_new_witness_leaves_too_few_copies_until_an_admin_accepts_them(world):
    admin = client(world, ADMIN)
    await admin.do("PATCH", N3, {"mode": "witness"})
    assert copies(world) == {"kept": 2, "configured": 3}
    world.ok(c.ConfigSet("replicas", "1"))
    await admin.do("PATCH", N2, {"mode": "witness"})
    assert copies(world) == {"kept": 1, "configured": 1}

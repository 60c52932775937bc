"""Decisions that level 14 has changed, and that the tail of an old log still needs."""

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.levels import RELEASE_0_4, RELEASE_0_5
from raftmft.core.machine.state_machine import SWEEP_EVERY_MS
from tests.support.node.api_world import MEMBERS, World

ADDRESS = "192.0.2.1:5000"


def world_at(folder, level):
    world = World(folder)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"boot", "1", level))
    world.ok(c.FeatureRaise(level))
    world.ok(c.UserAdd("ann"))
    return world


@pytest.mark.parametrize(("level", "blocks"), [(RELEASE_0_4, True), (RELEASE_0_5, False)])
def test_an_automatic_ban_blocks_clients_that_are_signed_in(tmp_path, level, blocks):
    world = world_at(tmp_path, level)
    world.ok(c.ConfigSet("guess.ban_after", "3"))
    world.ok(c.Guessed(((ADDRESS, "ann"),) * 3))
    assert world.machine.bans.match(parse_host(ADDRESS), world.now_ms)
    assert world.machine.bans.blocks(parse_host(ADDRESS), world.now_ms) == blocks


@pytest.mark.parametrize(("level", "is_kept"), [(RELEASE_0_4, False), (RELEASE_0_5, True)])
def test_an_expired_invitation_is_kept(tmp_path, level, is_kept):
    world = world_at(tmp_path, level)
    world.ok(c.ConfigSet("login.protocols", "all"))
    world.ok(c.UserInvite("ann", "token", b"", 1000, MEMBERS[0].id))
    world.now_ms += 1000 + SWEEP_EVERY_MS
    world.ok(c.AdminDid("sweep", "test"))
    assert world.machine._db.execute("SELECT count(*) FROM password_tokens").fetchone() == (int(is_kept),)

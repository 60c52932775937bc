"""Only a change of its mode makes a witness store content."""

from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import RELEASE_0_5, RELEASE_0_6
from tests.support.core.machine_world import HOUR_MS, MEMBERS, World

pytestmark = pytest.mark.slow

OLD = MEMBERS[2]
NEW = replace(OLD, id="id-new", fingerprint="9" * 64)


def with_witness(tmp_path, mode, level=RELEASE_0_6):
    world = World(tmp_path / "state.db")
    world.rise(level)
    world.ok(c.MemberSet(OLD.id, mode="witness"))
    world.ok(c.MemberSet(OLD.id, mode=mode))
    return world


def storing(world):
    return [row.name for row in world.machine.members.list() if row.stores]


def join(world, spec=NEW, replaces=""):
    world.ok(c.TokenCreate(spec.fingerprint, "active", HOUR_MS))
    return world.ok(c.MemberAdmit(spec.fingerprint, "key", spec, 5, "1", RELEASE_0_6, replaces))["mode"]


def test_maintenance_of_a_witness_moves_no_content(tmp_path):
    world = with_witness(tmp_path, "witness")
    placement = world.machine.settings.placement
    for mode in ("draining", "undrain", "leaving", "undrain", "leaving", "draining"):
        world.ok(c.MemberSet(OLD.id, mode=mode))
        assert world.machine.members.get(OLD.id).is_witness
        assert (storing(world), world.machine.settings.placement) == (["n1", "n2"], placement)
    world.ok(c.MemberSet(OLD.id, mode="active"))
    assert "n3" in storing(world) and world.machine.settings.placement > placement


@pytest.mark.parametrize("mode", ["witness", "draining", "leaving"])
@pytest.mark.parametrize(("level", "expected"), [(RELEASE_0_5, "active"), (RELEASE_0_6, "witness")])
def test_an_ordinary_token_replaces_a_witness_with_a_witness(tmp_path, mode, level, expected):
    assert join(with_witness(tmp_path, mode, level), replaces=OLD.id) == expected


def test_a_drained_witness_rejoins_as_one(tmp_path):
    world = with_witness(tmp_path, "draining")
    world.ok(c.MemberReturn(OLD.id, OLD.fingerprint, NEW, 5, "1", RELEASE_0_6))
    world.ok(c.MemberReady(NEW.id))
    assert storing(world) == ["n1", "n2"]


def test_a_witness_that_a_recovery_gave_up_returns_as_one_until_it_is_removed(tmp_path):
    world = with_witness(tmp_path, "witness")
    secrets = {"base": "", "key": "new", "sealed_host_key": b"h", "sealed_ca_key": b"c"}
    world.ok(c.Refound(how="recover", cluster_id="other", member=MEMBERS[0], not_after_ms=5, **secrets))
    assert join(world) == "witness"
    world.ok(c.MemberRemove(NEW.id))
    assert join(world, replace(NEW, id="id-next", fingerprint="8" * 64)) == "active"


def test_the_upgrade_moves_the_content_of_a_drained_witness_to_the_others(tmp_path):
    world = with_witness(tmp_path, "draining", RELEASE_0_5)
    placement = world.machine.settings.placement
    assert "n3" in storing(world)
    world.rise(RELEASE_0_6)
    assert "n3" not in storing(world) and world.machine.settings.placement > placement


def test_the_upgrade_never_leaves_the_content_without_an_owner(tmp_path):
    world = with_witness(tmp_path, "draining", RELEASE_0_5)
    for member in MEMBERS[:2]:
        world.ok(c.MemberSet(member.id, mode="witness"))
    world.rise(RELEASE_0_6)
    assert storing(world) == ["n3"]

"""The state records which cluster key was exported, and what `status`, `doctor` and `backup create` make of that."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import FULL_BACKUPS, SMALL_FILES
from raftmft.core.members.key_exports import export_state
from raftmft.core.outcome import Code
from raftmft.features.backup.key_export import backup_file_warning, key_export_finding, key_export_status
from tests.support.core.machine_world import MEMBERS, World

pytestmark = pytest.mark.slow

ME = MEMBERS[0].id


@pytest.fixture
def world(tmp_path: Path) -> World:
    world = World(tmp_path / "state.db")
    world.rise(FULL_BACKUPS)
    return world


def rotate(world: World, key: str) -> None:
    settings = world.machine.settings
    world.ok(c.KeyRotate(settings.key, key, b"host", b"ca", settings.owes_rotation))


def warning(world: World, has_good_backup: bool = False) -> str:
    return str(key_export_status(world.machine.settings, has_good_backup)["warning"])


def test_a_rotation_outdates_the_export_until_the_new_key_is_exported(world: World) -> None:
    settings = world.machine.settings
    world.ok(c.KeyExported(ME, ("first",), 1000))
    assert (export_state(settings), warning(world), backup_file_warning(settings)) == ("current", "", "")
    world.ok(c.MemberRemove(MEMBERS[2].id))
    assert export_state(settings) == "outdated", "the rotation is due"
    rotate(world, "k2")
    assert "key export of 1970-01-01 cannot restore" in warning(world) and "raftmft key export" in warning(world)
    assert not key_export_finding(settings, False).is_advisory
    assert not warning(world, has_good_backup=True) and "cannot restore" in backup_file_warning(settings)
    world.ok(c.KeyExported(ME, ("k2",), 500))  # by a host whose clock is behind
    assert (export_state(settings), warning(world), backup_file_warning(settings)) == ("current", "", "")


def test_an_export_from_a_member_that_missed_the_rotation_replaces_no_current_one(world: World) -> None:
    rotate(world, "k2")
    world.ok(c.KeyExported(ME, ("first",), 1000))
    assert export_state(world.machine.settings) == "outdated"
    world.ok(c.KeyExported(ME, ("k2",), 2000))
    world.ok(c.KeyExported(ME, ("k2",), 2000))  # the node crashed before it deleted the receipt
    world.ok(c.KeyExported(ME, ("first",), 3000))
    assert export_state(world.machine.settings) == "current"
    assert [record["target"] for record in world.machine.audit.query(kind="admin")][-3:] == [
        "key export: first (outdated)",
        "key export: k2",
        "key export: first (outdated)",
    ]


def test_a_cluster_that_never_exported_is_warned_only_about_a_backup_file(world: World) -> None:
    rotate(world, "k2")
    assert (export_state(world.machine.settings), warning(world)) == ("none", "")
    assert "has never been exported" in backup_file_warning(world.machine.settings)


@pytest.mark.parametrize("rotates_before_the_upgrade", [True, False])
def test_an_export_of_an_earlier_version_is_warned_of(tmp_path: Path, rotates_before_the_upgrade: bool) -> None:
    world = World(tmp_path / "state.db")
    world.rise(SMALL_FILES)
    if rotates_before_the_upgrade:
        rotate(world, "k2")
        assert "has been rotated" in backup_file_warning(world.machine.settings)
    world.rise(FULL_BACKUPS)
    if not rotates_before_the_upgrade:
        assert not warning(world), "any export still has the current key"
        rotate(world, "k2")
    assert "has been rotated" in warning(world) and key_export_finding(world.machine.settings, False).is_advisory
    world.ok(c.KeyExported(ME, ("k2",), 1000))
    assert not warning(world)


@pytest.mark.parametrize(("keys", "made_ms"), [((), 1), (("a b",), 1), (("k",) * 9, 1), (("k",), 0), (("k",), 1 << 60)])
def test_a_malformed_record_is_refused(world: World, keys: tuple[str, ...], made_ms: int) -> None:
    assert world.refused(c.KeyExported(ME, keys, made_ms)) == Code.INVALID

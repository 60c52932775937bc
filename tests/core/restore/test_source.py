"""The state of a restore's copy: who may end it, and what remains of its source."""

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import FULL_BACKUPS
from raftmft.core.outcome import Code
from tests.support.core.machine_world import World

BEGIN = c.RestoreBegin("/mnt/b", "s1", 7, 1000, b"sealed")


@pytest.fixture
def restoring(world: World) -> World:
    world.rise(FULL_BACKUPS)
    world.ok(BEGIN)
    return world


def test_the_snapshot_is_protected_and_the_credentials_are_kept_until_the_copy_is_complete(restoring: World) -> None:
    settings = restoring.machine.settings
    assert settings.get("restoring_snapshot", "") == "s1"
    restoring.ok(c.RestoreEnd(settings.placement, 2, "/ann/f"))
    latest = restoring.machine.restore.latest()
    assert (latest.state, latest.missing, latest.sealed) == ("incomplete", 2, b"sealed")
    restoring.ok(BEGIN)
    restoring.ok(c.RestoreEnd(settings.placement))
    latest = restoring.machine.restore.latest()
    assert (latest.state, latest.missing, latest.sealed) == ("complete", 0, b"")
    assert settings.get("restoring_snapshot", "") == "" and restoring.machine.restore.current() is None


def test_a_restore_cannot_complete_under_an_outdated_placement(restoring: World) -> None:
    placement = restoring.machine.settings.placement
    restoring.ok(BEGIN)
    assert restoring.refused(c.RestoreEnd(placement)) == Code.STALE_PLACEMENT
    assert restoring.machine.restore.current() is not None


def test_completing_or_abandoning_a_restore_advances_the_placement_epoch(restoring: World) -> None:
    settings = restoring.machine.settings
    for end in (lambda: c.RestoreEnd(settings.placement), c.RestoreAbandon):
        placement = settings.placement
        restoring.ok(end())
        assert settings.placement > placement
        assert restoring.refused(end()) == Code.CONFLICT
        restoring.ok(BEGIN)

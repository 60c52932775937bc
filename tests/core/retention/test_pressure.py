"""The default trash gives way when a member needs its space."""

import pytest

from raftmft.core import commands as c
from raftmft.core.retention import pressure
from raftmft.core.settings import PAUSE
from tests.support.core.machine_world import path
from tests.support.core.retention_world import HOUR, Keeps

ALL_BYTES = 1 << 60


@pytest.fixture(scope="module")
def template():
    world = Keeps(":memory:")
    world.ok(c.ConfigSet("trash.default_s", str(2 * HOUR)))
    return world


@pytest.fixture
def world(template):
    return template.copied(":memory:")


def delete(world, name, size):
    world.put(world.ann, name, size)
    world.now_ms += 1000
    world.ok(c.Remove(world.ann, path(name)))


def sizes(world):
    return sorted(size for (size,) in world.machine._db.execute("SELECT size FROM kept"))


def give_way(world, wanted_bytes):
    world.ok(c.TrashGiveWay(tuple(pressure.choose(world.machine._db, wanted_bytes))))


def test_the_oldest_trash_of_all_trees_goes_first_and_only_as_much_as_is_wanted(world):
    for name, size in (("f/a", 40), ("b", 10), ("g/c", 30), ("f/e", 20), ("h", 50)):
        delete(world, name, size)
    assert pressure.purgeable_bytes(world.machine._db) == 150
    give_way(world, 51)
    assert sizes(world) == [20, 50]
    assert pressure.purgeable_bytes(world.machine._db) == 70
    assert world.last()["outcome"].endswith("for room")


def test_a_hold_keeps_only_the_trash_of_its_path_and_of_its_file(world):
    for size in (1, 2):
        world.put(world.ann, "f/draft", size)
    world.ok(world.rename("f/draft", "f/final"))
    for name, size in (("f/d/a", 10), ("f/d2", 20), ("f/b", 30)):
        delete(world, name, size)
    world.ok(c.HoldAdd("directory", "/:f/d"))
    world.ok(c.HoldAdd("file", "/:f/final"))
    assert pressure.purgeable_bytes(world.machine._db) == 50
    give_way(world, ALL_BYTES)
    assert sizes(world) == [1, 10]


def test_a_limited_choice_is_still_the_oldest(world, monkeypatch):
    monkeypatch.setattr(pressure, "MAX_CHOSEN", 2)
    for name, size in (("a", 1), ("g/b", 2), ("f/c", 3), ("e", 4)):
        delete(world, name, size)
    give_way(world, ALL_BYTES)
    assert sizes(world) == [3, 4]


def test_surplus_copies_go_before_older_trash_and_do_not_shorten_the_period(world):
    delete(world, "a", 10)
    delete(world, "f/b", 20)
    world.machine._db.execute("UPDATE kept SET is_surplus = 1 WHERE size = 20")
    give_way(world, 1)
    assert sizes(world) == [10]
    assert world.machine.retention.pressure.shortened_to_ms() is None


def protect(world):
    world.machine._db.execute("UPDATE kept SET gone_ms = gone_ms + 1000000")


def turn_into_a_version(world):
    world.policy(versions=1)
    world.put(world.ann, "f/a", 5)


OBSTACLES = {
    "own trash": lambda world: world.policy(trash_s=HOUR),
    "legal hold": lambda world: world.ok(c.HoldAdd("case", "/:f")),
    "restore": lambda world: world.ok(
        c.RestoreRecord("began", pin=tuple(world.machine.retention.policies.trees())[:2])
    ),
    "minimum period": protect,
    "version": turn_into_a_version,
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_other_content_is_not_counted_chosen_or_purged_by_an_earlier_choice(world, obstacle):
    delete(world, "f/a", 10)
    (chosen,) = pressure.choose(world.machine._db, ALL_BYTES)
    OBSTACLES[obstacle](world)
    assert pressure.purgeable_bytes(world.machine._db) == 0
    assert pressure.choose(world.machine._db, ALL_BYTES) == []
    world.ok(c.TrashGiveWay((chosen,)))
    assert sizes(world) == [10]


def test_nothing_gives_way_while_a_restored_cluster_is_paused(world):
    delete(world, "a", 10)
    world.machine.settings.put(PAUSE, "{}")
    give_way(world, ALL_BYTES)
    assert sizes(world) == [10]


def test_the_period_counts_as_shortened_until_the_purged_trash_would_have_expired(world):
    shortened_to_ms = world.machine.retention.pressure.shortened_to_ms
    delete(world, "a", 10)
    world.wait(HOUR)
    assert shortened_to_ms() is None
    give_way(world, 1)
    assert shortened_to_ms() == pytest.approx(1000 * HOUR, abs=1000)
    world.wait(HOUR - 5)
    assert shortened_to_ms() is not None
    world.wait(5)
    assert shortened_to_ms() is None


def test_the_period_is_no_longer_shortened_once_the_default_is_lowered_to_what_remains(world):
    delete(world, "a", 10)
    world.wait(HOUR)
    give_way(world, 1)
    world.ok(c.ConfigSet("trash.default_s", str(HOUR // 2)))
    assert world.machine.retention.pressure.shortened_to_ms() is None

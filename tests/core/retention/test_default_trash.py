"""The default trash of the cluster and of groups."""

import cProfile

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_6
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.retention import pressure
from raftmft.core.retention.enforcement.copies import MAX_COPIES
from raftmft.core.retention.enforcement.default_trash import TREES_AT_ONCE
from raftmft.core.retention.enforcement.policies import NO_TRASH
from raftmft.core.retention.forecast import forecast
from raftmft.features.retention.expiry import TreeSchedule
from tests.support.core.machine_world import path
from tests.support.core.retention_world import HOUR, Keeps
from tests.support.core.tenant_world import change

pytestmark = pytest.mark.slow

WEEK = 7 * 24 * HOUR


@pytest.fixture(scope="module")
def template():
    return Keeps(":memory:")


@pytest.fixture
def w(template):
    return template.copied(":memory:")


def default(period_s):
    return c.ConfigSet("trash.default_s", str(period_s))


def periods(w):
    return {policy.path: policy.trash_period_s for policy in w.machine.retention.policies.all()}


def delete(w, name, size):
    w.put(w.ann, name, size)
    w.ok(c.Remove(w.ann, path(name)))


def test_without_any_setting_a_second_upload_leaves_the_first_in_the_trash_for_seven_days(w):
    w.put(w.ann, "f/orders.csv", 1)
    w.put(w.bob, "f/orders.csv", 2)
    (entry,) = w.machine.retention.trash_store.kept("/:f", trash=True, after=0, limit=10)
    assert (entry["size"], entry["purge_ms"] - entry["time_ms"]) == (1, 1000 * WEEK)


@pytest.mark.parametrize(("setting", "period_s"), [("", WEEK), ("0", 0), ("60", 60)])
def test_an_upgrade_brings_the_trash_unless_an_administrator_has_set_the_default(world, setting, period_s):
    world.rise(RELEASE_0_6)
    world.user()
    world.ok(c.ConfigSet("trash.default_s", setting))
    world.rise()
    assert periods(world).get("/ann", 0) == period_s


def test_a_group_or_a_tree_can_have_less_than_the_built_in_period(w):
    w.do("add group brief", trash_s=HOUR)
    w.do("join user ann", group="brief")
    w.policy("/:f", trash_s=NO_TRASH)
    assert periods(w) == {"/ann": HOUR, "/bob": WEEK, "/:f": 0, "/:g": WEEK}
    delete(w, "f/a", 1)
    assert w.kept("/:f", trash=True) == []


@pytest.mark.parametrize("rewrite", [lambda w, name, size: w.put(w.ann, name, size), lambda *how: delete(*how)])
def test_a_file_that_is_rewritten_keeps_a_bounded_number_of_copies_and_flushes_out_no_other(w, rewrite):
    delete(w, "other", 1)
    for size in (2, 3):
        rewrite(w, "db", size)
        w.wait(2 * HOUR)
    for size in range(1000, 1000 + 3 * MAX_COPIES):
        w.now_ms += 1000
        rewrite(w, "db", size)
    copies = w.kept("/ann/db")
    assert len(copies) == MAX_COPIES
    assert copies[:2] == [2, 3] and copies[-1] >= size - 1
    w.ok(c.TrashGiveWay(tuple(pressure.choose(w.machine._db, 1000 * (MAX_COPIES - 10)))))
    assert {1, 2, 3, copies[-1]} <= set(w.kept("/ann", trash=True))


@pytest.mark.parametrize("protection", [c.RetentionSet("/:f", trash_s=HOUR), c.HoldAdd("case", "/:f/d")])
def test_a_trash_of_its_own_or_a_hold_keeps_every_copy(w, protection):
    w.ok(protection)
    for size in range(1, MAX_COPIES + 3):
        w.put(w.ann, "f/db", size)
    assert len(w.kept("/:f/db")) == MAX_COPIES + 1


def test_an_empty_file_that_is_then_written_leaves_no_copy(w):
    w.put(w.ann, "a", 0)
    w.put(w.ann, "a", 5)
    assert w.kept("/ann/a") == []


def test_the_default_trash_adds_few_calls_to_a_deletion(template):
    def calls(world):
        for name in "abcd":
            world.put(world.ann, f"f/d/{name}", 1)
        world.ok(c.Remove(world.ann, path("f/d/a")))  # fills the caches
        member = world.copied(":memory:").machine
        for name in "bcd":
            world.ok(c.Remove(world.ann, path(f"f/d/{name}")))
        member.apply_batch(world.entries[-3:-2])
        with cProfile.Profile() as profile:
            member.apply_batch(world.entries[-2:])
        return sum(one.callcount for one in profile.getstats()) / 2

    without_trash = template.copied(":memory:")
    without_trash.switch_off_trash()
    without_trash.settle()
    # Three members apply each deletion, which costs a cluster over 2,100 calls in all (bench file-cost).
    assert 3 * (calls(template.copied(":memory:")) - calls(without_trash)) <= 210


def test_present_and_future_trees_get_their_own_period_or_the_longest_default(w):
    w.policy("/bob", trash_s=5)
    w.ok(default(20))
    w.do("set group all", trash_s=30)
    w.do("add group short", trash_s=10)
    w.ok(c.UserAdd("cy"))
    w.do("add user di", groups=["short"])
    w.do("add user ed", groups=["all", "short"])
    w.do("add folder h")
    w.settle()
    assert periods(w) == {"/ann": 30, "/bob": 5, "/cy": 20, "/di": 20, "/ed": 30, "/:f": 20, "/:g": 20, "/:h": 20}


@pytest.mark.parametrize(
    "ending",
    [
        change("set group kept", trash_s=0),
        change("set group kept", trash_s=60),
        change("leave user ann", group="kept"),
        change("remove group kept"),
    ],
)
def test_trash_keeps_its_period_when_the_default_ends_and_later_trash_gets_the_new_one(w, ending):
    w.switch_off_trash()
    w.do("add group kept", trash_s=HOUR)
    w.do("join user ann", group="kept")
    delete(w, "early", 1)
    w.ok(ending)
    w.wait(1)
    delete(w, "late", 2)
    w.wait(HOUR - 60)
    assert w.kept("/ann", trash=True) == [1]
    (item,), _ = w.machine.user_trash.trash(w.ann, None, 10)
    assert 0 < item.expires_ms - w.now_ms <= 60_000
    w.wait(60)
    assert w.kept("/ann", trash=True) == []


def test_lowering_the_default_twice_purges_nothing_and_neither_does_an_explicit_period(w):
    w.ok(default(HOUR))
    delete(w, "f/a", 1)
    w.ok(default(60))
    w.ok(default(0))
    w.wait(600)
    assert w.kept("/:f", trash=True) == [1] and periods(w) == {"/:f": 0}
    command = c.RetentionSet("/:f", trash_s=1)
    assert forecast(w.machine._db, command, w.now_ms).purged_files == 0
    w.ok(command)
    w.wait(HOUR - 660)
    assert w.kept("/:f", trash=True) == [1]
    w.wait(60)
    assert w.kept("/:f", trash=True) == []


def test_a_default_reaches_many_trees_in_bounded_steps(w):
    w.ok(c.Arrange(encode([Change("add", "user", f"u{number}", {}) for number in range(TREES_AT_ONCE)])))
    w.ok(default(HOUR))
    assert [*periods(w).values()].count(HOUR) == TREES_AT_ONCE and w.machine.default_trash.is_pending
    w.ok(c.DefaultTrashStep())
    assert [*periods(w).values()].count(HOUR) == TREES_AT_ONCE + 4 and not w.machine.default_trash.is_pending


def test_an_idle_default_trash_costs_one_check_a_minute_and_a_shorter_one_is_noticed(w):
    w.ok(c.Arrange(encode([Change("add", "user", f"u{number}", {}) for number in range(150)])))
    schedule = TreeSchedule(w.machine.retention.policies)

    def check(now_s):
        command = schedule.next_check(now_s)
        return schedule.record(command, w.ok(command), now_s)

    assert [check(now_s)["wait_ms"] for now_s in (0, 0, 60, 120)] == [0, 60_000, 60_000, 60_000]
    w.ok(default(60))
    assert check(121)["wait_ms"] == 0


def test_the_default_limit_purges_the_oldest_trash_unless_the_tree_has_its_own_settings(w):
    w.policy("/:f", trash_s=HOUR)
    w.policy("/:g", max_kept_bytes=100)
    w.ok(default(HOUR))
    w.ok(c.ConfigSet("trash.default_max_bytes", "25"))
    for size in (10, 11, 12):
        for name in ("a", "f/a", "g/a"):
            delete(w, name, size)
    assert w.machine.retention.policies.over_default_limit() == [w.machine.users.get("ann").uid]
    w.settle()
    assert [w.kept(tree, trash=True) for tree in ("/ann", "/:f", "/:g")] == [[11, 12], [10, 11, 12], [10, 11, 12]]

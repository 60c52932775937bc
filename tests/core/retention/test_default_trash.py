"""The default trash of the cluster and of groups."""

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.default_trash import TREES_AT_ONCE
from raftmft.core.retention.forecast import forecast
from raftmft.features.retention.expiry import TreeSchedule
from tests.support.core.machine_world import path
from tests.support.core.retention_world import HOUR, Keeps
from tests.support.core.tenant_world import change

pytestmark = pytest.mark.slow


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


def test_lowering_the_default_twice_purges_nothing_but_an_explicit_period_purges_as_forecast(w):
    w.ok(default(HOUR))
    delete(w, "f/a", 1)
    w.ok(default(60))
    w.ok(default(0))
    w.wait(600)
    assert w.kept("/:f", trash=True) == [1] and periods(w) == {"/:f": 0}
    for command, purged in ((c.RetentionSet("/:f", expire_s=HOUR), 0), (c.RetentionSet("/:f", trash_s=1), 1)):
        assert forecast(w.machine._db, command, w.now_ms).purged_files == purged
        w.ok(command)
        w.settle()
        assert len(w.kept("/:f", trash=True)) == 1 - purged


def test_only_a_forced_removal_deletes_a_default_trash(w):
    w.ok(default(HOUR))
    delete(w, "g/a", 1)
    assert w.refused(change("remove folder g")) == Code.CONFLICT
    w.do("remove folder g", force=True)
    w.do("remove user bob")
    assert periods(w).keys() == {"/ann", "/:f"}


def test_a_default_reaches_many_trees_in_bounded_steps(w):
    w.ok(c.Arrange(encode([Change("add", "user", f"u{number}", {}) for number in range(TREES_AT_ONCE)])))
    w.ok(default(HOUR))
    assert len(periods(w)) == TREES_AT_ONCE and w.machine.default_trash.is_pending
    w.ok(c.DefaultTrashStep())
    assert len(periods(w)) == TREES_AT_ONCE + 4 and not w.machine.default_trash.is_pending


def test_an_idle_default_trash_costs_one_check_a_minute_and_a_shorter_one_is_noticed(w):
    w.ok(c.Arrange(encode([Change("add", "user", f"u{number}", {}) for number in range(150)])))
    w.ok(default(24 * HOUR))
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

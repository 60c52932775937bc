"""What a rule deletes or replaces after a download stays restorable for the rule's period."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.commands import ReadReport
from raftmft.core.fs.downloads import CLOSED
from raftmft.core.retention import management
from raftmft.core.retention.commands import FileRestore, HoldAdd, RetentionSet
from raftmft.core.retention.enforcement.policies import OFF
from tests.support.core.machine_world import World, path
from tests.support.core.retention_world import HOUR
from tests.support.core.rules_world import Ruled

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]


def collect(r, size=10, name="f/a", verb="delete", **fields):
    """Uploads and downloads a file, and runs the action."""
    r.put(r.ann, name, size)
    opened = r.ok(c.OpenRead(r.ann, path(name)))["open"]
    r.ok(ReadReport(((r.ann, opened, size, size, CLOSED, ((0, size),)),)))
    r.act(*r.due(), verb, **fields)


def trash(r, where="/:f"):
    return r.kept(where, trash=True)


@pytest.mark.parametrize(("name", "tree"), [("f/a", "/:f"), ("a", "/ann")])
def test_a_rule_without_the_setting_keeps_files_for_seven_days(r, name, tree):
    r.rule(on=["download"])
    collect(r, name=name)
    (item,), _ = r.machine.user_trash.trash(r.ann, None, 10)
    assert item.expires_ms - item.time_ms == 7 * 24 * HOUR * 1000
    r.ok(FileRestore(f"{tree}/a"))
    assert r.stat(name, "ann")["size"] == 10


@pytest.mark.parametrize(
    ("terms", "hours"),
    [({}, 2), ({"trash_s": HOUR}, 2), ({"trash_s": 3 * HOUR}, 3), ({"trash_s": 3 * HOUR, "max_kept_bytes": 1}, 2)],
)
@pytest.mark.parametrize("is_set_first", [True, False])
def test_the_longer_of_the_rules_period_and_the_policys_applies(r, terms, hours, is_set_first):
    r.switch_off_trash()
    r.rule(on=["download"], restorable="2h")
    if is_set_first:
        r.policy(**terms)
    collect(r)
    r.policy(**terms)
    r.wait(hours * HOUR - 60)
    assert trash(r) == [10]
    r.wait(120)
    assert trash(r) == [] and bool(r.machine.retention.policies.all()) == bool(terms)


def test_a_reused_name_and_a_removed_policy_lose_nothing(r):
    r.rule(on=["download"])
    r.policy(versions=1, max_kept_bytes=1)
    for size in (1, 2, 3):
        collect(r, size)
    r.policy(**OFF)
    r.wait(2 * HOUR)
    assert trash(r) == [1, 2, 3]


def test_kept_files_use_no_quota_and_are_visible_only_to_readers(r):
    r.rule(on=["download"])
    r.do("set folder f", quota_bytes=10)
    r.limit("drop-box", "bob")
    collect(r)
    collect(r)
    assert [len(r.machine.user_trash.trash(session, None, 10)[0]) for session in (r.ann, r.bob)] == [2, 0]


def test_a_legal_hold_outlasts_the_period(r):
    r.switch_off_trash()
    r.rule(on=["download"], restorable="1m")
    collect(r)
    r.ok(HoldAdd("case", "/:f"))
    r.wait(HOUR)
    assert trash(r) == [10]
    r.release("case")
    assert trash(r) == []


def test_kept_files_outlive_their_uploader_and_their_folder(r):
    r.switch_off_trash()
    r.rule(on=["download"])
    collect(r)
    r.ok(c.UserRemove("ann"))
    r.do("remove folder f")
    r.wait(HOUR)
    r.ok(FileRestore("/:f/a", to="/:g/a"))
    assert r.stat("g/a", "bob")["size"] == 10


@pytest.mark.parametrize("verb", ["move", "copy"])
def test_a_replaced_target_is_kept(r, verb):
    r.rule(on=["download"])
    for size in (1, 2):
        collect(r, size, verb=verb, target="/:g/a", exists="overwrite")
    assert trash(r, "/:g") == [1]


def test_a_chained_rule_keeps_deleted_files_only_if_a_download_started_the_chain(r):
    r.switch_off_trash()
    r.rule(on=["download"])
    r.rule("next", folders=["g"])
    collect(r, verb="move", target="/:g/a")
    r.act(*r.due(rule="next"), "delete")
    r.put(r.ann, "g/b", 5)
    r.act(*r.due(rule="next"), "delete")
    assert trash(r, "/:g") == [10]


def test_a_rule_can_opt_out(r):
    r.switch_off_trash()
    r.rule(on=["download"], restorable="off")
    collect(r)
    assert trash(r) == []


def test_trash_alone_does_not_count_toward_the_limit_of_policies(r, monkeypatch):
    r.rule(on=["download"])
    collect(r)
    monkeypatch.setattr(management, "MAX_POLICIES", 1)
    other = r.copied(":memory:")
    other.policy("/:g", trash_s=HOUR)
    assert not other.apply(RetentionSet("/:f", trash_s=HOUR)).ok


def test_an_existing_rule_keeps_files_from_level_13(monkeypatch):
    monkeypatch.setattr(Ruled, "rise", lambda self, level=12: World.rise(self, level))
    r = Ruled(":memory:")
    r.rule(on=["download"])
    collect(r, 1)
    r.rise(13)
    r.ann = r.login("ann")
    collect(r, 2)
    assert trash(r) == [2]

"""Retention cannot be bypassed, allows the usual behavior of clients, and tolerates wrong clocks."""

import json
from contextlib import closing

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.identity.admins import commands as a
from raftmft.core.machine.database import open_reader
from raftmft.core.old_logs.commands import EventFile, RetentionTick
from raftmft.core.outcome import Code
from raftmft.core.retention import commands as r
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.retention.expiry import FILES_AT_ONCE
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.registry import READ_HERE
from tests.support.core.machine_world import content, path
from tests.support.core.retention_world import HOUR, ONE, TWO, Keeps
from tests.support.core.tenant_world import change

pytestmark = pytest.mark.slow

YEAR_MS = 365 * 86_400_000
protections = pytest.mark.parametrize(
    "protection", [r.RetentionSet("/:f", write_once_s=9 * HOUR), r.HoldAdd("h", "/:f/d")], ids=["once", "hold"]
)


@pytest.fixture(scope="module")
def template():
    return Keeps(":memory:")


@pytest.fixture
def w(tmp_path, template):
    world = template.copied(tmp_path / "state.db")
    yield world
    world.machine.close()


@protections
def test_a_protected_file_cannot_be_changed_or_removed(w, protection):
    w.put(w.bob, "f/d/x")
    w.put(w.ann, "y")
    w.ok(c.Link(w.ann, path("f/d/x"), path("f/twin")))
    w.policy("/ann", versions=1)
    w.put(w.ann, "y")
    early = w.begin(w.ann, "f/d/x", truncate=True)["upload"]
    w.ok(protection)
    x = path("f/d/x")
    for _ in ("before the first step", "and after it"):
        for command in (
            c.BeginUpload(w.ann, x, truncate=True),
            c.BeginUpload(w.ann, x, append=True),
            c.Remove(w.ann, x),
            c.Publish(w.ann, early, content(1), w.placement),
            c.BeginUpload(w.ann, path("f/twin")),
            w.rename("y", "f/d/x"),
            w.rename("f/d/x", "g/x"),
            w.rename("f/d/x", "f/d/z"),
            w.rename("f/d", "f/e"),
            c.Link(w.ann, x, path("f/l")),
            c.SetStat(w.ann, x, c.Attrs(mode=0)),
            change("remove folder f", force=True),
            r.FileRestore("/ann/y", to="/:f/d/x", overwrite=True),
        ):
            w.denied(command)
        w.settle()


@protections
def test_rules_cannot_change_a_protected_file_even_if_they_created_it(w, protection):
    w.ok(protection)
    for name in "ab":
        w.ok(RuleSet(name, json.dumps({**READ_HERE, "on": ["upload"], "actions": [{"line": "a"}]})))
    w.put(w.ann, "y")
    events = "SELECT id FROM events ORDER BY id"
    (first,), (second,) = w.machine.catalog.rows(events)
    w.ok(EventFile(first, 0, "copy", "/:f/d/x"))
    (of_copy,) = w.machine.catalog.rows(events)[-1]
    for command in (
        EventFile(of_copy, 0, "delete"),
        EventFile(of_copy, 0, "move", "/:g/x"),
        EventFile(second, 0, "copy", "/:f/d/x", True),
        EventFile(second, 0, "move", "/:f/d/x", True),
    ):
        w.denied(command)


@protections
def test_a_protected_upload_can_still_sync_get_its_final_name_and_set_its_times(w, protection):
    w.ok(protection)
    w.policy(versions=3)
    upload = w.begin(w.ann, "f/d/x.filepart")["upload"]
    for size in (1, 2, 3):
        w.publish(w.ann, upload, size, goes_on=size < 3)
    w.denied(c.Rename(w.bob, path("f/d/x.filepart"), path("f/d/x")))
    w.ok(w.rename("f/d/x.filepart", "f/d/x"))
    w.ok(touch := c.SetStat(w.ann, path("f/d/x"), c.Attrs(atime=1, mtime=1)))
    w.leave_alone()
    w.denied(w.rename("f/d/x", "f/d/y"))
    w.wait(HOUR)
    w.denied(touch)
    assert w.kept("/:f/d/x") == []


@protections
def test_a_setstat_of_a_protected_file_is_never_redundant_so_that_a_refusal_is_recorded(w, protection):
    w.ok(protection)
    for name, is_redundant in ("x", True), ("f/d/x", False):
        w.put(w.ann, name)
        command = c.SetStat(w.ann, path(name), c.Attrs(mode=0o644))
        assert w.machine.senders.is_redundant(command, w.now_ms) is is_redundant


def test_a_hold_blocks_an_open_upload_a_parent_rename_and_the_removal_of_its_user(w):
    w.ok(c.Mkdir(w.ann, path("d")))
    upload = w.begin(w.ann, "d/x")["upload"]
    w.publish(w.ann, upload, goes_on=True)
    w.ok(r.HoldAdd("h", "/ann/d/x"))
    for command in (c.Publish(w.ann, upload, content(1), w.placement), w.rename("d", "e"), c.UserRemove("ann")):
        w.denied(command)
    w.release("h")
    w.ok(c.UserRemove("ann"))


def test_one_administrator_cannot_act_as_two_keepers(w):
    def accept(password_hash):
        w.ok(a.AdminInvite("eve", password_hash, 1000, True))
        w.ok(a.AdminSignIn("eve", w.index, w.now_ms // 30_000, password_hash, "", password_hash, b"seed"))

    w.ok(a.AdminAdd("eve", "admin"))
    assert w.refused(r.KeepersSet(("eve", "token:one"))) == Code.NOT_FOUND
    accept("hers")
    w.token("mine", "admin:eve")
    assert w.refused(r.KeepersSet(("eve", "token:mine"))) == Code.CONFLICT
    w.ok(r.KeepersSet(("eve", "token:one", "token:two")))
    w.ok(r.HoldAdd("h", "/:f"))
    assert not w.ok(r.HoldRelease("h", "admin:eve"))["done"]
    accept("another's")
    w.ok(c.AdminTokenRemove("two"))
    w.token("two")
    for command in (r.HoldRelease("h", ONE), r.KeepersSet(("token:one", "token:mine"), ONE)) * 2:
        assert not w.ok(command)["done"]
    for actor in ("admin:eve", TWO, "admin token mine", "local administrator", "administrator by token"):
        w.denied(r.HoldRelease("h", actor))
    assert w.refused(r.HoldAdd("i", "/:g")) == w.refused(r.RetentionSet("/:g", write_once_s=1)) == Code.CONFLICT


def test_shortening_write_once_needs_matching_unexpired_requests_from_two_keepers(w):
    def ask(seconds, actor):
        return w.ok(r.RetentionSet("/:f", write_once_s=seconds, actor=actor))["done"]

    w.policy(write_once_s=9)
    w.denied(r.RetentionSet("/:f", **OFF))
    assert not ask(5, ONE) and not ask(1, TWO)
    w.ok(r.RequestCancel(w.index))
    assert not ask(1, ONE)
    w.wait(7 * 24 * HOUR)
    assert not ask(1, TWO) and ask(1, ONE)


@pytest.mark.parametrize("jumps", [[YEAR_MS], [-YEAR_MS], [YEAR_MS, -YEAR_MS], [-60_000, 60_000] * 70])
def test_a_clock_jump_neither_skips_nor_stalls_a_retention_period(w, jumps):
    w.policy(expire_s=HOUR, write_once_s=HOUR)
    w.put(w.ann, "f/d/x")
    for jump in jumps:
        w.now_ms += jump
        w.settle()
    w.wait(HOUR - 601)
    w.denied(c.Remove(w.ann, path("f/d/x")))
    w.wait(601)
    assert w.names("f/d") == [] and w.last()["outcome"] == "expired"


def test_existing_files_expire_in_bounded_steps_regardless_of_client_timestamps(w):
    for number in range(FILES_AT_ONCE + 5):
        w.put(w.ann, f"f/d/{number}")
    w.wait(HOUR + 1)
    w.publish(w.ann, w.begin(w.ann, "f/d/new")["upload"], attrs=c.Attrs(atime=1, mtime=1))
    w.ok(r.RetentionSet("/:f", expire_s=HOUR))
    w.ok(r.RetentionStep(*w.ok(RetentionTick())["due"]))
    assert len(w.names("f/d")) == 6
    w.settle()
    assert w.names("f/d") == [b"new"]


def test_archiving_preserves_paths_and_links_overwrites_nothing_and_retries_if_blocked(w):
    w.policy(expire_s=60, archive="/:g")
    assert w.refused(r.RetentionSet("/:g", expire_s=1, archive="/:f")) == Code.INVALID
    w.denied(change("remove folder g"))
    w.ok(c.Mkdir(w.ann, path("e")))
    w.put(w.ann, "e/x")
    w.ok(w.rename("e", "f/d/e"))
    w.ok(c.Link(w.ann, path("f/d/e/x"), path("f/d/e/y")))
    w.put(w.ann, "g/d")
    w.wait(HOUR)
    assert w.kinds(kind="retention", path="/:f/d/e/x") == ["retention"] and w.machine.retention.overdue()
    w.ok(c.Remove(w.ann, path("g/d")))
    w.wait(HOUR)
    version = w.put(w.ann, "f/d/e/x")["version"]
    w.wait(60)
    assert w.names("g/d/e") == [b"x", b"x.%d" % version, b"y"]
    assert (w.stored("folder f"), w.stored("folder g")) == ((0, 0), (2, 20))


def test_sweep_repair_and_check_include_versions_and_trash_until_they_are_purged(w):
    w.switch_off_trash()

    def known():
        with closing(open_reader(w.file)) as reader:
            found = sorted(one.size for page in all_contents(reader) for _, one in page)
        assert found == [one.size for _, one in w.machine.browser.contents.manifests_since(0, 9)]
        return found

    w.policy(versions=1, trash_s=HOUR)
    for size in (1, 2, 3, 4):
        w.put(w.ann, "f/x", size)
    assert known() == [1, 2, 3, 4]
    for most, left in ((5, [2, 3, 4]), (1, [3, 4])):
        w.policy(max_kept_bytes=most)
        assert known() == left
    w.policy(**OFF)
    w.wait(24 * HOUR)
    assert known() == [4] and not w.machine.retention.is_in_use()


def test_files_in_a_moved_directory_come_under_the_policy_of_its_new_folder(w):
    w.policy(expire_s=60)
    w.policy("/:g", expire_s=HOUR)
    w.put(w.ann, "f/d/x")
    w.ok(w.rename("f/d", "g/d"))
    w.wait(HOUR - 1)
    assert w.names("g/d") == [b"x"]
    w.wait(1)
    assert w.names("g/d") == []

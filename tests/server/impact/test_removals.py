"""What the removal of a user, group, folder or rule, and expiry, do to each kind of data."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import HeldDecide, HeldVerdict, ScreenedPublish
from raftmft.core.levels import EVENT_ORDER
from raftmft.core.outcome import Code
from raftmft.core.retention import commands as rc
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.rules.commands import RuleSet
from tests.support.core.machine_world import content, path
from tests.support.core.retention_world import HOUR, Keeps
from tests.support.core.rules_world import Ruled
from tests.support.core.tenant_world import change

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]

SIZES = {"file": 1, "version": 2, "trash": 3, "held file": 4, "event": 5, "partial": 6}
ALL = set(SIZES)


def hold(w, name, size=SIZES["held file"]):
    upload = w.begin(w.ann, name, truncate=True)["upload"]
    w.ok(ScreenedPublish(w.ann, upload, content(size), w.placement, "d", c.Attrs(), 0, False, Verdict()))
    return w.index


def fill(w, tree, mount):
    """ann leaves one of each kind in a tree. The event's file was deleted before there was a trash."""
    w.rule(names="event")
    w.put(w.ann, f"{mount}event", SIZES["event"])
    w.leave_alone()
    w.ok(c.Remove(w.ann, path(f"{mount}event")))
    w.policy(tree, versions=1, trash_s=48 * HOUR)
    for name, kind in (("a", "version"), ("a", "file"), ("b", "trash")):
        w.put(w.ann, mount + name, SIZES[kind])
    w.ok(c.Remove(w.ann, path(f"{mount}b")))
    w.checkpoint(w.ann, w.begin(w.ann, f"{mount}p")["upload"], SIZES["partial"])
    good = w.rule("scan", on=["inspect"], names="*.csv", groups=["all"], hold=True)
    return hold(w, f"{mount}h.csv"), good


def left(w):
    query = " UNION ".join(f"SELECT size FROM {table}" for table in ("inodes", "kept", "events", "partials"))
    sizes = {size for (size,) in w.machine._db.execute(query)}
    return {kind for kind, size in SIZES.items() if size in sizes}


def test_removing_a_user_deletes_only_its_partials_in_a_folder(r):
    fill(r, "/:f", "f/")
    r.ok(c.UserRemove("ann"))
    assert left(r) == ALL - {"partial"}


@pytest.mark.parametrize(("words", "tree", "mount"), [("user ann", "/ann", ""), ("folder f", "/:f", "f/")])
def test_removing_a_tree_needs_force_and_no_retention_policy_and_keeps_its_trash_and_events(r, words, tree, mount):
    held, good = fill(r, tree, mount)
    assert "retention policy" in r.apply(change(f"remove {words}", force=True)).rejection.text
    r.ok(rc.RetentionSet(tree, **OFF))
    assert "2 files" in r.apply(change(f"remove {words}")).rejection.text, "as apply --prune asks; one is held"
    assert left(r) == ALL
    r.do(f"remove {words}", force=True)
    r.ok(HeldVerdict(held, good))
    assert r.last()["outcome"] == "dropped: its user or folder was removed"
    assert left(r) == {"event", "file", "version", "trash"}


def test_removing_a_group_deletes_nothing_and_its_held_file_is_still_inspected(r):
    r.limit("all")
    held, good = fill(r, "/:f", "f/")
    r.do("remove group all")
    assert left(r) == ALL and r.refused(HeldVerdict(held, Verdict())) == Code.UNINSPECTED
    r.ok(HeldVerdict(held, good))
    assert r.stat("f/h.csv")["size"] == SIZES["held file"]


def test_removing_a_rule_deletes_nothing(r):
    held, _ = fill(r, "/:f", "f/")
    rules = r.machine.rules.all
    assert r.refused(RuleSet("r", "", rules["r"].version)) == Code.CONFLICT, "it has an event"
    r.ok(RuleSet("scan", "", rules["scan"].version))
    r.ok(HeldVerdict(held, Verdict()))
    assert left(r) == ALL and r.last()["kind"] == "publish"


def test_expiry_moves_a_file_and_its_versions_to_the_trash_and_touches_nothing_else(r):
    r.switch_off_trash()
    fill(r, "/:f", "f/")
    r.policy(expire_s=60)
    r.wait(HOUR)
    assert r.stat("f/a") == Code.NOT_FOUND and left(r) == ALL
    assert sorted(r.kept("/:f", trash=True)) == [SIZES[kind] for kind in ("file", "version", "trash")]


# --- held files of a removed user ------------------------------------------------------------------------------------
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_removed_users_held_file_is_inspected_published_and_delivered_as_if_the_user_were_there(r, is_replaced):
    r.grant("user ann", "drop-box", at="/f")
    r.grant("user ann", "drop-box", at="/in")
    r.do("revoke user ann", folder="f", at="/f")
    r.do("revoke group all", folder="f")
    r.policy(write_once_s=HOUR)
    r.ok(rc.HoldAdd("case", "/:f"))
    r.rule(groups=["all"])
    good = r.rule("scan", on=["inspect"], groups=["all"], hold=True)
    held = hold(r, "in/d/a")
    r.ok(c.UserRemove("ann"))
    if is_replaced:
        r.do("add user ann", max_upload_bytes=1)
    assert r.refused(HeldVerdict(held, Verdict())) == Code.UNINSPECTED
    r.ok(HeldVerdict(held, good))
    assert [r.last()[key] for key in ("kind", "user", "path", "target")] == ["publish", "ann", "/in/d/a", "/:f/d/a"]
    assert r.events() == ["upload /:f/d/a 4"] and r.stored("folder f") == (1, 4)
    assert r.machine.profiles.groups_of("ann") == []


@pytest.mark.parametrize(("directory", "seen"), [("ann", "/data/a"), ("former", "/g/former/a")])
def test_a_removed_users_held_file_is_published_in_its_subdirectory_even_if_renamed(r, directory, seen):
    r.do("grant user ann", folder="g", at="/data", path="/", rights="drop-box", subdirectory="/{user}")
    r.do("leave user ann", group="all")
    good = r.rule("scan", on=["inspect"], hold=True)
    held = hold(r, "data/a")
    r.ok(c.UserRemove("ann"))
    if directory != "ann":
        r.ok(c.Rename(r.bob, path("g/ann"), path(f"g/{directory}"), False))
    r.ok(HeldVerdict(held, good))
    assert (r.last()["path"], r.last()["target"]) == (seen, f"/:g/{directory}/a")


@pytest.mark.parametrize("outcome", ["quarantined", "released"])
def test_a_removed_users_held_file_can_be_quarantined_or_released(r, outcome):
    r.rule("scan", on=["inspect"], hold=True, quarantine="g")
    held = hold(r, "f/a")
    r.ok(c.UserRemove("ann"))
    r.ok(HeldDecide(held, True) if outcome == "released" else HeldVerdict(held, Verdict((), "scan", "a virus")))
    assert (r.stored("folder f")[0], r.stored("folder g")[0]) == ((1, 0) if outcome == "released" else (0, 1))


def test_a_removed_users_file_held_since_before_the_upgrade_is_inspected_and_published():
    class AtLevel6(Ruled):
        def rise(self):
            super().rise(EVENT_ORDER)

    w = AtLevel6(":memory:")
    good = w.rule("scan", on=["inspect"], groups=["all"], hold=True)
    held = hold(w, "f/a")
    Keeps.rise(w)
    w.ok(c.UserRemove("ann"))
    assert w.refused(HeldVerdict(held, Verdict())) == Code.UNINSPECTED
    w.ok(HeldVerdict(held, good))
    assert w.stat("f/a", "bob")["size"] == 4
    w.machine.close()

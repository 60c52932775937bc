"""A restore puts a tree back exactly as it was, or reports each entry for which it cannot."""

import random
import sqlite3
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.command import FULL_BACKUPS, RELEASE_0_6
from raftmft.core.fs.namespace import DIRECTORY, FILE, PERMISSION_BITS, SERVER_TIME
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.retention.restore import handlers, planner
from raftmft.core.retention.restore.entries import RestoreRequest
from raftmft.core.retention.restore.past import PastTree, history_since_ms
from raftmft.core.retention.restore.plan import RestorePlan
from raftmft.core.state import Refuse
from raftmft.wire.commands import decode_envelope, encode_envelope
from tests.support.core.machine_world import content, path
from tests.support.core.retention_world import HOUR
from tests.support.core.rules_world import Ruled
from tests.support.core.tenant_world import change
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

DAY = 24 * HOUR


def moment(w):
    """Returns a time that is after all changes so far, and before all later ones."""
    w.now_ms += 2
    return w.now_ms - 1


def tree_of(w, where="/:f"):
    return w.machine.browser.locate(where)[1]


def snapshot(w, where="/:f"):
    found = {}
    todo = [((), tree_of(w, where).home)]
    while todo:
        above, parent = todo.pop()
        for name, inode, kind, mode, mtime, *rest in w.machine._db.execute(
            "SELECT name, id, i.kind, mode, mtime, size, ids, target FROM dentries JOIN inodes i ON id = inode "
            "WHERE parent = ?",
            (parent,),
        ).fetchall():
            client_mtime = None if mode & SERVER_TIME else mtime  # a restore keeps no other
            mode &= PERMISSION_BITS
            found[(*above, name)] = (kind, mode) if kind == DIRECTORY else (kind, mode, client_mtime, *rest)
            todo.append(((*above, name), inode))
    return found


class Restore:
    """Plans like the node does. With `is_from_backup`, the entries come from the tree /:g as it is."""

    def __init__(self, w, time_ms, where="/:f", *, is_from_backup=False, is_recursive=True, **options):
        self.w = w
        self.plan = RestorePlan(sqlite3.connect(":memory:"))
        db = w.machine._db
        _, view, names = w.machine.browser.locate("/:g" if is_from_backup else where)
        entries = PastTree(db, sqlite3.connect(":memory:"), view.uid, view.home, time_ms).entries(names)
        self.plan.add_wanted(one._replace(reference=0, version=0) if is_from_backup else one for one in entries)
        made = planner.Planner(db, self.plan, RestoreRequest(where, time_ms, is_recursive=is_recursive, **options), "T")
        made.compare()
        made.check_limits()
        self.places = made.places
        self.steps = self.plan.listed(0, 10_000)
        self.problems = {step.path: step.problem for step in self.steps if step.problem}
        self.actions = {b"/".join(step.path).decode(): step.problem or step.action for step in self.steps}

    def commands(self):
        step = None
        while page := self.plan.runnable(step):
            random.Random(0).shuffle(shuffled := list(page))
            yield from (self.places.command(one, wanted, self.w.placement) for one, wanted, _ in shuffled)
            step = page[-1][0]

    def run(self):
        for command in self.commands():
            assert self.w.ok(decode_envelope(encode_envelope(c.Envelope(command))).command) == {}
        return self.actions


def act(w, rng):
    def name():
        return "/".join([rng.choice("ffffg"), *rng.choices(["d", "e", "\x01", "d.x"], k=rng.choice([1, 1, 2, 2, 3]))])

    verb = rng.choice("ppppmmmrrrrxxdlhst")
    one = path(name())
    other = path(name())
    if verb == "p" and (begun := w.apply(c.BeginUpload(w.ann, one, truncate=True))).ok:
        upload = begun.value["upload"]
        w.apply(c.Publish(w.ann, upload, content(rng.choice([0, 5, 5, 9, 30]), rng.randrange(256)), w.placement))
        w.apply(c.EndUpload(w.ann, upload))
    elif verb == "t":
        w.wait(rng.choice([1, 1, 1500]))
    elif verb != "p":
        w.apply(
            {
                "m": c.Mkdir(w.ann, one),
                "r": c.Rename(w.ann, one, other, True),
                "x": c.Remove(w.ann, one),
                "d": c.Rmdir(w.ann, one),
                "l": c.Symlink(w.ann, one, b"d"),
                "h": c.Link(w.ann, one, other),
                "s": c.SetStat(w.ann, one, c.Attrs(mode=rng.randrange(512), atime=1, mtime=rng.randrange(9))),
            }[verb]
        )
    w.now_ms += rng.choice([0, 1, 1000])


@pytest.mark.parametrize("seed", range(scaled(4, 8)))
def test_random_changes_are_undone_and_the_plan_predicts_every_outcome(seed):
    w = Ruled(":memory:")
    rng = random.Random(seed)
    is_all_kept = seed % 2 == 0
    w.policy(**({"versions": 2, "trash_s": 9 * DAY} if is_all_kept else {"versions": 1, "trash_s": 600}))
    w.policy("/:g", trash_s=600 * (seed % 3))
    if not is_all_kept:
        w.do("set folder f", quota_bytes=90, max_directories=7)
    moments = []
    for _ in range(6):
        for _ in range(50):
            act(w, rng)
        moments.append((moment(w), snapshot(w)))
        time_ms, wanted = rng.choice(moments)
        before = snapshot(w)
        other = snapshot(w, "/:g")
        restore = Restore(w, time_ms)
        restore.run()
        after = snapshot(w)
        assert not (is_all_kept and restore.problems) and snapshot(w, "/:g") == other
        for name in wanted.keys() | after.keys():
            assert after.get(name) in ((before.get(name), None) if name in restore.problems else (wanted.get(name),))
        if not restore.problems:
            assert Restore(w, time_ms).steps == []
        moments.append((moment(w), after))
    assert [w.stored("folder f")] == w.machine._db.execute(
        "SELECT count(*), total(size) FROM inodes WHERE uid = ? AND kind = ?", (tree_of(w).uid, FILE)
    ).fetchall()
    assert w.replayed().digest() == w.machine.digest()


def test_content_that_is_not_kept_is_reported_and_no_other_version_takes_its_place(r):
    r.switch_off_trash()
    r.policy(versions=1)
    r.put(r.ann, "f/a", 1)
    r.put(r.ann, "f/gone", 1, seed=2)
    then = moment(r)
    for command in (r.rename("f/gone", "f/gone.locked"), c.Remove(r.ann, path("f/gone.locked"))):
        r.ok(command)
    for size in (2, 3):
        r.put(r.ann, "f/a", size)
    r.wait(2 * HOUR)
    assert Restore(r, then).run() == {"a": handlers.NOT_KEPT, "gone": handlers.NOT_KEPT}
    assert r.stat("f/a")["size"] == 3


def test_files_that_a_rule_has_moved_or_a_policy_has_archived_come_back(r):
    r.policy(trash_s=DAY, expire_s=HOUR, archive="/:g")
    r.put(r.ann, "f/d/old", 1)
    r.rule()
    r.put(r.ann, "f/taken", 2)
    then = moment(r)
    wanted = snapshot(r)
    r.act(r.due()[0], "move", "/ann/taken")
    r.wait(2 * HOUR)
    assert Restore(r, then).run() == {"d/old": "create", "taken": "create"} and snapshot(r) == wanted
    assert r.stat("f/taken")["mtime"] == r.now_ms // 1000
    assert Restore(r, then).steps == []


def test_the_history_of_a_policy_from_an_earlier_level_begins_after_the_upgrade(world):
    world.rise(FULL_BACKUPS - 1)
    tree = world.user()
    world.ok(c.RetentionSet("/ann", trash_s=DAY))
    world.put(world.login(), "a")
    moment(world)
    world.rise(RELEASE_0_6)
    assert history_since_ms(world.machine._db, tree) is None
    world.ok(c.RetentionTick())
    assert history_since_ms(world.machine._db, tree) == world.now_ms
    then = moment(world)
    world.ok(c.Rename(world.login(), path("a"), path("b"), True))
    assert Restore(world, then, "/ann").run() == {"a": "create", "b": "remove"}


def test_without_a_trash_newer_files_stay_and_nothing_is_destroyed_unless_that_is_requested(r):
    r.switch_off_trash()
    for name, size in (("g/a", 1), ("f/a", 2), ("f/d/new", 3)):
        r.put(r.ann, name, size)
    assert Restore(r, moment(r), is_from_backup=True).run() == {
        "a": handlers.WOULD_BE_LOST,
        "d": "leave",
        "d/new": "leave",
    }
    restore = Restore(r, moment(r), is_from_backup=True, overwrite=True, delete_newer=True)
    put, remove, _ = restore.commands()
    assert restore.plan.totals()["permanent"] == 2
    assert [r.refused(replace(one, may_destroy=False)) for one in (put, remove)] == [Code.CONFLICT] * 2
    assert r.refused(replace(put, placement=r.placement + 1)) == Code.STALE_PLACEMENT
    restore.run()
    assert snapshot(r) == snapshot(r, "/:g")


def test_protected_and_busy_files_are_reported_and_can_be_restored_elsewhere(r):
    r.policy(trash_s=DAY)
    names = ("held", "busy", "free")
    for name in names:
        r.put(r.ann, f"f/{name}", 1)
    then = moment(r)
    for name in names:
        r.put(r.ann, f"f/{name}", 2)
    earlier = list(Restore(r, then).commands())
    r.ok(c.HoldAdd("case", "/:f/held"))
    r.begin(r.ann, "f/busy")
    assert Restore(r, then).run() == {"held": planner.HELD, "busy": handlers.BUSY, "free": "replace"}
    assert not any(r.apply(command).ok for command in earlier)
    r.put(r.ann, "g/free", 7)
    r.put(r.ann, "g/other", 7)
    assert Restore(r, then, to="/:g").run() == {
        "held": "create",
        "busy": "create",
        "d": "create",
        "free": planner.EXISTS,
    }
    r.policy(write_once_s=DAY)
    assert Restore(r, moment(r), "/:g/other", to="/:f/free", overwrite=True).run() == {"": planner.WRITE_ONCE}


def test_a_restore_pins_the_trash_that_its_own_removals_would_evict(r):
    r.policy(trash_s=DAY, max_kept_bytes=15)
    r.put(r.ann, "f/a", 10)
    then = moment(r)
    tree = tree_of(r).uid
    r.ok(c.Remove(r.ann, path("f/a")))
    r.put(r.ann, "f/a.locked", 10, seed=2)
    assert Restore(r, then).actions == {"a": "create", "a.locked": planner.OVER_LIMIT}
    remove, put = Restore(r, then, overwrite=True).commands()
    r.ok(c.RestoreRecord("started", pin=(tree,)))
    r.ok(remove)
    r.wait(HOUR)
    r.ok(put)
    r.ok(c.RestoreRecord("finished", unpin=(tree,)))
    r.settle()
    assert r.kept("/:f", trash=True) == [10]
    assert r.refused(replace(put, path="/:f/b")) == Code.NOT_FOUND


def test_a_restored_file_is_inspected_unless_it_passed_before_and_triggers_no_rule(r):
    r.policy(trash_s=DAY)
    r.put(r.ann, "f/a", 1)
    then = moment(r)
    r.ok(c.Remove(r.ann, path("f/a")))
    r.rule("scan", on=("inspect",), folders=["f"])
    good = c.Verdict((r.index,))
    r.rule()
    restore = Restore(r, then)
    (put,) = restore.commands()
    assert restore.steps[0].is_inspected and r.refused(put) == Code.UNINSPECTED
    assert r.ok(replace(put, verdict=c.Verdict((), "scan", "a virus"))) == {"refused": "refused by scan: a virus"}
    assert r.stat("f/a") == Code.NOT_FOUND
    r.ok(replace(put, verdict=good))
    then = moment(r)
    r.ok(c.Remove(r.ann, path("f/a")))
    assert Restore(r, then).run() == {"a": "create"} and not r.events()


@pytest.mark.parametrize(
    ("where", "options", "code"),
    [
        ("/:f/typo", {}, Code.NOT_FOUND),
        ("/:f/d", {"is_recursive": False}, Code.IS_A_DIRECTORY),
        ("/:f/d/a", {}, Code.NOT_A_DIRECTORY),
        ("/:f/d/a", {"to": "/:f/e", "overwrite": True}, Code.IS_A_DIRECTORY),
    ],
)
def test_a_request_that_is_probably_a_mistake_is_refused_and_no_link_is_followed(r, where, options, code):
    r.policy(trash_s=DAY)
    r.put(r.ann, "f/d/a", 1)
    then = moment(r)
    r.ok(r.rename("f/d", "f/e"))
    r.ok(c.Symlink(r.ann, path("f/d"), b"e"))
    with pytest.raises(Refuse) as refusal:
        Restore(r, then, where, **options)
    assert refusal.value.rejection.code == code


def test_the_history_covers_its_period_survives_a_clock_jump_and_ends_with_the_policy(r):
    r.switch_off_trash()

    def rows():
        r.now_ms += 61_000
        r.settle()
        return r.machine._db.execute("SELECT count(*) FROM past_names").fetchone()[0]

    r.policy(trash_s=DAY)
    began = r.now_ms
    tree = tree_of(r).uid
    moment(r)
    r.put(r.ann, "f/a", 1)
    r.now_ms += 1000 * 400 * DAY
    r.put(r.ann, "f/b", 1)
    assert history_since_ms(r.machine._db, tree) == began and [rows(), rows()] == [2, 1]
    assert began < history_since_ms(r.machine._db, tree) < began + 1000 * HOUR
    r.policy(**OFF)
    assert rows() == 0 and history_since_ms(r.machine._db, tree) is None
    r.ok(change("remove folder f", force=True))


def test_the_files_of_a_renamed_user_return_to_the_new_subdirectory(r):
    r.policy(trash_s=DAY)
    r.do("grant user ann", folder="f", at="/own", path="/", rights="all", subdirectory="/{user}")
    r.put(r.login(), "own/a")
    before = moment(r)
    r.ok(c.Remove(r.ann, path("own/a")))
    r.ok(c.UserRename("ann", r.machine.users.get("ann").uid, "zoe"))
    assert list(Restore(r, before).run()) == ["zoe/a"]

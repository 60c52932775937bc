"""No restore returns an erased or recalled file, and every restore returns all others."""

import sqlite3
from contextlib import closing
from itertools import count

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_6
from raftmft.core.erasure.exclusions import EXCLUDED
from raftmft.core.fs.namespace import DIRECTORY
from raftmft.core.outcome import Code
from raftmft.core.recalls.queries import AT_ONCE
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.retention.restore.entries import RestoreRequest
from raftmft.core.retention.restore.past import PastTree
from raftmft.core.retention.restore.plan import RestorePlan
from raftmft.core.retention.restore.planner import Planner
from raftmft.core.state import Refuse
from raftmft.repository.excluded import excluded_entries
from raftmft.repository.trees import StateTrees
from raftmft.server.offline.comparison import erased_files
from raftmft.wire.commands import decode_envelope, encode_envelope
from tests.support.core import inspections
from tests.support.core.machine_world import World, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]
TRASH_S = 600


class Site:
    """The home of ann, which has a short trash. A second passes after each change."""

    def __init__(self, world, folder):
        self.world = world
        self.machine = world.machine
        self._files = (folder / f"snapshot {number}.db" for number in count())
        world.policy("/ann", trash_s=TRASH_S)

    def do(self, command):
        self.world.ok(command)
        self.world.now_ms += 1000

    def put(self, name, size):
        """Each size is another content."""
        self.world.put(self.world.ann, name, size, size)
        self.world.now_ms += 1000

    def mkdir(self, name):
        self.do(c.Mkdir(self.world.ann, path(name)))

    def rename(self, old, new):
        self.do(c.Rename(self.world.ann, path(old), path(new), True))

    def delete(self, name):
        self.do(c.Remove(self.world.ann, path(name)))

    def purge_trash(self):
        self.world.wait(2 * TRASH_S)
        assert self.machine.catalog.rows("SELECT * FROM kept") == []

    def snapshot(self):
        """Returns the file of a copy of the state."""
        file = next(self._files)
        with closing(sqlite3.connect(file)) as db:
            self.machine._db.backup(db)
        self.world.now_ms += 1000
        return file

    def left_out(self, snapshot):
        """Returns the current files and links of a snapshot that are excluded now."""
        with closing(StateTrees(snapshot)) as state:
            entries = excluded_entries(state, self.machine.exclusions)
            return [one.path for one in entries if one.inode and one.kind != DIRECTORY]

    def plan(self, time_ms, where="/ann"):
        """Returns the action for each path of a restore from the history, and its commands."""
        db = self.machine._db
        plan = RestorePlan(sqlite3.connect(":memory:"))
        _, view, names = self.machine.browser.locate(where)
        plan.add_wanted(PastTree(db, sqlite3.connect(":memory:"), view.uid, view.home, time_ms).entries(names))
        planner = Planner(db, plan, RestoreRequest(where, time_ms, is_recursive=True), "then")
        planner.compare()
        actions = {b"/".join(step.path).decode(): step.problem or step.action for step in plan.listed(0, 100)}
        return actions, [planner.places.command(step, wanted) for step, wanted, _ in plan.runnable(None)]


@pytest.fixture
def site(w, tmp_path):
    return Site(w, tmp_path)


@pytest.fixture(params=["erase", "recall"])
def take(request, site):
    return getattr(site.world, request.param)


async def test_a_file_stays_excluded_under_its_former_name_after_its_trash_has_expired(site, take):
    site.put("old name", 10)
    site.put("other", 11)
    snapshot = site.snapshot()
    site.rename("old name", "a")
    await take("/ann/a")
    site.machine = site.world.copied(":memory:").machine
    site.machine._db.execute("DELETE FROM kept")
    assert site.left_out(snapshot) == ["/ann/old name"]


async def test_a_file_stays_excluded_after_its_user_was_renamed_or_removed(site, take):
    site.put("a", 10)
    snapshot = site.snapshot()
    await take("/ann/a")
    site.do(c.UserRename("ann", site.machine.users.get("ann").uid, "anne"))
    assert site.left_out(snapshot) == ["/ann/a"]
    site.do(c.RetentionSet("/anne", **OFF))
    site.do(c.UserRemove("anne"))
    assert site.left_out(snapshot) == ["/ann/a"]


async def test_a_restored_file_is_recognized_in_a_snapshot_from_before_its_restore(site, take):
    site.put("a", 10)
    site.do(c.SetStat(site.world.ann, path("a"), c.Attrs(atime=5, mtime=5)))
    snapshot = site.snapshot()
    site.delete("a")
    site.do(c.FileRestore("/ann/a", to="/ann/b"))
    site.purge_trash()
    await take("/ann/b")
    assert site.left_out(snapshot) == ["/ann/a"]


async def test_a_later_upload_of_the_same_content_and_a_copy_are_not_excluded(site, take):
    site.put("a", 10)
    site.put("copy", 10)
    before = site.snapshot()
    await take("/ann/a")
    site.world.now_ms += 1000
    site.put("a", 10)
    after = site.snapshot()
    site.delete("a")
    site.delete("copy")
    site.world.wait(2 * TRASH_S)
    assert site.left_out(before) == ["/ann/a"]
    assert site.left_out(after) == []


async def test_an_erasure_excludes_older_versions_that_only_snapshots_have(site):
    site.mkdir("in")
    site.put("in/replaced", 10)
    site.put("in/overwritten", 11)
    snapshot = site.snapshot()
    site.rename("in", "inbox")
    site.put("inbox/temporary", 12)
    site.rename("inbox/temporary", "inbox/replaced")
    site.put("inbox/overwritten", 13)
    site.rename("inbox/overwritten", "moved")
    site.purge_trash()
    await site.world.erase("/ann/inbox/replaced")
    await site.world.erase("/ann/moved")
    assert site.left_out(snapshot) == ["/ann/in/overwritten", "/ann/in/replaced"]


async def test_a_recall_does_not_exclude_the_earlier_files_of_its_path(site):
    site.put("orders", 10)
    snapshot = site.snapshot()
    site.put("orders", 11)
    site.purge_trash()
    await site.world.recall("/ann/orders")
    assert site.left_out(snapshot) == []


async def test_an_erased_directory_excludes_its_former_files_except_those_that_moved_out(site):
    site.mkdir("doe")
    site.mkdir("doe 2")
    for size, name in enumerate(["doe/deleted", "doe/misfiled", "doe 2/other"], 10):
        site.put(name, size)
    snapshot = site.snapshot()
    site.delete("doe/deleted")
    site.delete("doe 2/other")
    site.rename("doe/misfiled", "misfiled")
    site.rename("doe", "smith")
    site.purge_trash()
    await site.world.erase("/ann/smith", recursive=True)
    assert site.left_out(snapshot) == ["/ann/doe/deleted"]


async def test_only_an_erasure_excludes_a_file_in_the_tree_that_it_came_from(site):
    site.put("f/erased", 10)
    site.put("f/recalled", 11)
    snapshot = site.snapshot()
    site.rename("f/erased", "erased")
    site.rename("f/recalled", "recalled")
    await site.world.erase("/ann/erased")
    await site.world.recall("/ann/recalled")
    assert site.left_out(snapshot) == ["/:f/erased"]


async def test_a_file_that_was_moved_to_the_right_partner_is_not_excluded_there(site):
    site.put("a", 10)
    await site.world.recall("/ann/a", to="/ann/b")
    snapshot = site.snapshot()
    site.delete("b")
    site.world.wait(2 * TRASH_S)
    assert site.left_out(snapshot) == []


async def test_a_restore_to_a_time_lists_what_it_leaves_out_and_keeps_the_newer_file_there(site, take):
    site.put("a", 10)
    site.put("b", 11)
    time_ms = site.world.now_ms - 1
    await take("/ann/a")
    site.put("a", 12)
    site.delete("b")
    assert site.plan(time_ms)[0] == {"a": "omit", "b": "create"}
    with pytest.raises(Refuse, match=EXCLUDED):
        site.plan(time_ms, "/ann/a")


async def test_a_file_that_is_recalled_after_the_plan_is_refused(site):
    site.put("a", 10)
    time_ms = site.world.now_ms - 1
    version = site.world.stat("a")["version"]
    site.delete("a")
    (put,) = site.plan(time_ms)[1]
    await site.world.recall("/ann/a", version=version)
    assert site.world.refused(decode_envelope(encode_envelope(c.Envelope(put))).command) == Code.CONFLICT


async def test_a_recalled_file_that_an_administrator_has_restored_stays(site):
    site.put("a", 10)
    time_ms = site.world.now_ms - 1
    await site.world.recall("/ann/a")
    site.do(c.FileRestore("/ann/a"))
    assert site.plan(time_ms)[0] == {}


def test_a_recall_from_before_the_upgrade_counts_before_and_after_it(tmp_path):
    world = World(":memory:")
    world.rise(RELEASE_0_6)
    world.user("ann")
    world.put(world.login(), "a")
    file = world.stat("a")
    snapshot = tmp_path / "snapshot.db"
    world.copied(snapshot).machine.close()
    world.ok(c.FileRecall("/ann/a", file["id"], file["version"]))
    with closing(StateTrees(snapshot)) as state:
        assert [one.path for one in excluded_entries(state, world.machine.exclusions)] == ["/ann/a"]
        world.rise()
        world.machine._db.execute("DELETE FROM kept")
        assert [one.path for one in excluded_entries(state, world.machine.exclusions)] == ["/ann/a"]


async def test_a_restored_cluster_repeats_the_erasures_and_recalls(site):
    site.mkdir("doe")
    for size, name in enumerate(["doe/a", "doe/a", "doe/deleted", "wrong", "other"], 10):
        site.put(name, size)
    site.delete("doe/deleted")
    restored = site.world.copied(":memory:")
    snapshot = site.snapshot()
    await site.world.erase("/ann/doe", recursive=True)
    await site.world.recall("/ann/wrong", to="/bob")
    found = erased_files.compare(snapshot, site.snapshot())
    for command in found.commands:
        restored.ok(decode_envelope(encode_envelope(c.Envelope(command))).command)
    assert restored.machine.catalog.rows("SELECT path FROM kept") == [("/wrong",)]
    assert {b"doe", b"wrong", b"other"} & set(restored.names()) == {b"other"}
    assert restored.users_trash() == []
    assert set(site.machine.exclusions.rows()) <= set(restored.machine.exclusions.rows())
    assert found.done == [
        "Erased again before any client can log in: /ann/doe/a, /ann/doe/deleted.",
        "Removed again before any client can log in: /ann/wrong.",
    ]


async def restored_after(site, change):
    """Returns a cluster that is restored from a snapshot before the change, with the record from after it."""
    restored = site.world.copied(":memory:")
    snapshot = site.snapshot()
    await change()
    for command in erased_files.compare(snapshot, site.snapshot()).commands:
        restored.ok(command)
    return restored


async def test_a_restored_cluster_repeats_what_needs_several_steps(site, take):
    site.world.rule(on=["download"])
    site.put("a", 10)
    for _ in range(AT_ONCE + 1):
        site.world.read("a", site.world.ann)
    restored = await restored_after(site, lambda: take("/ann/a"))
    assert b"a" not in restored.names()


async def test_a_restored_cluster_erases_what_was_still_unfinished_in_the_snapshot(site):
    world = site.world
    site.mkdir("doe")
    interrupted = world.login()
    for name, size in (("doe/partial", 11), ("other", 12)):
        world.checkpoint(interrupted, world.begin(interrupted, name)["upload"], size)
    site.do(c.SessionKill(interrupted))
    inspections.rule(world, hold=True)
    inspections.hold(world, "doe/pending")
    world.now_ms += 1000
    restored = await restored_after(site, lambda: world.erase("/ann/doe", recursive=True))
    assert [content.size for _, content in restored.machine.browser.contents.manifests_since(0, 100)] == [12]
    assert b"doe" not in restored.names()


async def test_a_restored_cluster_names_the_erased_files_that_a_hold_protects_in_it(site):
    site.put("a", 10)
    site.do(c.HoldAdd("case", "/ann/a"))
    snapshot = site.snapshot()
    site.world.release("case")
    await site.world.erase("/ann/a")
    found = erased_files.compare(snapshot, site.snapshot())
    assert (found.done, ["/ann/a. End that protection" in line for line in found.left]) == ([], [True])


async def test_each_lookup_in_the_record_uses_an_index(site):
    site.put("a", 10)
    await site.world.erase("/ann/a")
    db = site.machine._db
    queries = []
    db.set_trace_callback(queries.append)
    exclusions = site.machine.exclusions
    exclusions.find(c.Provenance(1000, "/a", 0, (1, 2), 3, "digest", 10, 4))
    exclusions.has_file(1000, "/a", 4, "")
    exclusions.last_erasure_ms()
    db.set_trace_callback(None)
    steps = [(query, row[-1]) for query in queries for row in db.execute(f"EXPLAIN QUERY PLAN {query}")]
    assert [query for query, step in steps if step.startswith("SCAN") or step.endswith("(origin=?)")] == []

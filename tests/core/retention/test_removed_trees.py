"""The trash of a removed home or folder, and why an entry is in a trash."""

from contextlib import closing

import pytest

from raftmft.core import commands as c
from raftmft.core.fs import tree_removal
from raftmft.core.identity import plans
from raftmft.core.identity.access.fields import Change
from raftmft.core.identity.commands import PlanStart, PlanStep
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import FileRestore
from raftmft.core.state import Refuse
from raftmft.repository import extract
from raftmft.repository.trees import StateTrees
from tests.support.core.machine_world import path
from tests.support.core.retention_world import HOUR, Keeps

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def template():
    world = Keeps(":memory:")
    world.ok(c.ConfigSet("trash.default_s", str(HOUR)))
    return world


@pytest.fixture
def world(template):
    return template.copied(":memory:")


def trash(world, where, key="size"):
    """Maps the paths within the tree to a field of their latest entry."""
    rows = world.machine.retention.trash_store.kept(where, trash=True, after=0, limit=1000)
    return {row["path"].split("/", 2)[2]: row[key] for row in sorted(rows, key=lambda row: row["at"])}


def addresses(world, where):
    return [policy.path for policy in world.machine.namespace.removed_trees.named(where)]


def delete(world, name, size):
    world.put(world.ann, name, size)
    world.ok(c.Remove(world.ann, path(name)))


@pytest.mark.parametrize("names_at_once", [1, 2, 1000])
@pytest.mark.parametrize(("owner", "mount", "root"), [("user ann", "", "/ann"), ("folder g", "g/", "/:g")])
def test_a_removal_keeps_every_name_of_every_file_under_its_path(world, monkeypatch, names_at_once, owner, mount, root):
    monkeypatch.setattr(tree_removal, "NAMES_AT_ONCE", names_at_once)
    for directory in ("b", "b/c", "b/empty"):
        world.ok(c.Mkdir(world.ann, path(mount + directory)))
    files = {"a": 1, "b/a": 2, "b/c/a": 3, "b/d": 4, "z": 5}
    for name, size in files.items():
        world.put(world.ann, mount + name, size)
    for name in ("a2", "b/c/a3"):
        world.ok(c.Link(world.ann, path(mount + "a"), path(mount + name)))
    world.do(f"remove {owner}", force=True)
    assert trash(world, root) == files | {"a2": 1, "b/c/a3": 1}
    assert set(trash(world, root, "cause").values()) == {"removed"}
    assert world.machine.retention.policies.get(world.machine.retention.trash_store.locate(root).tree).kept_bytes == 17


def test_a_step_is_bounded_and_a_directory_without_a_path_is_moved_up(world, monkeypatch):
    monkeypatch.setattr(tree_removal, "NAMES_AT_ONCE", 2)
    monkeypatch.setattr(tree_removal, "MAX_PATH_BYTES", 2)
    world.ok(c.Mkdir(world.ann, path("f/d/deep")))
    for name in ("a", "b", "c", "d/deep/e"):
        world.put(world.ann, f"f/{name}", 1)
    steps = plans.encode([Change("remove", "folder", "f", {"force": True})], lambda change: 1_000_000)
    world.ok(PlanStart("plan", 0, b"\n".join(steps), ""))
    world.ok(PlanStep("plan"))
    assert list(trash(world, "/:f")) == ["a", "b"]
    while not world.ok(PlanStep("plan"))["finished"]:
        pass
    assert [name.partition("-")[0] for name in trash(world, "/:f")] == ["a", "b", "c", "removed"]


def test_the_trash_is_purged_after_its_period_and_leaves_no_rows(world):
    world.policy("/:f", versions=2)
    for size in (1, 2):
        world.put(world.ann, "f/a", size)
    world.ok(world.rename("f/a", "f/b"))
    world.ok(c.RetentionSet("/:f", versions=0))
    world.do("remove folder f", force=True)
    tree = world.machine.retention.trash_store.locate("/:f").tree
    world.ok(c.ConfigSet("trash.default_s", "1"))
    world.wait(HOUR - 60)
    assert world.kept("/:f/b") == [1, 2]
    world.wait(25 * HOUR)
    world.machine.namespace.gate.history.sweep()
    for table in ("policies", "kept", "ages", "histories", "past_names"):
        assert not world.machine.catalog.rows(f"SELECT * FROM {table} WHERE tree = ?", tree)


def test_a_folder_with_only_trash_needs_no_force_and_an_empty_one_leaves_nothing(world):
    delete(world, "f/a", 1)
    world.do("remove folder f")
    world.do("remove folder g")
    assert trash(world, "/:f", "cause") == {"a": "deleted"}
    assert addresses(world, "/:g") == []


def test_without_a_trash_the_files_are_deleted_but_earlier_trash_keeps_its_period(world):
    delete(world, "f/earlier", 1)
    world.ok(c.ConfigSet("trash.default_s", "0"))
    world.put(world.ann, "f/current", 2)
    world.do("remove folder f", force=True)
    world.wait(HOUR - 60)
    assert trash(world, "/:f") == {"earlier": 1}


def test_a_later_holder_of_the_name_has_no_part_in_the_trash(world):
    world.put(world.ann, "first", 1)
    world.do("remove user ann", force=True)
    world.user("ann")
    assert trash(world, "/ann") == {}
    assert world.apply(FileRestore("/ann/first")).rejection.code == Code.NOT_FOUND
    world.put(world.login("ann"), "second", 2)
    world.do("remove user ann", force=True)
    second, first = addresses(world, "/ann")
    assert trash(world, "/ann") == trash(world, second) == {"second": 2}
    assert trash(world, first) == {"first": 1}


def test_a_file_of_a_removed_tree_is_restored_only_to_a_given_destination(world):
    world.put(world.ann, "f/d/a", 1)
    world.do("remove folder f", force=True)
    (address,) = addresses(world, "/:f")
    world.do("add folder f")
    store = world.machine.retention.trash_store
    with pytest.raises(Refuse, match=f"raftmft file restore {address} --all --to /:f"):
        store.destination(f"{address}/d/a", "")
    assert not world.apply(FileRestore(f"{address}/d/a")).ok
    to = store.destination(f"{address}/d/a", "/:g")
    assert world.ok(FileRestore(f"{address}/d/a", to=to))["path"] == "/:g/d/a"


def test_a_backup_extracts_the_trash_of_a_removed_tree(world, tmp_path):
    world.put(world.ann, "f/a", 1)
    world.do("remove folder f", force=True)
    world.machine._db.execute("VACUUM INTO ?", (str(tmp_path / "state"),))
    with closing(StateTrees(tmp_path / "state")) as state:
        (removed,) = (one for one in extract.select(state, [], trash=True) if one.entry is None)
        assert [f"/{removed.tree.label}"] == addresses(world, "/:f")
        assert [file.path for file in state.kept(removed.tree)] == ["/a"]


def test_an_entry_says_whether_its_file_was_deleted(world):
    for name in ("moved", "moved-and-changed", "moved-and-deleted"):
        world.put(world.ann, f"f/{name}", 1)
        world.ok(world.rename(f"f/{name}", f"g/{name}"))
    world.put(world.ann, "g/moved-and-changed", 2, seed=2)
    world.ok(c.Remove(world.ann, path("g/moved-and-deleted")))
    for size in (1, 2):
        world.put(world.ann, "f/overwritten", size)
    world.ok(world.rename("f/overwritten", "f/renamed"))
    world.ok(c.Remove(world.ann, path("f/renamed")))
    delete(world, "f/a.filepart", 1)
    assert trash(world, "/:f", "cause") == {
        "moved": "superseded",
        "moved-and-changed": "deleted",
        "moved-and-deleted": "deleted",
        "overwritten": "superseded",
        "renamed": "deleted",
        "a.filepart": "temporary",
    }

"""Only an administrator can get a removed file back."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]


@pytest.mark.parametrize("terms", [{}, {"versions": 1, "trash_s": 60, "max_kept_bytes": 1}])
async def test_a_user_can_neither_see_nor_restore_a_removed_file_or_its_versions(w, terms):
    w.policy("/ann", **terms)
    versions = {w.send("a", size)["version"]: size for size in (20, 10, 20)}
    await w.recall("/ann/a", reason="wrong partner")
    assert (w.last()["user"], w.last()["outcome"]) == ("admin token one", "removed by an administrator: wrong partner")
    assert w.stored("user ann") == (0, 0)
    w.send("a", 5)
    assert w.users_trash() == w.machine.user_trash.versions(w.ann, path("a")) == []
    upload = w.begin(w.ann, "copy")["upload"]
    for version, size in versions.items():
        assert w.refused(c.CopyKept(w.ann, upload, version, content(size))) == Code.NOT_FOUND
    w.wait(7200)
    w.ok(c.FileRestore("/ann/a", to="/bob/a"))
    assert w.stat("a", "bob")["size"] == 20


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_the_copy_that_a_move_has_left_behind_is_hidden_too(w, is_deleted):
    w.send("a")
    w.ok(w.move("a", "f/a"))
    fields = {}
    if is_deleted:
        w.ok(c.Remove(w.ann, path("f/a")))
        fields["version"] = w.machine.user_trash.trash(w.ann, None, 1)[0][0].version
    await w.recall("/:f/a", **fields)
    assert w.kept("/ann", trash=True) == [10]
    assert w.users_trash() == []
    ((left_behind,),) = w.machine.catalog.rows("SELECT version FROM kept WHERE tree > 0")
    assert w.refused(c.CopyKept(w.ann, w.begin(w.ann, "loot")["upload"], left_behind, content(10))) == Code.NOT_FOUND

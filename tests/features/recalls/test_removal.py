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

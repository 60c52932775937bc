"""A recreated user or folder keeps its origin, and its files get no more trust than they had."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.namespace import FILE
from raftmft.core.identity.restored_trees import lineage_of
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content

pytestmark = pytest.mark.slow


def recreate(w, kind, name, origin=7):
    return w.ok(c.TreeRecreate(kind, name, origin, "offsite", "snapshot"))["tree"]


def test_a_new_user_with_the_name_of_a_restored_one_does_not_inherit_its_lineage(r):
    tree = recreate(r, "user", "acme")
    assert lineage_of(r.machine.catalog, "user", "acme").origin == 7
    assert r.refused(c.TreeRecreate("user", "acme", 7, "offsite", "snapshot")) == Code.EXISTS
    r.do("remove user acme")
    r.do("add user acme")
    assert lineage_of(r.machine.catalog, "user", "acme").origin not in (7, tree)
    assert r.refused(c.TreeRestored("user", "acme", tree, True, "offsite", "snapshot")) == Code.CONFLICT
    folder = recreate(r, "folder", "orders")
    assert r.machine.catalog.rows("SELECT tree FROM restored_trees") == [(folder,)]


def test_a_group_inspection_applies_to_a_user_whose_groups_are_not_restored_yet(r):
    r.rule("scan", on=["inspect"], groups=["all"])
    tree = recreate(r, "user", "acme")
    put = c.RestorePut(tree, "/acme/a", "/acme/a", FILE, 0o644, 0, tree, content(5), placement=r.placement)
    assert r.refused(put) == Code.UNINSPECTED
    r.ok(c.TreeRestored("user", "acme", tree, False, "offsite", "snapshot"))
    r.ok(put)

"""The limit on directories and links, and the bound on the work of one move."""

import random
from fnmatch import fnmatchcase

import pytest

from raftmft.core import commands as c
from raftmft.core.fs import directory_limits
from raftmft.core.identity.access.patterns import name_fits
from raftmft.core.levels import EVENT_ORDER
from raftmft.core.outcome import Code
from raftmft.core.rules import move_budget
from tests.support.core.machine_world import path
from tests.support.core.retention_world import Keeps
from tests.support.core.rules_world import Ruled
from tests.support.core.tenant_world import change

pytestmark = pytest.mark.slow


def makers(w, mount):
    return [
        c.Mkdir(w.ann, path(f"{mount}x")),
        c.Symlink(w.ann, path(f"{mount}y"), b"a"),
        c.Link(w.ann, path(f"{mount}a"), path(f"{mount}z")),
    ]


@pytest.mark.parametrize(("words", "mount"), [("user ann", ""), ("folder g", "g/")])
def test_directories_and_links_have_a_limit_of_their_own(r, words, mount):
    r.do(f"set {words}", max_files=1, max_directories=3)
    r.put(r.ann, f"{mount}a")
    for command in makers(r, mount):
        r.ok(command)
    for remove in (c.Rmdir(r.ann, path(f"{mount}x")), *(c.Remove(r.ann, path(mount + name)) for name in "yz")):
        more = c.Mkdir(r.ann, path(f"{mount}{r.index}"))
        assert r.refused(more) == Code.QUOTA
        r.ok(remove)
        r.ok(more)
    assert [r.refused(command) for command in makers(r, mount)] == [Code.QUOTA] * 3
    assert r.refused(c.Mkdir(r.ann, more.path)) == Code.EXISTS, "mkdir -p still works"


def test_the_clusters_limit_applies_unless_a_tree_has_its_own_and_also_to_moves_and_rules(r):
    r.ok(c.ConfigSet("quota.max_directories", "1"))
    r.do("set folder f", max_directories=2)
    r.ok(c.Mkdir(r.ann, path("f/d/e")))
    assert r.refused(r.rename("f/d", "g/d")) == Code.QUOTA
    r.ok(r.rename("f/d/e", "g/e"))
    r.rule()
    r.put(r.ann, "a")
    assert r.refused(r.action(1, "copy", "/:g/new/a")) == Code.QUOTA


def test_existing_directories_are_counted_in_steps_after_an_upgrade_and_not_limited_by_default(monkeypatch):
    class AtLevel6(Ruled):
        def rise(self):
            super().rise(EVENT_ORDER)

    monkeypatch.setattr(directory_limits, "SCAN_AT_ONCE", 3)
    w = AtLevel6(":memory:")
    for number in range(20):
        w.ok(c.Mkdir(w.ann, path(f"d{number}")))
    assert "feature level 7" in w.apply(change("set user ann", max_directories=1)).rejection.text
    Keeps.rise(w)
    w.ann = w.login()
    w.now_ms += 60_000
    for number in (19, 0, 18, 1):
        w.ok(c.Rmdir(w.ann, path(f"d{number}")))
    w.ok(w.rename("d17", "g/moved"))
    for number in range(5):
        w.ok(c.Mkdir(w.ann, path(f"new{number}")))
    assert w.machine.namespace.directories.count(w.machine.users.get("ann").uid) == len(w.names()) - 2 == 20
    assert w.machine.options.get("quota.max_directories") == 0
    w.machine.close()


@pytest.fixture
def long_names(r):
    r.ok(c.Mkdir(r.ann, path("d")))
    for number in range(300):
        r.ok(c.Symlink(r.ann, path(f"d/{'a' * 240}{number}"), b"x"))
    return r


@pytest.mark.parametrize("holder", ["user ann", "group all", "upload", "inspect"])
def test_a_move_that_needs_too_many_pattern_matches_is_refused(long_names, holder):
    w = long_names
    patterns = ",".join(f"!*a?{number:x}z" for number in range(450))
    if " " in holder:
        w.do(f"set {holder}", names=patterns)
    else:
        w.rule(on=[holder], names=patterns)
    assert "move at most 1" in w.apply(w.rename("d", "f/moved")).rejection.text
    w.ok(w.rename("d", "e"))
    w.ok(c.Mkdir(w.ann, path("small")))
    w.ok(w.rename("small", "f/small"))


def test_a_move_of_very_deep_directories_is_refused_if_each_path_must_be_recorded(r):
    name = "n" * 255
    r.ok(c.Mkdir(r.ann, path(f"f/{name}")))
    for _ in range(250):
        r.ok(c.Mkdir(r.ann, path("f/top")))
        r.ok(r.rename(f"f/{name}", f"f/top/{name}"))
        r.ok(r.rename("f/top", f"f/{name}"))
    r.policy(trash_s=60)
    assert r.refused(r.rename(f"f/{name}", "g/x")) == Code.LIMIT


def test_extension_lists_and_rules_for_other_folders_use_little_of_the_move_budget(monkeypatch, long_names):
    monkeypatch.setattr(move_budget, "MAX_WORK_NS", move_budget.MAX_WORK_NS * 300 // move_budget.MAX_MOVED)
    long_names.do("set user ann", names=",".join(f"!*.e{number}" for number in range(450)))
    for number in range(6):
        long_names.rule(f"r{number}", folders=["g"])
    assert long_names.refused(long_names.rename("d", "g/d")) == Code.LIMIT
    long_names.ok(long_names.rename("d", "f/moved"))


def test_the_shortcuts_for_simple_patterns_match_what_fnmatch_does():
    dice = random.Random(1)
    for _ in range(5000):
        name, *each = ("".join(dice.choices(letters, k=dice.randrange(4))) for letters in ("ab[]\n", *["ab**?[]!"] * 3))
        allowed = [one for one in each if not one.startswith("!")] or ["*"]
        expected = any(fnmatchcase(name, one) for one in allowed) and not any(
            fnmatchcase(name, one[1:]) for one in each if one.startswith("!")
        )
        assert name_fits(",".join(each), name.encode()) == expected, (name, each)

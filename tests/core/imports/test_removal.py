"""What `file import --sync` removes, and what the state machine keeps although the command names it."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.imports.removal import MAX_ENTRIES
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path
from tests.support.core.reference_world import KEY_BYTES

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


def tree(w):
    return w.machine.browser.locate("/:f")[1].uid


def entry(w, name, kind=FILE, stamp="v1 a 750", size=10):
    fields = {
        FILE: {
            "size": size,
            "digest": f"digest {size}",
            "has_content": True,
            "manifest": content(size),
            "placement": w.placement,
        },
        LINK: {"target": b"x"},
        DIRECTORY: {},
    }[kind]
    return c.ImportEntry(tree(w), path(name), kind, 0o750, 1000, 1000, stamp, **fields)


def removal(w, *names):
    return c.ImportRemove(
        tree(w), tuple((path(name), w.machine.imports.records.get(tree(w), path(name)).stamp) for name in names), "root"
    )


def results(w, command):
    return [result for result, _ in w.ok(command)["results"]]


def interrupt(r, name):
    r.checkpoint(r.ann, r.begin(r.ann, name, truncate=True)["upload"], 5)
    r.ok(c.Logout(r.ann))


def resumable(r, name):
    r.ok(c.ResumableCreate(r.ann, c.ResumableSpec(bytes(KEY_BYTES), path(name), 10, True, None, ""), False))


@pytest.mark.parametrize("stamp", ["v1 a 750", "v1"])
def test_a_removal_is_audited_restorable_and_repeatable_and_triggers_no_rules(r, stamp):
    r.rule(on=("delete",))
    for name, kind in (("a", DIRECTORY), ("a/x", FILE), ("a/y", FILE), ("a/l", LINK)):
        r.ok(entry(r, name, kind, stamp))
    command = removal(r, "a/y", "a/x", "a/l", "a")
    assert results(r, command) == ["removed"] * 4 and results(r, command) == ["absent"] * 4
    assert r.names("f") == [b"d"] and r.events() == [] and r.machine.imports.quota(tree(r))[2:4] == (0, 0)
    assert [one["outcome"] for one in r.machine.audit.query(kind="import")[5:]] == [
        "file removed",
        "link removed",
        "directory removed",
    ]
    r.ok(c.FileRestore("/:f/a/x"))
    assert r.stat("f/a/x")["size"] == 10 and r.ok(entry(r, "a/y", stamp=stamp))["result"] == "new"


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda r: r.put(r.ann, "f/a/x"), "kept"),
        (lambda r: r.ok(c.Rename(r.ann, path("f/a/x"), path("f/a/y"))), "kept"),
        (lambda r: r.ok(c.Rename(r.ann, path("f/a"), path("f/b"))), "kept"),
        (lambda r: r.ok(c.Link(r.ann, path("f/a/x"), path("f/y"))), "kept"),
        (lambda r: r.ok(c.SetStat(r.ann, path("f/a/x"), c.Attrs(mode=0o600))), "kept"),
        (lambda r: r.ok(c.SetStat(r.ann, path("f/a/x"), c.Attrs(atime=5, mtime=5))), "kept"),
        (lambda r: r.ok(entry(r, "a/x", stamp="v2 b 750", size=20)), "kept"),
        (lambda r: r.begin(r.ann, "f/a/x", truncate=True), "left_out"),
        (lambda r: resumable(r, "f/a/x"), "left_out"),
        (lambda r: r.policy(write_once_s=3600), "left_out"),
        (lambda r: r.ok(c.HoldAdd("h", "/:f/a")), "left_out"),
    ],
)
def test_a_file_stays_if_the_cluster_changes_after_the_preview(r, change, expected):
    r.ok(entry(r, "a", DIRECTORY))
    r.ok(entry(r, "a/x"))
    command = removal(r, "a/x", "a")
    change(r)
    file, directory = results(r, command)
    assert file == expected and directory != "removed" and r.machine.imports.quota(tree(r)).files == 1


@pytest.mark.parametrize(
    "use",
    [
        lambda r: r.put(r.ann, "f/a/new"),
        lambda r: r.begin(r.ann, "f/a/new", truncate=True),
        lambda r: interrupt(r, "f/a/new"),
        lambda r: resumable(r, "f/a/new"),
        lambda r: r.do("grant user bob", folder="f", at="/own", path="/", rights="all", subdirectory="/a"),
    ],
)
def test_a_directory_stays_if_it_is_in_use_or_existed_before_the_import(r, use):
    for name in "ad":
        r.ok(entry(r, name, DIRECTORY))
    use(r)
    assert "removed" not in results(r, removal(r, "a", "d")) and r.names("f") == [b"a", b"d"]


def test_a_repeat_keeps_modes_that_were_set_in_the_cluster(r):
    for name, kind in (("a", DIRECTORY), ("x", FILE)):
        r.ok(entry(r, name, kind))
        r.ok(c.SetStat(r.ann, path(f"f/{name}"), c.Attrs(mode=0o700)))
        assert r.ok(entry(r, name, kind, "v2 a 750"))["result"] == "superseded"
        assert r.stat(f"f/{name}")["mode"] & 0o777 == 0o700


def test_the_work_of_one_command_is_bounded(r):
    r.ok(entry(r, "x"))
    assert r.refused(removal(r, *["x"] * (MAX_ENTRIES + 1))) == Code.LIMIT

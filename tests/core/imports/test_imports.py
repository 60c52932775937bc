"""What an import does with an entry, given what is in the cluster and what earlier imports have put there."""

from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.imports.records import KEPT_DAYS, count_records
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from tests.support.core.expectations_world import Expecting
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

OLD = 1_000_000_000


def tree_of(w, where):
    return w.machine.browser.locate(where)[1].uid


def entry(w, name, kind=DIRECTORY, where="/:f", **fields):
    return replace(
        c.ImportEntry(tree_of(w, where), path(name), kind, 0o750, OLD + 1, OLD, "stamp", actor="root"), **fields
    )


def file(w, name, size=10, **fields):
    """Each size is another content."""
    return entry(
        w,
        name,
        FILE,
        **{
            "size": size,
            "digest": f"digest {size}",
            "stamp": f"stamp {size}",
            "has_content": True,
            "manifest": content(size),
            "placement": w.placement,
            **fields,
        },
    )


def run(w, command):
    """Returns the result or the code of the refusal. The preview must predict it, and change nothing."""
    before = w.machine._db.total_changes
    try:
        predicted = w.machine.imports.preview(command).result
    except Refuse as refusal:
        predicted = refusal.rejection.code
    assert w.machine._db.total_changes == before
    outcome = w.apply(command)
    assert predicted == (outcome.value["result"] if outcome.ok else outcome.rejection.code)
    return predicted


def test_entries_keep_their_times_and_modes_in_any_order_and_are_audited_once(r):
    r.rule(on=("upload", "mkdir"))
    commands = [
        entry(r, "a"),
        file(r, "a/b/c/x.part"),
        entry(r, "a/b/c"),
        entry(r, "a/b"),
        entry(r, "a/b/l", LINK, target=b"../../a/b/c/x.part"),
    ]
    assert [run(r, command) for command in commands] == ["new"] * 5
    for name in ("a", "a/b", "a/b/c", "a/b/c/x.part", "a/b/l"):
        found = r.stat(f"f/{name}")
        assert (found["mode"] & 0o7777, found["atime"], found["mtime"]) == (0o750, OLD + 1, OLD), name
    assert r.machine.namespace.stat("bob", path("f/a/b/l"))["size"] == 10
    assert [run(r, command) for command in commands] == ["unchanged"] * 5
    records = r.machine.audit.query(kind="import")
    assert len(records) == 5 and r.events() == []
    assert [records[1][key] for key in ("user", "path", "size", "outcome")] == [
        "root",
        "/:f/a/b/c/x.part",
        10,
        "file created",
    ]


def test_a_repeat_replaces_its_own_file_and_retention_keeps_the_old_one(r):
    r.policy(versions=2)
    run(r, file(r, "x"))
    assert run(r, file(r, "x", stamp="touched")) == "unchanged"
    assert run(r, file(r, "x", stamp="chmod", mode=0o600)) == "changed" and r.kept("/:f/x") == []
    assert run(r, file(r, "x", 20)) == "changed"
    assert r.stat("f/x")["size"] == 20 and r.kept("/:f/x") == [10]
    assert r.machine.imports.quota(tree_of(r, "/:f"))[2:4] == (20, 1)


@pytest.mark.parametrize("was_imported", [False, True])
def test_an_upload_is_never_replaced_whatever_its_time(r, was_imported):
    if was_imported:
        run(r, file(r, "x"))
    upload = r.begin(r.ann, "f/x", truncate=True)["upload"]
    assert run(r, file(r, "x", 20)) == Code.CONFLICT
    r.publish(r.ann, upload, 30, attrs=c.Attrs(atime=1, mtime=1))
    assert run(r, file(r, "x", 20)) == Code.CONFLICT
    assert run(r, file(r, "x")) == ("superseded" if was_imported else Code.CONFLICT)
    assert run(r, file(r, "x", 20, restores=True)) == Code.CONFLICT and r.stat("f/x")["size"] == 30


def test_an_upload_with_the_same_content_is_no_conflict_and_stays_an_upload(r):
    upload = r.begin(r.ann, "f/x", truncate=True)["upload"]
    r.ok(c.Publish(r.ann, upload, content(10), r.placement, "digest 10"))
    assert r.machine.imports.preview(entry(r, "x", FILE, size=10)).result == "needs_digest"
    assert run(r, file(r, "x")) == "superseded"
    assert run(r, file(r, "x", 20)) == Code.CONFLICT


def test_a_deleted_file_comes_back_only_if_the_source_has_changed_or_on_request(r):
    for again in (file(r, "x"), file(r, "x", 20), file(r, "x", 20, restores=True)):
        assert run(r, again) == "new"
        r.ok(c.Remove(r.ann, path("f/x")))
        assert run(r, replace(again, restores=False, stamp="new ctime")) == "superseded"
        assert r.machine.imports.records.compare(again.tree, [b"x"], ["new ctime"], restores=False) == ([], 1, 1, [])
        assert r.names("f") == [b"d"]


def test_an_import_follows_no_link_and_never_changes_the_type_of_an_entry(r):
    run(r, entry(r, "l", LINK, target=b"d"))
    assert run(r, file(r, "l/x")) == Code.NOT_A_DIRECTORY
    assert run(r, file(r, "l")) == run(r, file(r, "d")) == Code.CONFLICT
    assert run(r, entry(r, "l", LINK, target=b"e", stamp="new")) == "changed"
    assert r.refused(file(r, "d/../x")) == Code.BAD_NAME


def test_an_imported_link_cannot_leave_a_granted_subdirectory(r):
    r.do("grant user bob", folder="f", at="/own", path="/", rights="all", subdirectory="/d")
    run(r, file(r, "secret"))
    run(r, entry(r, "d/l", LINK, target=b"../secret"))
    assert r.machine.namespace.stat("ann", path("f/d/l")).code == Code.PERMISSION


@pytest.mark.parametrize("protect", [lambda r: r.policy(write_once_s=3600), lambda r: r.ok(c.HoldAdd("h", "/:f"))])
def test_a_protected_file_is_not_updated_but_new_ones_are_added(r, protect):
    protect(r)
    assert run(r, file(r, "x")) == "new"
    r.now_ms += 1000
    assert run(r, file(r, "x", 20)) == run(r, file(r, "x", stamp="chmod", mode=0)) == Code.PERMISSION


def test_quotas_and_the_limit_of_directories_apply(r):
    r.do("set folder f", quota_bytes=25, max_directories=2)
    assert [run(r, file(r, name)) for name in "xyz"] == ["new", "new", Code.QUOTA]
    assert run(r, file(r, "x", 15)) == "changed"
    assert run(r, entry(r, "a/b")) == Code.QUOTA and run(r, entry(r, "a")) == "new"


@pytest.mark.parametrize(
    "setup",
    [
        lambda r: None,
        lambda r: r.do("set folder f", quota_bytes=25),
        lambda r: r.do("set folder f", max_files=2),
        lambda r: r.policy(versions=1),
        lambda r: r.rule(on=("inspect",)),
        lambda r: r.begin(r.ann, "f/x", truncate=True),
    ],
)
def test_importing_small_files_in_bulk_matches_importing_them_one_by_one(r, setup):
    setup(r)
    other = r.copied(":memory:")
    other.machine._series.clear()
    commands = [
        file(r, name, size, where=where, placement=None, stored=bytes(size))
        for where, name, size in (
            ("/:f", "w", 10),
            ("/:f", "x", 10),
            ("/:f", "d/y", 10),
            ("/:f", "d/y", 5),
            ("/:f", "z", 1),
            ("/:f", "z/a", 1),
            ("/ann", "x", 0),
            ("/:g", "x", 1),
            ("/:g", "new/x", 1),
        )
    ]
    outcomes = [other.apply(command) for command in commands]
    batch = other.entries[-len(commands) :]
    r.entries += batch
    assert r.machine.apply_batch(batch) == outcomes and r.machine.digest() == other.machine.digest()


def test_an_inspected_file_needs_a_positive_verdict(r):
    accepted = r.rule("scan", on=("inspect",))
    assert r.refused(file(r, "x")) == Code.UNINSPECTED
    assert r.ok(file(r, "x", verdict=c.Verdict(rule="scan", reason="Flu"))) == {"refused": "refused by scan: Flu"}
    assert run(r, entry(r, "l", LINK, target=b"x")) == Code.CONFLICT and r.names("f") == [b"d"]
    assert run(r, file(r, "x", verdict=accepted)) == "new"
    assert r.last()["outcome"] == "file created, accepted by scan"


@pytest.mark.trio
async def test_an_imported_file_is_not_an_expected_arrival():
    w = Expecting()
    await w.expect("before")
    await w.at("01 01:00")
    run(w, file(w, "x"))
    w.upload("f/y")
    w.leave_alone()
    await w.expect("after")
    assert w.arrived("before") == w.arrived("after") == 1


def test_records_are_found_by_directory_and_deleted_with_their_tree_or_in_time(r):
    for where in ("/:f", "/ann"):
        r.ok(c.ImportStart(where, "/srv"))
        for name in ("a", "a.b", "a/b", "a0"):
            run(r, entry(r, name, where=where))
    folder = tree_of(r, "/:f")
    home = tree_of(r, "/ann")
    db = r.machine._db
    assert (count_records(db, home, ()), count_records(db, home, (b"a",))) == (4, 2)
    assert [key for key, *_ in r.machine.imports.records.descending(home, (b"a",), b"", 10)] == [b"a/b"]
    late = entry(r, "late", where="/ann")
    r.ok(c.UserRemove("ann"))
    assert run(r, late) == Code.NO_USER
    for days, left in ((1, 4), (KEPT_DAYS, 0)):
        r.now_ms += days * 86_400_000
        r.ok(c.NoOp())
        assert (count_records(db, home, ()), count_records(db, folder, ())) == (0, left)


def test_a_recalled_file_is_imported_again_only_if_its_source_has_changed(r):
    r.ok(file(r, "a"))
    imported = r.stat("f/a")
    r.ok(c.FileRecall("/:f/a", imported["id"], imported["version"]))
    assert run(r, file(r, "a", restores=True)) == Code.CONFLICT
    assert run(r, file(r, "a", 11, restores=True)) == "new"

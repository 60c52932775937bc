"""The rules of shared folders cannot be bypassed, and the usual behavior of clients still works."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.fresh_uploads import FRESH_MS
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path
from tests.support.core.tenant_world import change

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]

DENIED = Code.PERMISSION


@pytest.fixture(autouse=True)
def bob_has_put_a_file(w):
    w.grant("user bob", "all")
    w.ok(c.Mkdir(w.bob, path("f/d")))
    w.put(w.bob, "f/d/x", 7)


def rename(session, source, target, replace=False):
    return c.Rename(session, path(source), path(target), replace)


def publish(w, upload, size=5):
    return c.Publish(w.ann, upload, content(size), w.placement)


def test_the_parents_of_a_mount_point_are_visible_and_read_only(w):
    w.put(w.ann, "out")
    w.put(w.ann, "z")
    w.grant("user ann", "all", at="/out/acme")
    assert (w.names(), w.names("out"), w.names("out/acme/d")) == ([b"out", b"z"], [b"acme"], [b"x"])
    assert [[row[0] for row in w.machine.namespace.rows("ann", (), after, 1)] for after in (None, b"out", b"z")] == [
        [b"out"],
        [b"z"],
        [],
    ]
    for command in (
        c.BeginUpload(w.ann, path("out/y")),
        c.Mkdir(w.ann, path("out/y")),
        rename(w.ann, "out", "y"),
        rename(w.ann, "out/acme", "y"),
        rename(w.ann, "z", "out/z"),
        c.Rmdir(w.ann, path("out")),
        c.SetStat(w.ann, path("out"), c.Attrs(mode=0)),
    ):
        assert w.refused(command) == DENIED
    assert w.refused(c.Rmdir(w.ann, path("out/acme"))) == Code.BUSY
    assert w.refused(c.Mkdir(w.ann, path("out"))) == Code.EXISTS
    w.do("revoke user ann", folder="f")
    assert w.stat("out")["size"] == 10, "what a mount hid is there again"


def test_a_drop_box_hides_other_files_and_lets_clients_finish_their_own_uploads(w):
    w.grant("user ann", "drop-box")
    w.put(w.bob, "f/bobs.tmp")
    assert w.names("f/d") == [] and w.stat("f/d/x") == Code.NOT_FOUND
    upload = w.begin(w.ann, "f/y.filepart")["upload"]
    w.publish(w.ann, upload, 3, goes_on=True)
    w.publish(w.ann, upload, 5)
    assert w.refused(rename(w.ann, "f/y.filepart", "f/bobs.tmp", True)) == DENIED
    w.ok(rename(w.ann, "f/y.filepart", "f/y"))
    times = c.Attrs(atime=1, mtime=1, mode=0)
    w.ok(c.SetStat(w.ann, path("f/y"), times))
    assert [w.stat("f/y")[key] for key in ("size", "mtime", "mode")] == [5, 1, 0o100644]
    w.now_ms += FRESH_MS + 1
    w.ok(c.NoOp())
    for command in (
        rename(w.ann, "f/y", "f/z"),
        rename(w.ann, "f/bobs.tmp", "f/z"),
        rename(w.ann, "f/y", "y"),
        c.SetStat(w.ann, path("f/d/x"), times),
        c.Symlink(w.ann, path("f/l"), b"d/x"),
        c.Link(w.ann, path("f/d/x"), path("x")),
        c.OpenRead(w.ann, path("f/y")),
    ):
        assert w.refused(command) == DENIED


def test_rights_are_checked_again_at_close(w):
    w.grant("user ann", "drop-box")
    raced, revoked = (w.begin(w.ann, name)["upload"] for name in ("f/y", "f/z"))
    w.put(w.bob, "f/y")
    assert w.refused(publish(w, raced)) == DENIED
    w.do("revoke user ann", folder="f")
    assert w.refused(publish(w, revoked)) == DENIED
    assert w.refused(c.Checkpoint(w.ann, revoked, content(5), w.placement)) == DENIED


def test_a_user_who_may_not_read_is_given_no_content_to_continue(w):
    w.grant("user ann", "overwrite")
    assert w.refused(c.BeginUpload(w.ann, path("f/d/x"), append=True)) == DENIED
    w.publish(w.ann, w.begin(w.ann, "f/d/x", truncate=True)["upload"], attrs=c.Attrs(mode=0o777))
    assert w.stat("f/d/x")["mode"] == 0o100644


def test_links_do_not_bypass_rights(w):
    w.grant("user ann", "all")
    w.put(w.ann, "secret")
    for number, target in enumerate((b"/secret", b"../secret", b"/new")):
        w.ok(c.Symlink(w.bob, path(f"f/{number}"), target))
        assert w.refused(c.BeginUpload(w.ann, path(f"f/{number}"))) == DENIED
    w.ok(c.Symlink(w.ann, path("l"), b"f/d/x"))
    assert w.ok(c.OpenRead(w.ann, path("l")))["size"] == 7
    w.grant("user ann", "read-only", path="/d")
    for command in (c.BeginUpload(w.ann, path("l")), c.Link(w.ann, path("f/d/x"), path("f/y"))):
        assert w.refused(command) == DENIED


def test_a_path_without_rights_is_hidden_and_its_parent_cannot_be_renamed(w):
    w.grant("group all", "all")
    w.grant("user ann", "none", path="/d/x")
    assert w.names("f/d") == [] and w.stat("f/d/x") == w.stat("f/d/x/y") == DENIED
    assert w.refused(rename(w.ann, "f/d", "f/e")) == DENIED


def test_a_grant_on_one_path_shows_only_that_path_and_its_parents(w):
    w.put(w.bob, "f/other")
    w.grant("user ann", "pick-up", path="/d")
    assert (w.names(), w.names("f"), w.names("f/d")) == ([b"f"], [b"d"], [b"x"])
    assert w.stat("f/other") == w.stat("f/nothing") == DENIED


def test_a_directory_moves_to_another_folder_under_its_quota_and_the_users_limits(w):
    w.grant("user bob", "drop-box", "g")
    move = rename(w.bob, "f/d", "g/d")
    for whose, limit, value, code in (
        ("folder g", "quota_bytes", 6, Code.QUOTA),
        ("group all", "names", "!x", DENIED),
        ("user bob", "max_upload_bytes", 6, Code.LIMIT),
    ):
        w.do(f"set {whose}", **{limit: value})
        assert w.refused(move) == code
        w.do(f"set {whose}", **{limit: type(value)()})
    upload = w.begin(w.bob, "f/d/y")["upload"]
    assert w.refused(move) == Code.CONFLICT
    w.publish(w.bob, upload, 3)
    w.ok(move)
    assert (w.stored("folder f"), w.stored("folder g")) == ((0, 0), (2, 10))
    assert w.machine.browser.file("/:g/d/x").manifest.size == 7


def test_administrators_see_the_partials_of_all_users_in_and_below_a_directory(w):
    def listed(where, after=0, limit=10):
        return [(row.uploader, row.path, row.size) for row in browser.partials(where, after, limit)]

    browser = w.machine.browser
    catalog = w.machine.catalog
    w.grant("user ann", "all", at="/in")
    uploads = []
    for session, name, size in (
        (w.bob, "f/d/big", 100),
        (w.ann, "in/d/big", 20),
        (w.ann, "in/top", 3),
        (w.ann, "own", 4000),
    ):
        uploads.append(w.begin(session, name)["upload"])
        w.checkpoint(session, uploads[-1], size)
    w.ok(c.EndUpload(w.bob, uploads[0]))

    in_folder = [("bob", "/:f/d/big", 100), ("ann", "/:f/d/big", 20), ("ann", "/:f/top", 3)]
    assert (listed("/:f"), listed("/:f/d"), listed("/:g")) == (in_folder, in_folder[:2], [])
    assert (listed("/ann"), listed("/bob")) == ([("ann", "/ann/own", 4000)], [])
    assert listed("/:f", after=uploads[0], limit=1) == in_folder[1:2]
    ended, in_progress = browser.partials("/:f/d", 0, 10)
    assert (ended.expires_ms - ended.touched_ms, in_progress.expires_ms) == (24 * 3600 * 1000, None)
    assert [browser.partials(where, 0, 10).code for where in ("/:f/d/x", "/:f/none", "/:none", "/nobody")] == [
        Code.NOT_A_DIRECTORY,
        Code.NOT_FOUND,
        Code.NOT_FOUND,
        Code.NO_USER,
    ]
    assert (catalog.partial_bytes("folder", "f"), catalog.partial_bytes("user", "ann")) == (123, 4000)
    assert (catalog.total_partial_bytes(), w.stored("folder f")) == (4123, (1, 130))


def test_a_copy_obeys_the_target_quota_and_the_audit_log_names_the_folder(w):
    w.grant("user ann", "read-only", at="/in")
    w.grant("user ann", "write", "g")
    opened = w.ok(c.OpenRead(w.ann, path("in/d/x")))
    assert w.kinds(path="/:f/d/x") == ["open", "publish", "open"] and w.last()["path"] == "/in/d/x"
    assert w.labels(opened["version"])[0].startswith("/:f/")
    copy = c.CopyData(w.ann, w.begin(w.ann, "g/x")["upload"], opened["open"], content(7), 7)
    w.ok(copy)
    w.do("set folder g", quota_bytes=6)
    assert w.refused(copy) == Code.QUOTA


def test_partials_are_private_to_their_user_and_count_toward_the_folder(w):
    w.grant("user ann", "all")
    for name in ("f/y", "f/z"):
        w.checkpoint(w.ann, w.begin(w.ann, name)["upload"], 100)
    assert (w.stored("folder f"), w.stored("user ann"), w.stat("f/y", "bob")) == ((1, 207), (0, 0), Code.NOT_FOUND)
    w.put(w.bob, "f/y", 1)
    assert w.stored("folder f") == (2, 108)
    w.put(w.ann, "f/stays", 1)
    w.ok(c.UserRemove("ann"))
    assert w.stored("folder f") == (3, 9) == w.machine.namespace.all_chunk_totals()
    w.user("ann")
    assert w.names() == [] == w.machine.catalog.groups_of("ann"), "a new user of the name inherits nothing"


def test_removing_a_folder_ends_its_operations_in_progress(w):
    w.grant("user ann", "all")
    new, over = (w.begin(w.ann, name)["upload"] for name in ("f/y", "f/d/x"))
    w.checkpoint(w.ann, new, 3)
    opened = w.ok(c.OpenRead(w.ann, path("f/d/x")))
    assert w.refused(change("remove folder f")) == Code.CONFLICT
    w.do("remove folder f", force=True)
    w.do("add folder f")
    for command in (publish(w, new), publish(w, over), c.SetStat(w.ann, (), c.Attrs(mode=0), opened["file"])):
        assert w.refused(command) == Code.NOT_FOUND
    w.ok(c.Logout(w.ann))
    assert w.names() == [] == w.machine.catalog.rows("SELECT 1 FROM partials")

"""When an announced FTP upload fails in a later block, its name is as it was before."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs.blocks import RESUMABLE_MS
from raftmft.core.inspection.commands import HeldVerdict, ScreenedPublish
from raftmft.core.outcome import Code
from tests.support.core.ftp_sessions import RESTART, login
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]


def send(r, ftp, name="f/a"):
    """Sends two blocks with 20 bytes in total."""
    r.publish(ftp, r.begin(ftp, name, truncate=True, append=True)["upload"], 10)
    r.publish(ftp, r.begin(ftp, name)["upload"], 20)


def cut(r, ftp, name="f/a", **flags):
    r.ok(c.EndUpload(ftp, r.begin(ftp, name, **flags)["upload"], keep=True))


def references(r):
    """The kind and size of everything that the sweep, repair and backups keep."""
    contents = r.machine.browser.contents
    return sorted(
        (one.kind.name, one.manifest.size)
        for found in contents.manifests_since(0, 100)
        for one in contents.references(*found, limit=10)
        if r.machine.browser.label(one)
    )


def used_bytes(r):
    return r.machine.namespace.quota_at(r.ann, path("f"))[0].used_bytes


@pytest.mark.parametrize("versions", [0, 3])
def test_the_old_file_returns_and_cannot_be_resumed(r, versions):
    if versions:
        r.policy(versions=versions)
    r.put(r.bob, "f/a", 7)
    old = r.stat("f/a")
    ftp = login(r)
    r.now_ms += 5000
    send(r, ftp)
    assert ("source", 7) in references(r)
    cut(r, ftp)
    assert r.stat("f/a") | {"ctime": 0} == old | {"ctime": 0} and used_bytes(r) == 7
    r.settle()
    assert references(r) == [("file", 7), ("trash", 20)]
    assert r.begin(ftp, "f/a")["overwrite"][:3] == [0, True, b""]


def test_a_new_file_reverts_to_a_partial_upload_after_each_interruption(r):
    r.limit("drop-box")
    r.policy(versions=3)
    r.rule()
    send(r, ftp := login(r))
    for size in (20, 30):
        cut(r, ftp)
        assert (references(r), r.events(), used_bytes(r)) == ([("partial", size)], [], size)
        begun = r.begin(ftp := login(r), "f/a")
        assert begun["size"] == size
        r.publish(ftp, begun["upload"], size + 10)
    r.ok(c.Logout(ftp, "closed"))
    assert r.events() == ["upload /:f/a 40"] and r.due(0)


def test_a_lost_node_rolls_back_all_its_uploads_even_if_they_had_started_again(r):
    r.put(r.bob, "f/a", 7)
    for name in ("f/a", "f/a", "f/b", "f/c"):
        send(r, ftp := login(r), name)
        r.begin(ftp, name)
    r.ok(RESTART)
    assert references(r) == [("file", 7), ("partial", 20), ("partial", 20), ("trash", 20), ("trash", 20)]


@pytest.mark.parametrize(("size", "left"), [(200_000, "partial"), (199_999, "file")])
def test_a_node_failure_between_blocks_rolls_the_upload_back_unless_the_last_block_was_shorter(r, size, left):
    ftp = login(r)
    r.publish(ftp, r.begin(ftp, "f/a", truncate=True, append=True)["upload"], 100_000)
    r.publish(ftp, r.begin(ftp, "f/a")["upload"], size)
    r.ok(RESTART)
    assert references(r) == [(left, size)]


def test_a_rollback_does_not_disturb_the_next_attempt(r):
    send(r, stale := login(r))
    r.begin(stale, "f/a")
    upload = r.begin(r.ann, "f/a", truncate=True)["upload"]
    r.ok(c.Logout(stale))
    assert references(r) == [("trash", 20)]
    r.publish(r.ann, upload, 30)


@pytest.mark.parametrize("ending", ["append", "logout", "time"])
def test_a_possibly_complete_file_is_not_rolled_back_and_its_old_content_is_in_the_trash(r, ending):
    r.put(r.bob, "f/a", 7)
    send(r, ftp := login(r))
    if ending == "append":
        cut(r, ftp, append=True)
    elif ending == "logout":
        r.ok(c.Logout(ftp, "closed"))
    else:
        r.now_ms += RESUMABLE_MS
    cut(r, login(r))
    assert references(r) == [("file", 20), ("trash", 7)]


def test_protected_files_and_ordinary_uploads_are_not_rolled_back(r):
    r.policy("/:g", write_once_s=86_400)
    send(r, ftp := login(r))
    r.ok(c.HoldAdd("case", "/:f/a"))
    assert r.code(c.BeginUpload(ftp, path("f/a"))) == Code.PERMISSION
    send(r, ftp, "g/a")
    cut(r, ftp, "g/a")
    r.put(ftp, "f/b", 20)
    cut(r, ftp, "f/b")
    assert references(r) == [("file", 20)] * 3


def test_a_file_or_its_sender_can_be_removed_during_a_block(r):
    r.switch_off_trash()
    ftp = login(r)
    for name in ("a", "f/a", "f/b"):
        r.put(r.ann, name, 7)
        send(r, ftp, name)
        r.begin(ftp, name)
    r.ok(c.Remove(ftp, path("f/b")))
    r.ok(c.UserRemove("ann"))
    assert references(r) == [("file", 7), ("trash", 20)]


def test_rollbacks_cannot_multiply_the_quota(r):
    r.do("set folder f", quota_bytes=200)
    ftp = login(r)
    names = ("f/a", "f/b", "f/c")
    for name in names:
        r.put(r.ann, name, 150)
        send(r, ftp, name)
    for name in names:
        cut(r, ftp, name)
    assert used_bytes(r) == 300 and r.kept("/:f/c") == [150, 20]


@pytest.mark.parametrize("has_failed", [True, False])
def test_a_first_block_that_inspection_releases_is_rolled_back_only_if_the_next_has_failed(r, has_failed):
    r.put(r.bob, "f/a", 7)
    r.rule()
    accepted = r.rule("scan", on=["inspect"], hold=True)
    ftp = login(r)
    upload = r.begin(ftp, "f/a", truncate=True, append=True)["upload"]
    r.ok(ScreenedPublish(ftp, upload, content(65_536), r.placement, "", c.Attrs(), 0, False, Verdict(())))
    pending = r.index
    if has_failed:
        assert r.code(c.BeginUpload(ftp, path("f/a"))) == Code.CONFLICT
    r.ok(RESTART)
    r.ok(HeldVerdict(pending, accepted))
    rolled_back = [("file", 7), ("trash", 65_536)]
    published = [("event", 65_536), ("file", 65_536), ("trash", 7)]
    assert references(r) == (rolled_back if has_failed else published)

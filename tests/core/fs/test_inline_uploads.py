"""A small upload as one entry: it has the effects of an ordinary upload, and is not used where it could not."""

import re

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.levels import SAFE_TRASH, SMALL_FILES
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import HoldAdd
from tests.support.core.machine_world import World, content, path
from tests.support.core.rules_world import Ruled

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]


@pytest.fixture(autouse=True)
def inline(r):
    r.ok(c.ConfigSet("upload.inline", "on"))


def prepare(world, name, session=None, truncate=True):
    prepared = world.machine.inline_uploads.prepare(session or world.ann, path(name), truncate=truncate, mode=0o640)
    return prepared and prepared.target


def put_file(world, target, size=10, attrs=None, goes_on=False):
    return c.PutFile(world.ann, target, content(size), bytes(size), "digest", attrs or c.Attrs(), goes_on)


def put_inline(world, name, size=10, **options):
    return world.ok(put_file(world, prepare(world, name), size, **options))


def publish_staged(world, target, size, attrs=None, placement=None):
    return c.PublishStaged(world.ann, target, content(size), placement or world.placement, "digest", attrs or c.Attrs())


def put_staged(world, name, size=10, attrs=None):
    return world.ok(publish_staged(world, prepare(world, name), size, attrs))


def put_ordinary(world, name, size=10, attrs=None):
    upload = world.begin(world.ann, name, truncate=True, mode=0o640)["upload"]
    world.publish(world.ann, upload, size, digest="digest", attrs=attrs or c.Attrs())


def effects(world, since):
    records = [
        {key: value for key, value in record.items() if key not in ("index", "hash")}
        for record in world.machine.audit.query(limit=10_000)
        if record["index"] > since
    ]
    for record in records:  # that of a new event names the upload's index
        record["target"] = record["target"] and re.sub(r"index \d+", "", record["target"])
    files = {
        name: {key: value for key, value in world.stat(name).items() if key not in ("id", "version")}
        for name in ("a", "f/d/b", "f/empty")
    }
    return records, files, world.events(), world.machine.users.get("ann"), world.machine.uploads.count()


@pytest.mark.parametrize("has_rule", [False, True])
@pytest.mark.parametrize("put_once", [put_inline, put_staged])
def test_an_inline_upload_has_the_same_effects_as_an_ordinary_upload(r, has_rule, put_once):
    other = Ruled(":memory:")
    other.ok(c.ConfigSet("upload.inline", "on"))
    found = []
    for world, put in ((r, put_once), (other, put_ordinary)):
        if has_rule:
            world.rule()
        since = world.index
        put(world, "a", 5)
        if not has_rule:
            put(world, "a", 7, attrs=c.Attrs(mode=0o600, atime=1, mtime=2))
        put(world, "f/d/b", MAX_INLINE_BYTES)
        put(world, "f/empty", 0)
        found.append(effects(world, since))
    assert found[0] == found[1]
    assert len(r.events()) == 3 * has_rule and other.index - r.index == 4 - has_rule


def test_a_staged_chunk_of_another_placement_is_refused(r):
    assert r.refused(publish_staged(r, prepare(r, "a"), 10, placement=r.placement + 1)) == Code.STALE_PLACEMENT


def test_an_overwrite_that_an_outdated_node_proposes_is_checked_again(r):
    r.put(r.ann, "a")
    r.ok(r.move("a", "b"))
    assert c.UploadTarget(*r.ok(c.PrepareOverwrite(r.ann, path("a"), 0o640))["target"]) == prepare(r, "a")
    r.ok(c.UserSet("ann", read_only=True))
    assert r.ok(c.PrepareOverwrite(r.ann, path("b"), None)) == {}
    assert not r.machine.uploads.attempts.may_exist()


def test_a_retried_put_is_applied_once(r):
    identity = c.CommandId("id-n1", r.machine.members.epoch("id-n1"), 1)
    command = put_file(r, prepare(r, "a"))
    first = r.apply(command, identity=identity)
    r.put(r.ann, "a", 99)
    assert r.apply(command, identity=identity) == first
    assert r.stat("a")["size"] == 99 and r.kinds(kind="publish") == ["publish"] * 2


def test_the_upload_follows_its_directory_and_its_file(r):
    r.put(r.ann, "old")
    new = prepare(r, "f/d/a")
    over = prepare(r, "old")
    r.ok(r.move("f/d", "f/e", r.bob))
    r.ok(r.move("old", "renamed"))
    r.ok(put_file(r, new))
    r.ok(put_file(r, over, 33))
    assert (r.names("f/e"), r.stat("renamed")["size"], r.stat("old")) == ([b"a"], 33, Code.NOT_FOUND)


def test_a_removed_directory_or_file_refuses_the_put_without_a_trace(r):
    r.put(r.ann, "old")
    targets = [prepare(r, "f/d/a"), prepare(r, "old")]
    r.ok(c.Rmdir(r.bob, path("f/d")))
    r.ok(c.Remove(r.ann, path("old")))
    for target in targets:
        assert r.refused(put_file(r, target)) == Code.NOT_FOUND
        upload = r.ok(c.RegisterUpload(r.ann, target))["upload"]
        assert (r.last()["kind"], r.last()["path"]) == ("open", target.path)
        assert r.refused(c.Publish(r.ann, upload, content(1), r.placement)) == Code.NOT_FOUND
        r.ok(c.EndUpload(r.ann, upload))


def test_rights_holds_and_inspection_are_checked_again_at_the_put(r):
    r.put(r.ann, "f/held")
    new = prepare(r, "f/a")
    over = prepare(r, "f/held")
    scanned = prepare(r, "a.exe")
    r.ok(HoldAdd("case", "/:f/held"))
    assert r.refused(put_file(r, over)) == Code.PERMISSION
    r.rule(on=["inspect"], names="*.exe")
    assert r.refused(put_file(r, scanned)) == Code.UNINSPECTED
    r.ok(c.Logout(r.ann, "closed"))
    assert r.refused(put_file(r, new)) == Code.NO_SESSION


def test_an_open_that_would_be_refused_or_would_affect_others_is_not_inline(r):
    r.checkpoint(r.ann, r.begin(r.ann, "partial")["upload"], 5)
    for name in ("plain", "f/kept"):
        r.put(r.ann, name)
    r.policy(versions=1)
    assert prepare(r, "plain") and prepare(r, "f/new") and prepare(r, "new", truncate=False)
    assert not prepare(r, "plain", truncate=False)
    for name in ("partial", "f/kept", "f/d", "missing/a", ""):
        assert not prepare(r, name), name
    r.rule(on=["inspect"], names="*.exe", min_bytes=100)
    assert prepare(r, "a.txt") and not prepare(r, "a.exe") and not prepare(r, "plain")


def test_an_inline_overwrite_puts_the_old_content_into_the_default_trash(r):
    r.put(r.ann, "f/a", 7)
    r.ok(put_file(r, prepare(r, "f/a"), 33))
    assert r.kept("/:f", trash=True) == [7]


def test_an_open_that_a_marker_would_announce_is_not_inline(r):
    r.rule(batch_marker="*.done", folders=["f"], users=["ann"], names="*.xml", min_bytes=100)
    for name in ("f/a.xml", "f/d/a.xml", "f/a.xml.1a2b.partial", "f/a.filepart", "f/a.part"):
        assert not prepare(r, name), name
    assert prepare(r, "a.xml") and prepare(r, "f/a.txt") and prepare(r, "f/all.done") and prepare(r, "f/a.xml", r.bob)


def test_an_open_for_a_batch_without_a_marker_is_inline(r):
    r.rule(batch_schedule="0 18 * * *", folders=["f"])
    assert prepare(r, "f/a.xml")


def test_a_file_that_a_new_rule_has_taken_is_not_overwritten_at_its_new_place(r):
    r.put(r.ann, "a")
    target = prepare(r, "a")
    r.rule(on=["rename"])
    r.ok(r.move("a", "b"))
    r.ok(put_file(r, target, 33))
    assert (r.stat("a")["size"], r.stat("b")["size"]) == (33, 10)


def test_after_a_sync_a_sender_without_the_overwrite_right_can_continue(w):
    w.ok(c.ConfigSet("upload.inline", "on"))
    w.grant("user ann", "drop-box")
    synced = put_inline(w, "f/a", goes_on=True)
    assert not synced["is_live"] and not w.machine.uploads.count()
    target = c.UploadTarget(prepare(w, "f/b").parent, b"a", synced["file"], synced["version"], 0o640, "/f/a", None)
    upload = w.ok(c.RegisterUpload(w.ann, target, is_synced=True))["upload"]
    assert w.refused(c.RegisterUpload(w.ann, target, is_synced=True)) == Code.INVALID
    w.publish(w.ann, upload, 20)
    assert w.stat("f/a")["size"] == 20 and w.kinds(kind="open") == ["open"]


def test_a_synced_file_has_its_event_at_its_close(r):
    r.rule()
    synced = put_inline(r, "a", goes_on=True)
    assert synced["is_live"] and synced["told_at_close"] and r.events() == []
    r.ok(c.EndUpload(r.ann, synced["version"], keep=False))
    assert r.events() == ["upload /ann/a 10"]


def test_content_of_the_wrong_length_is_refused(r):
    target = prepare(r, "a")
    assert r.refused(put_file(r, target, MAX_INLINE_BYTES + 1)) == Code.INVALID
    assert r.refused(c.PutFile(r.ann, target, content(10), bytes(11), "", c.Attrs())) == Code.INVALID


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_inline_uploads_are_on_in_a_new_cluster_and_opt_in_after_an_upgrade(is_upgraded):
    world = World(":memory:")
    world.rise(SAFE_TRASH)
    assert not world.machine.options.uploads_are_inline
    if is_upgraded:
        world.user()
    world.rise(SMALL_FILES)
    assert world.machine.options.uploads_are_inline != is_upgraded
    world.ok(c.ConfigSet("upload.inline", "on"))
    assert world.machine.options.uploads_are_inline

"""Resumable uploads in the state machine: takeovers, completion, quotas, and what other operations do to them."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs import resumable, resumable_store
from raftmft.core.links.visitors import method_of
from raftmft.core.outcome import Code
from tests.support.core.inspections import DOUBT, UNSCANNABLE
from tests.support.core.machine_world import HOUR_MS, content, path
from tests.support.core.resumable_world import Resuming, key, spec

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]


@pytest.fixture
def w(tmp_path):
    world = Resuming(tmp_path / "state")
    yield world
    world.db.close()
    world.machine.close()


def test_an_overwrite_continues_on_another_member_as_one_transfer_with_one_event(w):
    w.send("f/a", 7)
    w.rule(on=("upload", "upload-failed"))
    first = w.create(size=40)
    assert w.labels(w.index) == ["/:f/a (unfinished upload)"]
    assert [(row.path, row.size) for row in w.machine.browser.partials("/:f", 0, 10)] == [("/:f/a", 40)]

    assert w.ok(c.ResumableRevoke(w.other, key("k")))["revoked"] == first
    assert w.refused(c.Checkpoint(w.ann, first, content(50), w.placement)) == Code.STALE_UPLOAD
    assert w.refused(w.last_publish(first)) == Code.STALE_UPLOAD
    assert w.refused(c.ResumableOpen(w.other, key("k"), 50, None)) == Code.CONFLICT
    w.checkpoint(w.other, w.resume(40, session=w.other), 100)
    w.ok(c.MemberBoot("id-n2", b"again", "1.0", w.machine.settings.level))  # it died just before the publish
    assert (w.state_of(), w.stat("f/a")["size"], w.partial_bytes()) == ((100, False), 7, 100)

    slow, *retries = (w.resume(100) for _ in range(resumable.MAX_WRITERS + 1))
    assert "revoked" not in w.ok(c.ResumableRevoke(w.ann, key("k")))
    assert w.machine.uploads.count() == resumable.MAX_WRITERS
    assert w.refused(w.last_publish(slow, 99)) == Code.INVALID
    w.ok(w.last_publish(slow))
    assert {w.refused(w.last_publish(retry)) for retry in retries} == {Code.STALE_UPLOAD}
    assert (w.state_of(), w.stat("f/a")["size"], w.partial_bytes()) == ((100, True), 100, 0)
    assert w.refused(c.ResumableOpen(w.ann, key("k"), 100, None)) == Code.CONFLICT
    assert "upload" not in w.ok(c.ResumableCreate(w.ann, spec("k"), True))
    assert w.events() == ["upload /:f/a 100"]
    assert w.rows() == ["upload /:f/a ok"] * 2


def test_operations_by_name_neither_see_nor_change_an_upload_even_in_its_own_session(w):
    one = w.create("one", 40)
    two = w.create("two", 60)
    assert w.stat("f/a") == Code.NOT_FOUND
    assert w.machine.uploads.seen_at("ann", w.ann, path("f/a")) == 0
    assert w.machine.uploads.seen_in("ann", w.ann, path("f")) == []
    by_name = w.begin(w.ann, "f/a")
    assert by_name["size"] == 0
    w.publish(w.ann, by_name["upload"], 5)
    w.ok(w.move("f/a", "f/moved"))
    w.ok(w.last_publish(two))
    assert w.ok(c.Remove(w.ann, path("f/a")))["uploads"] == []
    assert (w.state_of("one"), w.state_of("one", w.bob)) == ((40, False), None)
    w.ok(w.last_publish(one))
    assert w.sizes("f") == {"a": 100, "moved": 5}


def test_an_upload_follows_its_directory_and_ends_with_its_directory_folder_or_user(w):
    w.pause(where="f/d/a")
    w.ok(w.move("f/d", "f/e"))
    w.ok(w.last_publish(w.resume(40)))
    w.ok(w.move("f/e/a", "f/a"))
    upload = w.create("removed", 40, where="f/e/b")
    w.ok(c.Rmdir(w.bob, path("f/e")))
    assert w.refused(c.Checkpoint(w.ann, upload, content(50), w.placement)) == Code.NOT_FOUND
    assert w.refused(w.last_publish(upload)) == Code.NOT_FOUND
    assert (w.state_of("removed"), w.state_of(), w.partial_bytes()) == (None, (100, True), 0)

    w.ok(c.Mkdir(w.ann, path("f/d")))
    w.pause("moved", where="f/d/a")
    w.ok(w.move("f/d", "g/d"))
    assert (w.state_of("moved"), w.partial_bytes()) == (None, 0)
    w.pause("in g", where="g/a")
    w.do("remove folder g", force=True)
    assert w.state_of("in g") is None
    w.pause("of ann", where="f/b")
    w.ok(c.UserRemove("ann"))
    assert (w.partial_bytes(), w.machine._db.execute("SELECT * FROM resumable").fetchall()) == (0, [])


def test_quotas_count_the_bytes_and_allow_for_the_file_that_is_replaced(w):
    w.do("set folder f", quota_bytes=150)
    w.send("f/a", 100)
    assert w.refused(c.ResumableCreate(w.ann, spec("new", "f/b", 51), False)) == Code.QUOTA
    upload = w.create("deferred", 150, length=None)
    assert w.refused(c.Checkpoint(w.ann, upload, content(151), w.placement)) == Code.QUOTA
    assert w.refused(c.ResumableOpen(w.ann, key("deferred"), 150, 149)) == Code.INVALID
    assert w.refused(c.ResumableCreate(w.ann, spec("again"), False)) == Code.QUOTA
    w.ok(c.EndUpload(w.ann, upload))
    assert w.refused(c.ResumableCreate(w.bob, spec("again"), False)) == Code.QUOTA
    upload = w.create("again", 150, length=150)  # the client has lost the first upload, and starts over
    assert w.state_of("deferred") is None
    w.ok(w.last_publish(upload, 150))
    assert w.stored("folder f") == (1, 150)


def test_rights_names_and_holds_are_checked_at_the_creation_and_at_the_end(w):
    replacing = w.create("replacing")
    exclusive = w.create("exclusive", overwrite=False)
    w.send("f/a", session=w.bob)
    assert w.refused(w.last_publish(exclusive)) == Code.EXISTS
    assert w.refused(c.ResumableCreate(w.ann, spec("new", overwrite=False), False)) == Code.EXISTS
    assert w.refused(c.ResumableCreate(w.ann, spec("new", "f/d"), False)) == Code.IS_A_DIRECTORY
    w.ok(c.HoldAdd("case", "/:f/a"))
    w.denied(w.last_publish(replacing))
    w.denied(c.ResumableCreate(w.ann, spec("new"), False))
    w.release("case")
    w.limit("write")
    assert w.refused(w.last_publish(replacing)) == Code.PERMISSION
    assert w.refused(c.ResumableCreate(w.ann, spec("new"), False)) == Code.PERMISSION
    w.ok(w.last_publish(w.create("drop box", where="f/b")))
    w.limit("read")
    assert w.refused(c.ResumableOpen(w.ann, key("replacing"), 0, None)) == Code.PERMISSION


def test_a_pending_file_completes_its_upload_and_a_refused_one_deletes_it(w):
    w.rule(on=("inspect",), hold=True)
    assert w.refused(c.ResumablePut(w.ann, spec("small", length=1), content(1), b"x", "d")) == Code.UNINSPECTED
    for name, verdict in (("pending", Verdict()), ("refused", Verdict((), "r", "a virus"))):
        upload = w.create(name, 40, where=f"f/{name}")
        assert w.refused(w.last_publish(upload)) == Code.UNINSPECTED
        w.ok(c.ScreenedPublish(w.ann, upload, content(100), w.placement, "d", c.Attrs(), 0, False, verdict))
    assert (w.state_of("pending"), w.state_of("refused")) == ((100, True), None)
    assert w.rows() == ["upload /:f/pending pending", "upload /:f/refused failed scan result"]


def test_an_upload_outlasts_an_outage_of_the_scanner_unless_it_can_never_be_scanned(w):
    def publish(upload, verdict):
        return w.ok(c.ScreenedPublish(w.ann, upload, content(100), w.placement, "d", c.Attrs(), 0, False, verdict))

    passed = w.rule(on=("inspect",))
    assert "refused" in publish(w.create("large", 100, where="f/large"), UNSCANNABLE)
    assert "refused" in publish(w.create(size=100), DOUBT)
    assert (w.state_of("large"), w.state_of(), w.partial_bytes()) == (None, (100, False), 100)
    publish(w.resume(100), passed)
    assert (w.state_of(), w.stat("f/a")["size"], w.partial_bytes()) == ((100, True), 100, 0)


def test_an_upload_that_is_cancelled_or_expires_is_a_failed_transfer(w):
    w.rule(on=("upload-failed",))
    w.ok(c.ResumablePut(w.ann, spec("small", "f/small", 1), content(1), b"x", "d"))
    w.pause("cancelled", where="f/cancelled")
    w.pause("idle", where="f/idle")
    w.pause("active", where="f/active")
    w.ok(c.ResumableDelete(w.other, key("cancelled"), True))
    w.ok(c.Logout(w.ann, "closed"))
    w.now_ms += 23 * HOUR_MS
    w.resume(40, "active", w.other)
    w.now_ms += HOUR_MS
    w.ok(c.NoOp())
    assert [w.state_of(name, w.other) for name in ("small", "idle", "active")] == [None, None, (40, False)]
    assert w.partial_bytes() == 40
    assert w.events() == ["upload-failed /:f/cancelled 40", "upload-failed /:f/idle 40"]
    assert w.rows() == [
        "upload /:f/small ok",
        "upload /:f/cancelled failed error",
        "upload /:f/idle failed connection lost",
    ]


def test_the_unfinished_and_the_remembered_uploads_of_a_user_are_bounded(w, monkeypatch):
    monkeypatch.setattr(resumable, "MAX_UNFINISHED", 2)
    monkeypatch.setattr(resumable_store, "MAX_COMPLETED", 2)
    for name in "abc":
        w.ok(c.ResumablePut(w.ann, spec(name, length=1), content(1), b"x", "d"))
    assert [w.state_of(name) for name in "abc"] == [None, (1, True), (1, True)]
    assert w.refused(c.ResumablePut(w.ann, spec("c", length=1), content(1), b"x", "d")) == Code.CONFLICT
    w.pause("d")
    w.pause("e")
    assert w.refused(c.ResumableCreate(w.ann, spec("f"), False)) == Code.LIMIT
    w.create("f", session=w.bob)
    w.now_ms += HOUR_MS
    w.pause("f")
    assert [w.state_of(name) for name in "def"] == [None, (40, False), (40, False)]


def test_an_upload_through_a_link_belongs_to_that_link(w):
    w.do("set group all", links="request", protocols="all")

    def visitor(link):
        return w.ok(
            c.ProtocolLogin(
                "id-n1",
                w.machine.members.epoch("id-n1"),
                "ann",
                "192.0.2.9:1",
                method_of(link, ""),
                w.machine.users.get("ann").credential,
                protocol="https",
                source=f"link:{link}",
            )
        )["session"]

    one, two = (
        w.ok(c.ShareLinkCreate(w.ann, "request", path("f"), digit * 64, w.now_ms + HOUR_MS))["id"] for digit in "12"
    )
    first = visitor(one)
    later = visitor(one)
    w.pause("own")
    for name in ("k", "left"):
        w.create(name, 40, first)
    w.ok(c.Logout(first, "closed"))
    assert [w.state_of(session=session) for session in (later, visitor(two), w.ann)] == [(40, False), None, None]
    assert w.state_of("own", later) is None
    w.send("f/a", 7)
    w.publish(later, w.resume(40, session=later), 100)
    assert w.sizes("f") == {"a": 7, "a (2)": 100}
    w.ok(c.ShareLinkRevoke(one, w.ann))
    assert w.partial_bytes() == 40

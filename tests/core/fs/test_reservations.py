"""Uploads in progress share a quota, and their owners can list and discard whatever is unfinished."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.reservations import MAX_SLACK_BYTES
from raftmft.core.outcome import Code
from tests.support.core.inspections import hold, rule
from tests.support.core.machine_world import content, path
from tests.support.core.resumable_world import Resuming

pytestmark = pytest.mark.slow


class Reserving(Resuming):
    """The folder f has a quota of 100 bytes."""

    def reserving(self, name, size, session=None, unchanged=0):
        session = session or self.ann
        return c.ReserveSpace(session, self.begin(session, name, truncate=not unchanged)["upload"], size, unchanged)

    def reserve(self, *args, **options):
        self.ok(command := self.reserving(*args, **options))
        return command.upload

    def free(self):
        return self.machine.namespace.quota_at(self.bob, path("f"))[0].largest_size()


@pytest.fixture
def w(tmp_path):
    world = Reserving(tmp_path / "state")
    world.do("set folder f", quota_bytes=100)
    yield world
    world.db.close()
    world.machine.close()


def test_a_reservation_counts_once_and_ends_with_its_upload_member_or_user(w):
    first = w.reserve("f/a", 50)
    second = w.reserve("f/b", 30, w.other)
    w.checkpoint(w.ann, first, 20)
    assert w.apply(w.reserving("f/c", 21, w.bob)).rejection.text == (
        "the quota of 100 bytes would be exceeded: at least 21 bytes are needed and 20 are free; unfinished uploads "
        "hold 80 bytes; discard them or ask for a larger quota"
    )
    assert w.refused(w.last_publish(w.begin(w.ann, "f/small")["upload"], 21)) == Code.QUOTA
    assert w.code(c.ReserveSpace(w.other, second, 51)) == Code.QUOTA
    w.ok(c.ReserveSpace(w.ann, first, 100))  # the refusal has freed the other upload's space
    w.ok(w.last_publish(first, 60))
    w.reserve("f/b", 10, w.other)
    w.reserve("f/c", 5)
    assert w.free() == 25
    w.ok(c.MemberBoot("id-n2", b"again", "1.0", w.machine.settings.level))
    w.bob = w.login("bob")
    assert w.free() == 35
    w.ok(c.UserRemove("ann"))
    assert w.free() == 40 and not w.machine._db.execute("SELECT * FROM reserved_trees").fetchall()

    w.do("set folder f", quota_bytes=(quota := 100 << 20))
    outcomes = [w.apply(w.reserving(f"f/{number}", 100_000, w.bob)) for number in range(80)]
    assert quota < sum(outcome.value["allowed"] for outcome in outcomes if outcome.ok) <= quota + MAX_SLACK_BYTES


def test_one_upload_at_a_time_uses_the_space_of_a_file_and_a_retry_supersedes_it(w):
    w.send("f/a", 90)
    lost = w.reserve("f/a", 92)
    appends = [w.reserve("f/a", 94, unchanged=90) for _ in range(2)]
    assert w.free() == 0
    assert w.code(w.reserving("f/a", 20, w.bob)) == w.code(w.reserving("f/a", 93, w.other)) == Code.QUOTA
    w.machine.descriptions.check_upload(w.other, path("f/a"), 92, None)
    assert w.ok(retry := w.reserving("f/a", 92, w.other))["revoked"] == lost
    for append in appends:
        w.ok(c.EndUpload(w.ann, append))
    w.ok(c.Publish(w.other, retry.upload, content(92), w.placement))

    w.ok(c.ReserveSpace(w.ann, writer := w.create(length=95), 95))
    w.checkpoint(w.ann, writer, 50)
    w.ok(c.EndUpload(w.ann, writer))
    assert w.free() == 8, "between two requests, the checkpoint still uses the old file's space"
    w.ok(c.ReserveSpace(w.ann, writer := w.resume(50), 95))
    w.checkpoint(w.ann, writer, 95)
    assert w.free() == 5
    w.ok(w.last_publish(w.resume(95), 95))
    w.reserve("f/a", 70)
    w.ok(c.Remove(w.bob, path("f/a")))
    assert w.free() == 30


def test_only_the_uploader_and_administrators_list_and_discard_what_is_unfinished(w):
    w.checkpoint(w.ann, cut := w.reserve("f/cut", 9), 5)
    w.ok(c.EndUpload(w.ann, cut))
    w.checkpoint(w.ann, w.reserve("f/saved", 8), 3)
    running = w.reserve("f/running", 7)
    w.pause(size=6, length=10, where="f/tus")
    rule(w, hold=True)
    pending = hold(w, "f/held")
    lists = w.machine.unfinished
    items = lists.of_session(w.other, 0, 10)
    assert [f"{item.path} {item.size} {item.state}" for item in items] == [
        "/f/cut 5 interrupted",
        "/f/saved 8 uploading",
        "/f/running 7 uploading",
        "/f/tus 6 interrupted",
        "/f/held 20 pending",
    ]
    assert sum(item.size for item in items) == 100 - w.free()
    assert [item.path for item in lists.of_tree("/:f", cut, 2)] == ["/:f/saved", "/:f/running"]
    assert lists.of_session(w.bob, 0, 10) == lists.of_tree("/ann", 0, 10) == []
    assert {w.refused(c.DiscardUpload(w.bob, item.id)) for item in items} == {Code.NOT_FOUND}
    assert w.refused(c.AdminDiscardUpload(pending)) == Code.CONFLICT
    assert w.ok(c.AdminDiscardUpload(running)) == {"revoked": running}
    for item in lists.of_session(w.ann, 0, 10):
        w.ok(c.DiscardUpload(w.other, item.id))
    assert (w.free(), w.machine.uploads.count()) == (100, 0)
    assert "upload /:f/cut failed" in " ".join(w.rows())

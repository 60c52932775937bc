"""A file for a rule whose queue is full is refused, and a file that was admitted always gets its event."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_queue(r):
    r.ok(c.ConfigSet("rules.max_queue", "1"))
    yield
    assert r.machine.rules.counts()["missed"] == 0


def fill(r, name="f/first.csv", **conditions):
    r.rule(**conditions)
    r.put(r.ann, name)
    r.leave_alone()


def opening(r, name, session=None):
    return c.BeginUpload(session or r.ann, path(name), truncate=True)


@pytest.mark.parametrize("name", ["f/a.csv", "f/first.csv", "f/a.csv.filepart"])
def test_an_open_is_refused_until_the_queue_has_space(r, name):
    fill(r, names="*.csv")
    assert r.code(opening(r, name)) == Code.QUEUE_FULL
    assert r.machine.inline_uploads.prepare(r.ann, path(name), truncate=True, mode=None) is None
    r.ok(c.EventRetry((1,), True))
    r.ok(opening(r, name))


def test_files_that_the_full_rule_does_not_select_are_accepted(r):
    fill(r, names="*.csv", folders=["f"], users=["ann"])
    for name in ("f/a.txt", "f/a.txt.filepart", "g/a.csv"):
        r.put(r.ann, name)
    r.put(r.bob, "f/b.csv")


def test_an_upload_in_progress_gets_its_event_beyond_the_limit(r):
    upload = r.begin(r.ann, "f/slow")["upload"]
    fill(r)
    r.publish(r.ann, upload)
    assert len(r.events()) == 2


def test_a_pending_file_gets_its_event_but_cannot_be_renamed_into_a_full_queue(r):
    verdict = r.rule("scan", ("inspect",), hold=True)
    r.rule(names="*.csv")
    pending = []
    for name in ("f/a.csv", "f/b.csv", "f/c.txt"):
        upload = r.begin(r.ann, name, truncate=True)["upload"]
        r.ok(c.ScreenedPublish(r.ann, upload, content(20), r.placement, "d", c.Attrs(), 0, False, Verdict()))
        pending.append(r.index)
    for number in pending[:2]:
        r.ok(c.HeldVerdict(number, verdict))
    assert len(r.events()) == 2
    assert r.refused(r.move("f/c.txt", "f/c.csv")) == Code.QUEUE_FULL


def test_a_size_condition_is_decided_at_the_close(r):
    fill(r, min_bytes=10)
    r.put(r.ann, "f/small", 9)
    upload = r.begin(r.ann, "f/large")["upload"]
    assert r.refused(c.Publish(r.ann, upload, content(10), r.placement, "d")) == Code.QUEUE_FULL


@pytest.mark.parametrize(("size", "truncate"), [(0, True), (0, False), (5, False)])
def test_a_sender_can_finish_the_upload_that_has_filled_the_queue(r, size, truncate):
    r.rule()
    r.put(r.ann, "f/a", size)
    r.publish(r.ann, r.begin(r.ann, "f/a", truncate=truncate)["upload"], 10)
    r.ok(r.move("f/a", "f/b"))
    assert r.events() == ["upload /:f/b 10"]


@pytest.mark.parametrize("trigger", ["upload", "rename"])
def test_a_rename_is_refused_and_leaves_the_file(r, trigger):
    r.put(r.ann, "a")
    r.put(r.ann, "b")
    r.leave_alone()
    r.rule(on=[trigger], folders=["f"])
    r.ok(r.move("a", "f/a"))
    assert r.refused(r.move("b", "f/b")) == Code.QUEUE_FULL


def test_a_refused_final_rename_can_be_repeated(r):
    r.limit("drop-box")
    r.put(r.ann, "f/a.filepart")
    r.rule()
    r.put(r.ann, "f/first")
    assert r.refused(r.move("f/a.filepart", "f/a")) == Code.QUEUE_FULL
    r.ok(c.EventRetry((1,), True))
    r.ok(r.move("f/a.filepart", "f/a"))
    assert r.events() == ["upload /:f/a 10"]


def test_a_directory_is_moved_with_all_its_events_or_not_at_all(r):
    for directory in ("one", "two"):
        r.ok(c.Mkdir(r.ann, path(directory)))
        for name in "abc":
            r.put(r.ann, f"{directory}/{name}")
    r.leave_alone()
    r.rule(folders=["f"])
    r.ok(r.move("one", "f/one"))
    assert r.refused(r.move("two", "f/two")) == Code.QUEUE_FULL
    assert len(r.events()) == 3


def test_the_delivery_of_another_rule_is_refused_and_names_the_full_rule(r):
    fill(r, folders=["f"])
    r.rule("mover", folders=["g"])
    r.put(r.ann, "g/a")
    r.leave_alone()
    move = c.EventFileAttempt(2, 0, "move", "/:f/a", "wait", 0, None, "", 0, Verdict(), "move", "")
    assert "the queue of rule r is full" in r.apply(move).rejection.text
    r.ok(c.EventRetry((1,), True))
    r.ok(move)
    assert r.events() == ["upload /:f/a 10"]


def test_an_open_batch_can_be_completed_but_no_other_begun(r):
    fill(r, batch_marker="*.done")
    assert r.refused(opening(r, "g/a")) == Code.QUEUE_FULL
    r.put(r.ann, "f/second.csv")
    r.put(r.ann, "f/all.done")
    r.leave_alone()
    assert r.refused(opening(r, "f/third.csv")) == Code.QUEUE_FULL

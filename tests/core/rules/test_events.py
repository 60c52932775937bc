"""Which events are committed, and what becomes of them."""

import json

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.old_logs.commands import EventFile, EventStep
from raftmft.core.outcome import Code
from raftmft.core.rules.commands import EventRetry, EventsTake, Happened, RuleSet
from raftmft.core.rules.registry import READ_HERE
from raftmft.core.rules.triggers import INSPECT, TRIGGERS
from tests.support.core.machine_world import content, path

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def another_member_agrees(w):
    w.grant("group all", "all", at="/in")
    yield
    assert w.replayed().digest() == w.machine.digest()


def rule(w, name="r", on=("upload",), actions="a", **more):
    spec = {**READ_HERE, "on": on, "actions": [{"line": line} for line in actions], **more}
    w.ok(RuleSet(name, json.dumps(spec), getattr(w.machine.rules.all.get(name), "version", 0)))


def told(w, *facts, **which):
    return [" ".join(str(one.facts[fact]) for fact in facts).strip() for one in w.machine.events.page(**which)][::-1]


def act(w, number, *what):
    while w.ok(EventFile(number, w.machine.events.get(number).turn, *what)).get("again"):
        pass


def test_each_operation_triggers_one_event(w):
    rule(w, on=[one for one in TRIGGERS if one != INSPECT])
    w.put(w.login(), "in/x", 0)
    w.leave_alone()
    w.ok(c.ReadEnd(((w.bob, w.ok(c.OpenRead(w.bob, path("in/x")))["open"], 0, True),)))
    for command in (
        c.Mkdir(w.ann, path("d")),
        c.Rename(w.ann, path("in/x"), path("d/y")),
        c.Remove(w.ann, path("d/y")),
        c.LoginRefused("id-n1", (("192.0.2.9", "root", "unknown user", 3),)),
    ):
        w.ok(command)
    assert told(w, "event", "file") == [
        "login",
        "upload /:f/x",
        "download /:f/x",
        "mkdir /ann/d",
        "rename /ann/d/y",
        "delete /ann/d/y",
        "login-refused",
    ]
    assert len(set(told(w, "key"))) == 7


def test_an_upload_is_reported_once_when_it_is_complete(w):
    rule(w)
    closed, more, cut, never = (w.begin(w.ann, name)["upload"] for name in ("closed", "more", "cut", "never"))
    w.checkpoint(w.ann, never, 5)
    for upload in (closed, closed, more, cut):
        assert w.publish(w.ann, upload, 5, goes_on=True)["told_at_close"]
    w.put(w.ann, "x.filepart", 7)
    assert told(w) == []
    w.ok(c.EndUpload(w.ann, closed, keep=False))
    w.ok(c.EndUpload(w.ann, cut, keep=True))
    w.publish(w.ann, more, 6)
    w.ok(c.Rename(w.ann, path("x.filepart"), path("x")))
    w.ok(c.Logout(w.ann))
    assert told(w, "name", "size") == ["closed 5", "more 6", "x 7"]
    assert [event.size for event in w.machine.events.page()] == [7, 6, 5]


@pytest.mark.parametrize(
    ("condition", "fits", "other"),
    [
        ("users", ["ann"], ["bob"]),
        ("groups", ["all"], ["x"]),
        ("folders", ["f"], ["g"]),
        ("names", "*.csv", "!*.csv"),
        ("min_bytes", 10, 11),
        ("max_bytes", 10, 9),
        ("networks", "192.0.2.0/24", "10.0.0.0/8"),
        ("enabled", True, False),
    ],
)
def test_only_a_rule_whose_condition_matches_gets_an_event(w, condition, fits, other):
    rule(w, "fits", **{condition: fits})
    rule(w, "other", **{condition: other})
    w.put(w.ann, 'in/="\n\\{{x}}.CSV')
    assert [event.rule for event in w.machine.events.page()] == ["fits"]


def test_a_full_queue_is_reported_and_stops_no_operation_without_a_file(w):
    rule(w, on=["mkdir"])
    w.ok(c.ConfigSet("rules.max_queue", "2"))
    for name in "abcde":
        w.ok(c.Mkdir(w.ann, path(name)))
    assert (told(w, "name"), w.machine.rules.counts()["missed"]) == (["a", "b"], 3)
    assert sum("misses events" in record["target"] for record in w.machine.audit.query(kind="admin")) == 1


def test_an_attempt_counts_once_and_a_retry_uses_the_changed_rule(w):
    rule(w, actions="ab")
    w.put(w.ann, "x")
    rule(w, actions="a")
    w.ok(EventsTake("id-n1", ("id-n3",)))
    w.ok(EventStep(1, 0))
    assert w.refused(EventStep(1, 0)) == Code.STALE_COMMAND and w.machine.events.owners() == ["id-n3"]
    w.ok(EventStep(1, 1, "500", 5000))
    assert [w.machine.events.due("id-n3", "r", w.now_ms + ms, 9) for ms in (0, 5000, -3_600_000)] == [[], [1], [1]]
    w.ok(EventStep(1, 2, "500"))
    assert w.refused(RuleSet("r", "", w.machine.rules.all["r"].version)) == Code.CONFLICT
    rule(w, actions="ac")
    w.ok(EventRetry((1, 1)))
    w.ok(EventStep(1, 4))
    assert w.machine.rules.counts() == {"waiting": 0, "failed": 0, "done": 1, "missed": 0, "loops": 0}


def test_an_event_keeps_its_content_and_leaves_a_newer_file_alone(w):
    rule(w, actions="ab", max_bytes=5)
    w.put(w.ann, "x", 5)
    w.put(w.ann, "x", 6)
    assert content(5) in [one for page in all_contents(w.machine._db) for _, one in page]
    act(w, 1, "copy", "/:g/a/b/x")
    act(w, 1, "delete")
    assert (w.machine.browser.file("/:g/a/b/x").manifest, w.stat("x")["size"]) == (content(5), 6)


def test_a_rule_cannot_delete_a_file_after_a_partial_download(w):
    w.put(w.ann, "x", 5)
    rule(w, on=["download"])
    for size in (4, 5):
        w.ok(c.ReadEnd(((w.ann, w.ok(c.OpenRead(w.ann, path("x")))["open"], size, True),)))
    assert w.refused(EventFile(1, 0, "delete")) == Code.INVALID
    act(w, 2, "delete")
    assert w.stored("user ann") == (0, 0)


def test_rules_that_trigger_each_other_come_to_an_end(w):
    rule(w, "there", folders=["f"])
    rule(w, "back", folders=["g"])
    w.put(w.ann, "in/x")
    act(w, 1, "move", "/:g/x")
    act(w, 2, "copy", "/:f/x")
    assert [w.machine.rules.counts()[count] for count in ("waiting", "done", "loops")] == [0, 2, 1]
    assert w.stored("folder f") == w.stored("folder g") == (1, 10)


def test_a_move_follows_no_link_and_obeys_the_target_quota(w):
    w.put(w.ann, "in/y")
    w.ok(c.Symlink(w.ann, path("in/l"), b"."))
    w.do("set folder g", quota_bytes=9)
    rule(w)
    w.put(w.ann, "x")
    assert [w.refused(EventFile(1, 0, "move", to)) for to in ("/:f/l/x", "/:f/y", "/:g/x", "/:f/../x", "/:h/x")] == [
        Code.NOT_A_DIRECTORY,
        Code.EXISTS,
        Code.QUOTA,
        Code.INVALID,
        Code.NOT_FOUND,
    ]
    act(w, 1, "move", "/:f/y", True)
    assert (w.stored("folder f"), w.stored("user ann")) == ((1, 10), (0, 0))


def test_a_quota_is_reported_each_time_that_it_gets_nearly_full(w):
    rule(w, on=["quota"])
    w.do("set folder f", quota_bytes=100)
    for size in (89, 90, 99, 10, 95):
        w.put(w.ann, "in/x", size)
    assert told(w, "detail") == ["the folder f is 90 % full", "the folder f is 95 % full"]


def test_a_run_is_reported_once_even_when_the_clock_is_set_back(w):
    rule(w, on=["schedule"])
    for mark in (5, 5, 6, 4, 5, 6, 7):
        w.ok(Happened("r", "schedule", "s", mark, str(mark)))
    assert told(w, "detail") == ["5", "6", "7"]

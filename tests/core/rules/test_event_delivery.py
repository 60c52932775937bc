"""What rules deliver, and in which order."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.inspection.commands import HeldVerdict, ScreenedPublish
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.outcome import Code
from raftmft.core.rules.commands import EventProgress, EventRetry
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

HOUR_MS = 3_600_000


def step(r, number, error="", delay_ms=0):
    r.ok(EventStep(number, r.machine.events.get(number).turn, error, delay_ms))


# --- moves -----------------------------------------------------------------------------------------------------------
def test_each_upload_to_one_name_is_moved(r):
    r.rule(folders=["f"], steps=2)
    for size in (1, 2, 3):
        r.put(r.ann, "f/a.csv", size)
    for number in (1, 2, 3):
        r.act(number, "move", "/:g/a.csv", exists="number")
    assert (r.sizes("f"), r.sizes("g")) == ({}, {"a.csv": 1, "a-1.csv": 2, "a-2.csv": 3})
    r.act(2, "delete")
    assert list(r.sizes("g")) == ["a-2.csv", "a.csv"], "later steps get the delivered file"


@pytest.mark.parametrize("action", [("move", "/:g/a"), ("move", "/:f/d/a"), ("delete",)])
def test_an_open_overwrite_keeps_its_name_when_a_rule_moves_or_deletes_the_old_file(r, action):
    r.rule(names="a", folders=["f"])
    r.put(r.ann, "f/a", 1)
    upload = r.begin(r.ann, "f/a", truncate=True)["upload"]
    r.act(1, *action)
    r.publish(r.ann, upload, 2)
    assert r.sizes("f") == {"a": 2}
    assert [r.machine.browser.file(target).manifest.size for target in action[1:]] == [1] * len(action[1:])


def test_a_move_replaces_an_existing_target_only_in_overwrite_mode(r):
    r.put(r.bob, "g/a", 1)
    r.rule(folders=["f"])
    r.put(r.ann, "f/a", 2)
    assert [r.refused(r.action(1, "move", "/:g/a", exists=word)) for word in ("wait", "fail")] == [
        Code.EXISTS,
        Code.INVALID,
    ]
    r.act(1, "move", "/:g/a", exists="overwrite")
    assert r.sizes("g") == {"a": 2}


@pytest.mark.parametrize(
    ("name", "numbered"),
    [("a", "a-{}"), (".a", ".a-{}"), ("a.tar.gz", "a.tar-{}.gz"), ("ä" * 125 + ".csv", "ä" * 124 + "-{}.csv")],
)
def test_numbers_count_up_and_skip_a_name_that_is_being_uploaded(r, name, numbered):
    r.rule(steps=6)
    r.put(r.ann, "x")
    r.begin(r.bob, "g/" + numbered.format(2))
    for _ in range(6):
        r.act(1, "copy", f"/:g/{name}", exists="number")
    assert set(r.sizes("g")) == {name, *map(numbered.format, (1, 3, 4, 5, 6))}


# --- results ---------------------------------------------------------------------------------------------------------
def test_a_result_is_kept_for_later_steps_until_the_event_is_done(r):
    r.switch_off_trash()
    r.rule(names="*.csv", steps=4)
    r.put(r.ann, "a.csv", 5)
    r.convert(1, "/ann/a.pgp", 9)
    r.act(1, "move", "/:g/out.pgp", result=1)
    r.ok(c.Remove(r.bob, path("g/out.pgp")))
    result = r.machine.events.with_result(r.machine.events.get(1), 1)
    assert (result.content, result.facts["file"], result.facts["size"]) == (content(9), "/:g/out.pgp", 9)
    assert content(9) in [one for page in all_contents(r.machine._db) for _, one in page]
    r.act(1, "delete", result=1)
    assert r.stat("a.csv")["size"] == 5
    r.act(1, "delete")
    assert content(9) not in [one for page in all_contents(r.machine._db) for _, one in page]


def test_progress_lasts_for_one_step_and_through_a_retry(r):
    r.rule(steps=2)
    r.put(r.ann, "a")
    r.ok(EventProgress(1, 0, "half"))
    step(r, 1, "given up")
    assert r.refused(EventProgress(1, 0, "late")) == Code.STALE_COMMAND
    r.ok(EventRetry((1,)))
    assert r.machine.events.get(1).progress == "half"
    step(r, 1)
    assert r.machine.events.get(1).progress == ""


def test_a_receiver_can_ask_for_a_long_delay(r):
    r.rule()
    r.put(r.ann, "a")
    step(r, 1, "429", 2 * HOUR_MS)
    assert [r.due(after_ms) for after_ms in (0, 2 * HOUR_MS - 1, 2 * HOUR_MS, -HOUR_MS)] == [[], [], [1], [1]]


# --- inspection ------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("verb", ["copy", "move", "write"])
def test_what_a_rule_delivers_is_inspected_for_its_target(r, verb):
    r.do("add folder aside")
    good = r.rule("scan", on=["inspect"], folders=["g"], quarantine="aside")
    r.rule(folders=["f"])
    fields = {"content": content(9), "placement": r.placement} if verb == "write" else {}
    for name in "ab":
        r.put(r.ann, f"f/{name}")
    assert r.refused(r.action(1, verb, "/:g/a", **fields)) == Code.UNINSPECTED
    r.act(1, verb, "/:g/a", verdict=Verdict((), "scan", "a virus"), **fields)
    r.act(2, verb, "/:g/b", verdict=good, **fields)
    refused = r.machine.events.get(1)
    assert (refused.state, refused.error) == ("failed", "/:g/a: the file is refused: a virus")
    assert list(r.sizes("g")) == ["b"] and "a" in r.sizes("f") and r.stored("folder aside")[0] == 1


def test_content_that_an_inspector_has_seen_is_not_shown_to_it_again(r):
    r.rule(folders=["f"], steps=2)
    r.put(r.ann, "f/old")
    good = r.rule("scan", on=["inspect"])
    upload = r.begin(r.ann, "f/new")["upload"]
    r.ok(ScreenedPublish(r.ann, upload, content(5), r.placement, "d", c.Attrs(), 0, False, good))
    assert r.refused(r.action(1, "move", "/:g/old")) == Code.UNINSPECTED
    r.act(2, "move", "/:g/new")
    assert r.refused(r.action(2, "write", "/:g/clear", content=content(9), placement=r.placement)) == Code.UNINSPECTED


# --- order -----------------------------------------------------------------------------------------------------------
def test_one_sessions_events_run_in_order_and_sessions_in_parallel(r):
    r.rule(steps=2)
    for session, name in ((r.ann, "a"), (r.ann, "b"), (r.bob, "c"), (r.ann, "d")):
        r.put(session, name)
    assert r.due() == [1, 3] and r.machine.events.blocker(r.machine.events.get(4)) == "event 1"
    step(r, 1, "500", 60_000)
    assert r.due() == [3]
    step(r, 1)
    assert r.due() == [1, 3]
    step(r, 1)
    assert r.due() == [2, 3]
    r.ok(EventRetry((2,), drop=True))
    assert r.due() == [3, 4]


def test_a_failed_event_blocks_only_markers_and_runs_first_after_a_retry(r):
    r.rule()
    for name, size in (("bad", 5), ("good", 5), ("bad.fin", 0)):
        r.put(r.ann, name, size)
    step(r, 1, "410")
    events = r.machine.events
    assert r.due() == [2] and [events.failed_before(events.get(number)) for number in (2, 3)] == [0, 1]
    r.ok(EventRetry((1,)))
    assert r.due() == [1] and not events.failed_before(events.get(3))


def test_the_order_holds_through_a_chain_of_rules(r):
    r.rule(folders=["f"])
    r.rule("next", folders=["g"])
    for number, name in enumerate("ab"):
        r.put(r.ann, f"f/{name}")
        r.act(2 * number + 1, "move", f"/:g/{name}")
    assert r.due(rule="next") == [2]


@pytest.mark.parametrize("is_accepted", [True, False])
def test_a_marker_waits_for_data_that_is_held_for_inspection(r, is_accepted):
    good = r.rule("scan", on=["inspect"], names="*.csv", hold=True)
    r.rule()
    upload = r.begin(r.ann, "a.csv")["upload"]
    r.ok(ScreenedPublish(r.ann, upload, content(5), r.placement, "d", c.Attrs(), 0, False, Verdict()))
    held = r.index
    r.put(r.ann, "a.fin", 1)
    assert r.due() == [] and r.machine.events.blocker(r.machine.events.get(1)) == "the inspection of a.csv"
    r.ok(HeldVerdict(held, good if is_accepted else Verdict((), "scan", "bad")))
    assert r.due() == [2 if is_accepted else 1]

"""Every file is in exactly one batch, and no marker announces an incomplete one."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.outcome import Code
from raftmft.core.pause import RESTORED
from raftmft.features.rules import batches
from raftmft.features.rules.previews import event_drop
from raftmft.node.config.view import ConfigView
from tests.support.core.ftp_sessions import login
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

HOUR_MS = 3_600_000
BAD = Verdict((), "scan", "bad")
MARKED = {"batch_marker": "*.done", "folders": ["f"]}


def send(r, names, size=10, session=None, is_finished=True):
    for name in names.split():
        r.put(session or r.ann, f"f/{name}", size)
        if is_finished:
            r.ok(c.FinishBlocks(session or r.ann, path(f"f/{name}")))


def look(r):
    """Starts what can start. Returns each unfinished batch's names, and its error or what it waits for."""
    machine = r.machine
    found = []
    while r.ok(c.BatchesStart(tuple(one.event for one in machine.batches.store.select("1", limit=100))))["more"]:
        pass
    for event in map(machine.batches.store.event_of, machine.batches.store.select("1", limit=100)):
        waits_for = batches.shown(machine, event, r.now_ms)["waits_for"] if event.blocked and not event.error else ""
        why = event.error.partition(";")[0] or waits_for
        assert (event.id in r.due()) == (not why)
        found.append(" ".join(one.facts["name"] for one in machine.events.files.page(event, 0)) + (why and f": {why}"))
    return found


def sizes(r, number=1):
    return [one.size for one in r.machine.events.files.page(r.machine.events.get(number), 0)]


def end(r, number, error=""):
    r.ok(c.EventStep(number, r.machine.events.get(number).turn, error))


def inspected(r, name, verdict=None):
    upload = r.begin(r.ann, f"f/{name}", truncate=True)["upload"]
    r.ok(c.ScreenedPublish(r.ann, upload, content(5), r.placement, "d", c.Attrs(), 0, False, verdict or Verdict()))
    number = r.index
    r.leave_alone()
    return number


def test_each_directory_has_a_batch_and_its_marker_is_exempt_from_name_and_size_conditions(r):
    r.rule(**MARKED, names="p*", min_bytes=5)
    send(r, "d/p3", session=r.bob)
    send(r, "p2 other p1.part")
    r.ok(r.move("f/p1.part", "f/p1"))
    send(r, "p4 x.done", 1)
    assert look(r) == ["p3: the marker *.done", "p2 p1 x.done"]
    assert {"count": 2, "size": 20, "names": "p2\np1"}.items() <= r.machine.events.get(2).facts.items()


def test_batches_with_the_same_names_never_interleave(r):
    r.rule(**MARKED)
    for size in (1, 2):
        send(r, "a b", size)
        send(r, "x.done x.done", 0, is_finished=False)
    assert look(r) == ["a b x.done: the end of the upload of x.done"] * 2
    r.now_ms += 6000
    assert look(r) == ["a b x.done", "a b x.done: event 1, an earlier batch"]
    assert (sizes(r), sizes(r, 2)) == ([1, 1, 0], [2, 2, 0])
    end(r, 1, "no")
    assert look(r) == ["a b x.done: batch 2 has replaced its files", "a b x.done"]
    r.ok(c.EventRetry((1,), True))
    end(r, 2)
    send(r, "x.done")
    assert look(r) == ["x.done"]


def test_only_the_sender_changes_an_open_batch(r):
    r.rule(**MARKED)
    send(r, "a b c e g")
    send(r, "a", 3)
    for command in (
        r.move("f/b", "f/b2"),
        c.Remove(r.ann, path("f/c")),
        c.Remove(r.bob, path("f/e")),
        r.move("f/g", "f/d/g"),
        c.Remove(r.ann, path("f/d/g")),
    ):
        r.ok(command)
    send(r, "e x.done", 4)
    r.ok(c.Remove(r.ann, path("f/a")))
    assert (look(r), sizes(r)) == (["e a b2 e x.done"], [10, 3, 10, 4, 4])
    assert r.kept("/:f/a") == [10, 3]


def test_a_batch_names_the_senders_of_the_files_that_it_has(r):
    r.rule(**MARKED)
    for is_withdrawn in (False, True):
        send(r, "a", session=r.bob)
        if is_withdrawn:
            r.ok(c.Remove(r.bob, path("f/a")))
        send(r, "b x.done")
    assert batches.with_senders(r.machine, r.machine.events.get(1)).facts["senders"] == "ann, bob"
    for number, senders in ((1, "ann, bob"), (3, "ann")):
        look(r)
        assert r.machine.events.get(number).facts["senders"] == senders
        end(r, number)
    closings = [one["outcome"] for one in r.machine.audit.query(limit=1000) if str(one["target"]).endswith("closed")]
    assert sorted(outcome.partition(";")[2] for outcome in closings) == ["", " sent by ann, bob"]


def test_placeholders_are_filled_after_the_marker(r):
    r.rule(**MARKED)
    send(r, "a x.done", 0, is_finished=False)
    upload = r.begin(r.ann, "f/a")["upload"]
    send(r, "x.done", 2)
    r.now_ms += HOUR_MS
    assert look(r) == ["a x.done: the upload of a"]
    r.publish(r.ann, upload, 7)
    r.leave_alone()
    assert (look(r), sizes(r)) == (["a x.done"], [7, 2])


@pytest.mark.parametrize("name", ["a", "a.part"])
def test_a_marker_waits_for_an_upload_in_progress(r, name):
    r.rule(**MARKED)
    upload = r.begin(r.ann, f"f/{name}")["upload"]
    send(r, "x.done next")
    assert look(r)[0] == f"x.done: the upload of {name}"
    r.publish(r.ann, upload)
    if name != "a":
        assert look(r)[0] == f"x.done: the rename of {name}"
        r.ok(r.move(f"f/{name}", "f/a"))
    r.leave_alone()
    assert look(r) == ["a x.done", "next: the marker *.done"]


def test_a_marker_waits_for_a_closed_upload_that_still_has_its_temporary_name(r):
    r.rule(**MARKED, names="*.xml")
    send(r, "a.xml.1a2b.partial d/other.part x.done b.part")
    assert look(r) == ["x.done: the rename of a.xml.1a2b.partial"]
    r.ok(r.move("f/b.part", "f/b.xml"))
    r.ok(r.move("f/d/other.part", "f/other.xml"))
    r.ok(r.move("f/a.xml.1a2b.partial", "f/a.xml"))
    assert look(r) == ["a.xml x.done", "b.xml other.xml: the marker *.done"]


@pytest.mark.parametrize("end_of_wait", ["time", "logout", "removal", "event close"])
def test_a_file_that_keeps_its_temporary_name_delays_and_then_fails_a_batch(r, end_of_wait):
    r.rule(**MARKED)
    send(r, "a notes.tmp x.done")
    assert look(r) == ["a x.done: the rename of notes.tmp"]
    if end_of_wait == "time":
        r.now_ms += HOUR_MS // 6 + 1000
    elif end_of_wait == "logout":
        r.ok(c.Logout(r.ann, "closed"))
    else:
        r.ok(c.Remove(r.ann, path("f/notes.tmp")) if end_of_wait == "removal" else c.BatchClose(1))
    failed = "a x.done: the batch is incomplete: notes.tmp still has a temporary name"
    assert look(r) == [failed if end_of_wait in ("time", "logout") else "a x.done"]


@pytest.mark.parametrize("is_before", [True, False])
def test_an_interrupted_upload_fails_its_batch_until_that_is_closed_by_hand(r, is_before):
    r.rule(**MARKED)
    r.checkpoint(r.ann, upload := r.begin(r.ann, "f/a", truncate=True)["upload"], 5)
    send(r, "b" if is_before else "b x.done")
    r.ok(c.EndUpload(r.ann, upload, True))
    send(r, "x.done" * is_before)
    for _ in range(2):
        r.ok(c.EventRetry((1,)))
        assert look(r) == ["b x.done: the batch is incomplete: a was not uploaded completely"]
    r.ok(c.BatchClose(1))
    assert look(r) == ["b x.done"] and r.refused(c.BatchClose(1)) == Code.CONFLICT
    end(r, 1)
    send(r, "c x.done")
    assert look(r) == ["c x.done"]


def test_the_blocks_of_an_ftp_upload_are_one_file(r):
    r.rule(**MARKED)
    send(r, "a", session=(ftp := login(r)), is_finished=False)
    send(r, "x.done")
    upload = r.begin(ftp, "f/a", append=True)["upload"]
    r.now_ms += HOUR_MS
    assert look(r) == ["a x.done: the upload of a"]
    r.publish(ftp, upload, 20)
    r.ok(c.Logout(ftp, "closed"))
    assert (look(r), sizes(r)) == (["a x.done"], [20, 10])


@pytest.mark.parametrize("is_accepted", [True, False])
def test_pending_files_keep_their_batches_in_any_order_of_verdicts(r, is_accepted):
    good = r.rule("scan", on=["inspect"], hold=True)
    r.rule(**MARKED)
    first, *others = [inspected(r, name) for name in ("a", "1.done", "b", "2.done", "c")]
    for number in reversed(others):
        r.ok(c.HeldVerdict(number, good))
    assert look(r)[0] == "1.done: the inspection of a"
    r.ok(c.HeldVerdict(first, good if is_accepted else BAD))
    r.leave_alone()
    assert look(r)[0] == ("a 1.done" if is_accepted else "1.done: the batch is incomplete: a did not pass inspection")
    assert [one.partition(":")[0] for one in look(r)[1:]] == ["b 2.done", "c"]


def test_a_refused_file_must_be_sent_again_before_the_marker(r):
    good = r.rule("scan", on=["inspect"], names="a")
    r.rule(**MARKED)
    r.ok(c.Mkdir(r.ann, path("f/e")))
    for name, verdict in (("e/a", BAD), ("e/a", good), ("d/a", BAD)):
        inspected(r, name, verdict)
    send(r, "e/x.done d/x.done")
    assert look(r) == ["a x.done", "x.done: the batch is incomplete: a did not pass inspection"]


def test_a_moved_directory_is_one_batch_although_its_marker_is_oldest(r):
    r.rule(**MARKED, path="ready")
    send(r, "d/0.done d/a d/b")
    r.ok(r.move("f/d", "f/ready"))
    assert look(r) == ["a b 0.done"]


def test_a_move_that_would_close_too_many_batches_is_refused(r):
    send(r, " ".join(f"d/{number}.done" for number in range(300)))
    r.rule(**MARKED, path="ready")
    assert r.refused(r.move("f/d", "f/ready")) == Code.LIMIT


def test_a_batch_at_its_size_limit_is_closed_early_or_fails(ruled_template):
    r = ruled_template.copied(":memory:")
    r.machine.batches.collector.max_files = 2
    r.rule(**MARKED)
    send(r, "d/a d/b d/c d/x.done")
    r.rule(batch_schedule="daily")
    send(r, "a b c")
    assert look(r) == ["a b x.done: the batch is incomplete: it has more than 2 files", "a b", "c: the schedule daily"]


def test_a_batch_uses_the_changed_rule_and_reports_files_missed_while_it_was_disabled(r):
    r.rule(**MARKED)
    send(r, "a d/a")
    r.rule(**MARKED, enabled=False)
    send(r, "b")
    (version,) = r.rule(**MARKED).passed
    send(r, "d/x.done x.done")
    assert "b arrived while" in look(r)[0]
    r.ok(c.EventsFollow(r.machine.events.get(2).member, (2,)))
    assert r.machine.events.get(2).version == version
    assert r.refused(c.RuleSet("r", "", version)) == Code.CONFLICT


def test_a_schedule_closes_only_older_batches_and_survives_a_rewind(r):
    r.rule(batch_schedule="daily")
    send(r, "a")
    past = r.now_ms - 2 * HOUR_MS
    r.ok(c.BatchesDue("r", past - 1, past))
    send(r, "d/b")
    assert look(r) == ["a: the schedule daily", "b: the schedule daily"]
    r.ok(c.BatchesDue("r", past + HOUR_MS, r.now_ms))
    send(r, "c")
    assert look(r) == ["a", "b: the schedule daily", "c: the schedule daily"]


def test_only_a_batch_that_waits_too_long_for_its_marker_needs_attention(r):
    r.rule(**MARKED)
    r.rule("daily", batch_schedule="daily")
    send(r, "a")
    assert {group.kind for group in r.machine.backlog.groups()} == {"collecting"}
    assert [[entry.count for entry in batches.overdue(r.machine, r.now_ms + hours * HOUR_MS)] for hours in (3, 5)] == [
        [],
        [1],
    ]


def test_a_closed_batch_counts_as_waiting_for_its_destination_before_it_starts(r):
    r.ok(c.ConnectionSet("bank", '{"url": "sftp://u@bank.example"}'))
    r.rule(**MARKED, actions=[{"line": "push connection=bank", "sealed": ""}])
    send(r, "a x.done b x.done c x.done open")
    r.ok(c.BatchesStart((1, 2, 3)))
    assert r.due() == [1]
    assert r.machine.backlog.by_destination()["connection bank"]["waiting"] == 3


def test_the_batches_of_a_sender_run_in_order_across_directories(r):
    r.rule(**MARKED, order="sender")
    r.ok(c.Mkdir(r.ann, path("f/g")))
    send(r, "d/a g/a g/x.done d/x.done")
    r.ok(c.BatchesStart((1, 2)))
    assert r.due() == [2]
    end(r, 2)
    assert r.due() == [1]


def test_a_new_user_does_not_continue_the_batch_of_a_removed_one(r):
    r.rule(batch_marker="*.done")
    r.user("eve")
    r.put(r.login("eve"), "a")
    r.ok(c.UserRemove("eve"))
    r.user("eve")
    r.put(r.login("eve"), "b")
    r.ok(c.BatchClose(1))
    assert look(r) == ["a", "b: the marker *.done"]


@pytest.mark.parametrize(
    ("lines", "turns", "blocks"),
    [
        ("push", 0, False),
        ("push", 1, True),
        ("push", 2, True),
        ("push,webhook", 3, False),
        ("push,delete", 4, False),
        ("decrypt,push", 1, False),
        ("command,push", 1, False),
        ("command,delete", 1, True),
        ("move to=out/", 1, True),
        ("decrypt to=out/,move to=old/", 1, False),
        ("decrypt to=out/,move to=out/", 1, True),
    ],
)
def test_a_failed_batch_blocks_only_if_a_later_marker_would_announce_its_files(r, lines, turns, blocks):
    r.rule(**MARKED, actions=[{"line": line} for line in lines.split(",")])
    send(r, "a b x.done c x.done")
    look(r)
    for error in [""] * turns + ["bad"]:
        end(r, 1, error)
    assert look(r)[1] == "c x.done" + ": event 1, a partly delivered batch that has failed" * blocks


@pytest.mark.parametrize("order", ["session", "sender"])
def test_failed_scheduled_batches_block_nothing_and_are_retried_one_at_a_time(r, order):
    r.rule(batch_schedule="daily", order=order, actions=[{"line": "push"}])
    for number in (1, 2, 3):
        send(r, "a b")
        r.ok(c.BatchClose(number))
        assert look(r)[-1] == "a b"
        end(r, number)
        if number < 3:
            end(r, number, "bad")
    r.ok(c.EventRetry((1, 2)))
    for number in (3, 1, 2):
        assert r.due() == [number]
        end(r, number)
    assert look(r) == []


def test_an_incomplete_batch_does_not_absorb_the_files_of_the_next_day(r):
    r.rule(**MARKED)
    uploads = [r.begin(r.ann, f"f/{name}", truncate=True)["upload"] for name in "ab"]
    send(r, "x.done")
    for upload in uploads:
        r.ok(c.EndUpload(r.ann, upload, True))
        assert "incomplete" in look(r)[0]
    r.now_ms += 24 * HOUR_MS
    send(r, "a b x.done")
    assert look(r) == ["a b x.done"] and r.due() == [2]


@pytest.mark.parametrize("drops", [False, True])
def test_a_restored_batch_keeps_later_files_and_its_marker_needs_a_decision(r, drops):
    r.rule(**MARKED)
    send(r, "a d/old d/x.done")
    r.ok(c.ClusterPause("backup", "snapshot", r.now_ms, r.index))
    send(r, "b")
    assert r.ok(c.ClusterResume(drop_events=drops))["dropped"] == drops
    send(r, "x.done")
    assert look(r) == [
        "a b x.done: the batch is incomplete: it was restored, and may lack files that arrived after the backup",
        *[f"old x.done: {RESTORED}"] * (not drops),
    ]
    assert "(20 B)" in str(event_drop(ConfigView(r.machine._db), 1, None, False).document())
    r.ok(c.BatchClose(1))
    assert look(r)[0] == f"a b x.done: {RESTORED}"
    r.ok(c.EventRetry((1,)))
    assert look(r)[0] == "a b x.done"


@pytest.mark.parametrize(
    ("meanwhile", "later", "is_whole"),
    [("", "x.done", False), ("x.done", "", False), ("", "a x.done", True), ("a x.done", "", True)],
)
def test_an_upload_over_quota_is_missing_even_if_its_report_is_late(r, meanwhile, later, is_whole):
    r.rule(**MARKED, names="a")
    report = c.BatchesLack((("ann", "/f/a", r.index), ("ann", "/f/other", r.index)))
    send(r, meanwhile)
    r.ok(report)
    send(r, later)
    assert look(r) == ["a x.done" if is_whole else "x.done: the batch is incomplete: a was refused or interrupted"]


def test_a_marker_is_not_delivered_while_its_file_is_in_a_failed_batch(r):
    r.rule(**MARKED)
    send(r, "a.xml b.xml a.done c.xml b.done c.done d.xml d.done e.xml e.done")
    look(r)
    end(r, 1, "bad")
    assert look(r)[1:4] == [
        "c.xml b.done: the batch is incomplete: it may be a repair of batch 1, but its marker is that of b.xml alone",
        "c.done: the batch is incomplete: it may be a repair of batch 2, but its marker is that of c.xml alone",
        "d.xml d.done",
    ]
    end(r, 4)
    assert r.due() == [5], "without waiting for the leader's next round"
    end(r, 5)
    r.ok(c.BatchClose(3))
    assert look(r)[2] == "c.done"

"""The order of a sender's events, the markers among them, and what follows a failed event."""

import random

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import HeldVerdict, ScreenedPublish
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.rules.commands import EventRetry
from raftmft.core.rules.markers import withheld_text
from tests.support.core import ftp_sessions
from tests.support.core.machine_world import content

pytestmark = pytest.mark.slow


def rule(r, name="r", do="push", on_failure="", order="sender", **fields):
    r.rule(
        name,
        order=order,
        actions=[{"line": line} for line in do.split()],
        on_failure=[{"line": line} for line in on_failure.split()],
        **fields,
    )


def send(r, *names, user="ann", member="id-n1"):
    """Uploads each file in a session of its own."""
    for name in names:
        r.put(session := r.login(user, member), name, 5)
        r.ok(c.Logout(session))


def step(r, number, error=""):
    r.ok(EventStep(number, r.machine.events.get(number).turn, error))


def failed_before(r, number):
    return r.machine.events.failed_before(r.machine.events.get(number))


def test_a_senders_events_run_in_order_across_sessions_and_members(r):
    rule(r)
    send(r, "a")
    send(r, "b", "c", member="id-n2")
    send(r, "x", user="bob")
    assert r.due() == [1, 4] and r.machine.events.order.blocked_by(r.machine.events.get(1)) == 2
    step(r, 1, "bad")
    assert r.due() == [2, 4]
    r.ok(EventRetry((1,)))
    assert r.due() == [1, 4]
    assert r.machine.events.get(1).member == "id-n2", "the member that may still be running event 2"


def test_a_user_who_is_added_again_continues_the_queue(r):
    rule(r)
    for _ in range(2):
        r.ok(c.UserAdd("eve"))
        send(r, "a", user="eve")
        r.ok(c.UserRemove("eve"))
    assert r.due() == [1] and len(r.events()) == 2


def test_a_marker_waits_for_a_pending_file_and_then_for_the_rule_that_converts_it(r):
    good = r.rule("scan", on=["inspect"], names="*.pgp", hold=True)
    rule(r, names="!*.pgp")
    rule(r, "open", "decrypt", names="*.pgp", order="session")
    session = r.login("ann")
    events = r.machine.events
    r.ok(
        ScreenedPublish(
            session, r.begin(session, "a.pgp")["upload"], content(5), r.placement, "d", c.Attrs(), 0, False, Verdict()
        )
    )
    held = r.index
    send(r, "all.done")
    assert r.due() == [] and events.blocker(events.get(1)) == "the inspection of a.pgp"
    r.ok(HeldVerdict(held, good))
    assert r.due() == [] and events.blocker(events.get(1)) == "event 2"
    step(r, 2, "bad")
    assert r.due() == [1] and failed_before(r, 1) == 2
    r.ok(EventRetry((2,)))
    assert r.due() == []
    r.convert(2, "/ann/a", 3)
    assert r.due() == [3]
    step(r, 3)
    assert r.due() == [1] and not failed_before(r, 1)


@pytest.mark.parametrize(
    ("do", "names", "data", "waits"),
    [
        ("decrypt push", "*.pgp", "a.pgp", True),
        ("decrypt push", "*.pgp", "f/a.pgp", False),
        ("webhook", "*.pgp", "a.pgp", False),
        ("push", "", "a.pgp", False),
    ],
)
def test_a_marker_does_not_wait_for_another_flow(r, do, names, data, waits):
    rule(r, names="*.done")
    rule(r, "other", do, names=names)
    send(r, data, "all.done")
    assert bool(r.due()) != waits


def test_a_bad_file_whose_directory_has_a_marker_fails_none_in_other_directories(r):
    rule(r)
    for name in (b"mon", b"tue"):
        r.ok(c.Mkdir(r.login("ann"), (name,)))
    send(r, "mon/a", "mon/all.done", "tue/all.done", "mon/all.done", "all.done")
    step(r, 1, "bad")
    assert failed_before(r, 3) == 1
    step(r, 2, "marker")
    assert [failed_before(r, number) for number in (3, 4, 5)] == [0, 1, 1]


def test_failed_data_fails_markers_until_a_correction_has_succeeded(r):
    rule(r)
    send(r, "a", "b", "all.done", "a", "all.done")
    step(r, 1, "bad")
    step(r, 2)
    assert [failed_before(r, number) for number in (3, 4, 5)] == [1, 0, 1]
    step(r, 3, "marker")
    step(r, 4)
    assert not failed_before(r, 5)


@pytest.mark.parametrize("seed", range(5))
def test_no_event_stays_blocked_when_orders_change_and_events_are_retried(r, seed):
    dice = random.Random(seed)
    events = r.machine.events
    names = {"r": "!*.pgp", "open": "*.pgp"}
    sessions = [r.login("ann") for _ in range(3)]
    for _ in range(150):
        name = dice.choice(list(names))
        move = dice.randrange(7)
        if move == 0:
            rule(r, name, names=names[name], order=dice.choice(("session", "sender")))
        elif move < 4:
            r.put(dice.choice(sessions), dice.choice(("a", "a.pgp", "a.done")), 5)
        elif move < 6 and (due := r.due(rule=name)):
            step(r, dice.choice(due), dice.choice(("", "bad")))
        elif page := events.page():
            r.ok(EventRetry((dice.choice(page).id,), dice.random() < 0.3))
    while due := r.due() + r.due(rule="open"):
        step(r, dice.choice(due))
    assert not events.page(state="waiting")


def test_failure_actions_are_due_immediately_and_a_retry_finds_the_moved_file(r):
    rule(r, do="push delete", on_failure="move mail")
    send(r, "f/a", "f/b")
    step(r, 1, "bad")
    rule(r, do="push delete")
    assert r.due() == [2, 3, 4]
    r.act(3, "move", "/:g/a-1")
    r.ok(EventRetry((1,)))
    assert r.machine.events.get(1).facts["name"] == "a" and r.sizes("g") == {"a-1": 5}
    step(r, 1)
    r.act(1, "delete")
    assert r.sizes("g") == {}
    rule(r)
    step(r, 4)


def test_a_retry_cancels_the_move_but_not_the_mail(r):
    rule(r, on_failure="move mail")
    send(r, "a")
    for number in (1, 2, 3):
        step(r, number, "bad")
    r.ok(EventRetry((1, 2, 3)))
    assert r.due() == [1, 3] and r.machine.events.get(3).version < 0
    assert [r.machine.rules.counts("r")[state] for state in ("waiting", "failed")] == [2, 0]


def test_rules_that_watch_each_others_error_folders_and_failures_do_not_loop(r):
    for name in "fg":
        rule(r, name, on_failure="move mail", folders=[name])
        rule(r, f"alert-{name}", "mail", "mail", on=["action-failed"])
    send(r, "f/a")
    for number in range(1, 15):  # in each folder: the event, its two failure actions, and two alerts with one each
        if (event := r.machine.events.get(number)).version < 0 and event.file:
            r.act(number, "move", "/:g/a" if event.rule == "f" else "/:f/a")
        else:
            step(r, number, "bad")
    assert not r.machine.events.page(state="waiting")


def test_the_fragment_of_an_ftp_upload_is_reported_but_not_moved(r):
    rule(r, on_failure="move mail")
    session = ftp_sessions.login(r)
    r.publish(session, r.begin(session, "a", truncate=True, append=True)["upload"], 5)
    r.ok(c.EndUpload(session, r.begin(session, "a", truncate=False, append=True)["upload"], True))
    mail, upload = r.machine.events.page()
    assert upload.state == "failed" and mail.facts["error"] == upload.error and not mail.file


def test_the_work_for_an_event_does_not_grow_with_the_queue(r):
    def work():
        steps = []
        r.machine._db.set_progress_handler(lambda: steps.append(1), 10)
        send(r, "a.pgp", "a.done")
        step(r, r.due(rule="open")[0], "bad")
        r.machine._db.set_progress_handler(None, 0)
        return len(steps)

    r.switch_off_trash()  # which examines the latest copies of an overwritten file
    rule(r, names="*.done")
    rule(r, "open", "decrypt", names="*.pgp")
    send(r, *["a.pgp"] * 30)
    short = work()
    send(r, *["a.pgp", "a.done"] * 300)
    assert work() < 1.2 * short


def test_a_bad_file_with_its_own_marker_fails_no_marker_of_another_file(r):
    rule(r)
    send(r, "a.xml", "a.done", "b.xml", "b.done", "a.done", "all.done")
    step(r, 1, "bad")
    step(r, 2, "marker")
    assert [failed_before(r, number) for number in (2, 4, 5, 6)] == [1, 0, 1, 1]


def run_all(r, *bad):
    """Runs the due events as a node would, and returns the IDs of those that have succeeded."""
    done = []
    while due := r.due():
        data = failed_before(r, due[0])
        step(r, due[0], withheld_text(data) if data else "bad" * (due[0] in bad))
        done += due[:1] * (not data and due[0] not in bad)
    return done


@pytest.mark.parametrize(
    ("remedy", "delivered"), [("retry", [1, 3, 4, 6]), ("drop", [6]), ("delete", [6]), ("overwrite", [7, 6])]
)
def test_withheld_markers_continue_when_the_cause_is_gone_unless_they_announce_the_file(r, remedy, delivered):
    rule(r)
    send(r, "a", "b", "all.done", "all.done", "c", "all.done")
    assert run_all(r, 1) == [2, 5]
    if remedy == "delete":
        r.ok(c.Remove(r.ann, (b"a",)))
    elif remedy == "overwrite":
        send(r, "a")
    else:
        r.ok(EventRetry((1,), remedy == "drop"))
    assert run_all(r) == delivered
    send(r, "d", "all.done")
    assert len(run_all(r)) == 2


def test_a_marker_whose_own_file_was_dropped_does_not_follow_another_retried_file(r):
    rule(r)
    send(r, "a", "all.done", "b", "all.done")
    run_all(r, 1, 3)
    r.ok(EventRetry((3,), True))
    r.ok(EventRetry((1,)))
    assert run_all(r) == [1, 2] and "event 3, which was dropped" in r.machine.events.get(4).error


def test_deleting_a_failed_file_frees_only_the_markers_that_follow_its_senders_deletion(r):
    rule(r)
    send(r, "f/a", "f/b", "f/all.done")
    step(r, 1, "bad")
    r.ok(c.Remove(r.ann, (b"f", b"a")))
    send(r, "f/a2", "f/all.done")
    assert run_all(r) == [2, 4, 5]
    send(r, "f/c")
    run_all(r, 6)
    r.ok(c.Remove(r.bob, (b"f", b"c")))
    send(r, "f/all.done")
    assert run_all(r) == []


@pytest.mark.parametrize(
    ("names", "hours", "passes"),
    [
        ("c day2.done", 0, True),
        ("c tuesday.done", 24, False),
        ("c other.done", 0, False),
        ("c day1.done", 24, False),
        ("day2.done", 0, False),
        ("b day2.done", 0, False),
    ],
)
def test_a_failed_file_with_its_own_marker_does_not_fail_the_marker_of_another_day(r, names, hours, passes):
    rule(r)
    send(r, "a", "b", "day1.done")
    run_all(r, 1)
    r.now_ms += hours * 3_600_000
    send(r, *names.split())
    assert (3 + len(names.split()) in run_all(r)) == passes

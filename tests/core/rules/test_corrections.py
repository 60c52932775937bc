"""An older arrival never replaces a newer one. The size of each file is its position in the order of arrival."""

import itertools
import sqlite3
from contextlib import closing

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_4, RELEASE_0_5
from raftmft.core.identity.rehearsal import copy_configuration
from raftmft.core.outcome import Code
from raftmft.core.rules.corrections.skips import KEPT_AT_ONCE
from tests.support.core.machine_world import World, content, path
from tests.support.core.rules_world import Ruled

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

PLACE = bytes(16)


@pytest.fixture
def w(r):
    r.rule(folders=["f"], steps=2)
    return r


def upload(w, *sizes, name="f/a"):
    for size in sizes:
        w.put(w.login("ann"), name, size)


def deliver(w, number, verb="copy", target="/:g/a"):
    event = w.machine.events.get(number)
    if verb == "write":
        w.convert(number, target, event.size, exists="overwrite")
    elif verb == "unzip":
        w.ok(c.EventEntry(number, event.turn, "", "1", target, "overwrite", 0, content(event.size), "d", w.placement))
        assert w.machine.events.get(number).progress == "1"
    else:
        w.act(number, verb, target, exists="overwrite")


def claim_of(w, number, place=PLACE, **fields):
    event = w.machine.events.get(number)
    return c.PushClaim(
        number,
        event.turn,
        event.member,
        place,
        **{"replaces": True, "is_sent": True, "temporary": f"{number}.part", **fields},
    )


def claim(w, number, place=PLACE, **fields):
    return w.ok(claim_of(w, number, place, **fields))


def report(w, number, error="", delay_ms=0):
    w.ok(c.EventAttempt(number, w.machine.events.get(number).turn, error, delay_ms))


def push(w, number, place=PLACE):
    assert "leftovers" in claim(w, number, place)
    report(w, number)


def trash(w, tree="/:f"):
    return sorted(w.kept(tree, trash=True))


# --- in the cluster --------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("verb", ["copy", "move", "write", "unzip"])
def test_the_newest_arrival_wins_in_every_order(w, verb):
    w.switch_off_trash()  # so that only superseded content is kept
    upload(w, 1, 2, 3)
    for order in itertools.permutations((1, 2, 3)):
        world = w.copied(":memory:")
        for number in order:
            deliver(world, number, verb)
        assert world.sizes("g") == {"a": 3}
        assert trash(world) == sorted(one for at, one in enumerate(order) if one < max(order[: at + 1]))


def test_only_an_overwriting_delivery_is_skipped_after_the_newer_file_was_collected(w):
    upload(w, 1, 2)
    deliver(w, 2)
    w.ok(c.Remove(w.bob, path("g/a")))
    deliver(w, 1)
    newer = w.machine.events.get(2).facts["index"]
    assert w.last()["outcome"].startswith(f"skipped: superseded by the newer transfer {newer} (event 2); the trash")
    assert w.sizes("g") == {}
    w.act(1, "copy", "/:g/a")
    assert w.sizes("g") == {"a": 1}


def test_a_superseded_move_spares_a_newer_upload_and_leaves_its_source_in_the_trash(w):
    upload(w, 1)
    w.put(w.bob, "g/a", 2)
    deliver(w, 1, "move")
    w.act(1, "delete")
    w.wait(3600)
    assert (w.sizes("f"), w.sizes("g"), trash(w)) == ({}, {"a": 2}, [1])


def test_a_chained_rule_compares_the_original_arrivals(w):
    w.rule("next", folders=["g"])
    upload(w, 1, 2)
    for number in (2, 1):
        w.act(number, "copy", "/:g/a", exists="number")
    for number in (3, 4):
        deliver(w, number, target="/bob/a")
    assert w.stat("a", "bob")["size"] == 2


def test_a_superseded_result_reaches_other_targets_and_only_its_source_is_kept(w):
    w.policy(versions=5)
    upload(w, 1, 2)
    for number in (2, 1):
        w.convert(number, "/:g/a", 10 * number, exists="overwrite")
    w.act(1, "move", "/:g/b", result=1)
    assert (w.sizes("g"), trash(w), trash(w, "/:g")) == ({"a": 20, "b": 10}, [1], [])


def test_a_file_that_was_delivered_before_level_14_is_replaced_but_kept(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Ruled, "rise", lambda world, *_: World.rise(world, RELEASE_0_4))
        r = Ruled(":memory:")
    r.rule(folders=["f"])
    upload(r, 1, 2)
    deliver(r, 1)
    assert not r.machine.deliveries.is_on
    r.rise(RELEASE_0_5)
    deliver(r, 2)
    assert (r.sizes("g"), trash(r, "/:g")) == ({"a": 2}, [1])


@pytest.mark.parametrize("verb", ["copy", "move"])
def test_an_event_that_was_overtaken_before_level_14_replaces_nothing(monkeypatch, verb):
    with monkeypatch.context() as patch:
        patch.setattr(Ruled, "rise", lambda world, *_: World.rise(world, RELEASE_0_4))
        r = Ruled(":memory:")
    r.rule(folders=["f"])
    upload(r, 1, name="f/other")
    upload(r, 2, 3, 4)
    deliver(r, 3, verb)
    r.rise(RELEASE_0_5)
    assert r.refused(r.action(2, verb, "/:g/a", exists="overwrite")) == Code.INVALID
    assert claim(r, 2)["final"] and trash(r) == [2]
    push(r, 1, b"other")
    push(r, 4)


# --- pushes ----------------------------------------------------------------------------------------------------------
def test_a_claim_excludes_other_pushes_and_passes_to_the_next_owner(w):
    upload(w, 1, 2)
    w.ok(former := claim_of(w, 1))
    w.ok(c.EventsTake("id-n1", ("id-n2",)))
    w.ok(c.EventRetry((2,)))
    assert w.refused(former) == Code.STALE_COMMAND
    assert claim(w, 2)["is_held"]
    report(w, 1, "lost", 1000)
    assert claim(w, 2) == {"leftovers": ["1.part"]}


@pytest.mark.parametrize("is_dropped", [False, True])
def test_an_unconfirmed_push_is_neither_replaced_nor_counted_as_delivered(w, is_dropped):
    upload(w, 1, 2)
    claim(w, 2)
    report(w, 2, "lost", 1000)
    assert not claim(w, 1)["final"]
    report(w, 2, "lost")
    assert claim(w, 1)["final"]
    w.ok(c.EventRetry((2,), is_dropped))
    if not is_dropped:
        push(w, 2)
    assert claim(w, 1)["final" if is_dropped else "superseded"]
    assert trash(w) == [1]


def test_an_unsent_newer_file_lets_the_older_push_proceed_and_loses_its_progress(w):
    upload(w, 1, 2)
    claim(w, 2, is_sent=False, progress="half")
    report(w, 2, "lost", 1000)
    push(w, 1)
    assert w.machine.events.get(2).progress == ""


def test_an_event_does_not_wait_for_one_that_it_blocks(w):
    for size in (1, 2):
        w.put(w.ann, "f/a", size)
    report(w, 1, "refused")
    claim(w, 2)
    report(w, 2, "lost", 1000)
    w.ok(c.EventRetry((1,)))
    assert claim(w, 1)["final"]


def test_delivery_records_are_bounded_and_an_event_fails_if_its_record_was_evicted(w):
    w = w.copied(":memory:")  # a replay would have the usual limits
    upload(w, 1, 2, 3)
    push(w, 2)
    push(w, 3, b"elsewhere")
    deliveries = w.machine.deliveries
    deliveries.kept_records = 1
    deliveries.sweep()
    assert deliveries.at(PLACE), "event 1 needs it"
    deliveries.max_records = 1
    deliveries.sweep()
    assert not deliveries.at(PLACE) and deliveries.at(b"elsewhere")
    assert claim(w, 1)["final"]


# --- batches ---------------------------------------------------------------------------------------------------------
def batches(w, first, second, marker_size=0, actions=("push",)):
    """Uploads two batches, and returns their events."""
    w.rule(folders=["f"], batch_marker="done", actions=[{"line": line} for line in actions])
    for names in (first, second):
        for name in names:
            w.put(w.ann, f"f/{name}", 1)
        w.put(w.ann, "f/done", marker_size)
        w.now_ms += 60_000
    return sorted(event.id for event in w.machine.events.page())


@pytest.mark.parametrize(
    ("names", "marker_size", "outcome"),
    [("ab", 0, "leftovers"), ("a", 0, "superseded"), ("a", 1, "superseded"), ("ab", 1, Code.INVALID)],
)
def test_the_marker_of_an_overtaken_batch_is_sent_superseded_or_refused(w, names, marker_size, outcome):
    older, newer = batches(w, names, "a", marker_size)
    push(w, newer, b"a")
    push(w, newer, b"done")
    assert claim(w, older, b"a")["superseded"]
    if "b" in names:
        push(w, older, b"b")
    if outcome == Code.INVALID:
        assert w.refused(claim_of(w, older, b"done")) == outcome
    else:
        assert outcome in claim(w, older, b"done")


def test_the_files_of_a_superseded_archive_are_kept_in_bounded_steps(w):
    older, newer = batches(w, range(KEPT_AT_ONCE + 1), "a", actions=("zip",))
    w.convert(newer, "/:g/a", 2, exists="overwrite")
    w.ok(w.action(older, "write", "/:g/a", exists="overwrite", content=content(1), placement=w.placement))
    assert len(trash(w)) == KEPT_AT_ONCE
    w.convert(older, "/:g/a", 1, exists="overwrite")
    assert (w.sizes("g"), sum(trash(w))) == ({"a": 2}, KEPT_AT_ONCE + 1)


def test_the_rehearsal_of_a_plan_copies_no_records_of_events(w):
    """Their number grows with the transfers, and would add to the time and memory of each `apply`."""
    upload(w, 1, 2)
    deliver(w, 2)
    deliver(w, 1)
    w.rule("batch", folders=["f"], batch_marker="*.done")
    upload(w, 3)

    def filled(db):
        tables = db.execute("SELECT t.name FROM sqlite_master t, pragma_table_info(t.name) c WHERE c.name = 'event'")
        return {name for (name,) in tables.fetchall() if db.execute(f"SELECT 1 FROM {name}").fetchall()}

    assert filled(w.machine._db) >= {"deliveries", "superseded", "batches", "batch_names"}
    with closing(sqlite3.connect(":memory:")) as source, closing(sqlite3.connect(":memory:")) as copy:
        w.machine._db.backup(source)
        copy_configuration(source, copy)
        assert filled(copy) == set()

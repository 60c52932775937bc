"""The records of messages: paging, packing, expiry and legal holds."""

from itertools import count

import pytest

from raftmft.core import commands as c
from raftmft.core.as2 import evidence, messages
from raftmft.core.command import Proof
from raftmft.features.retention.impact import add_resumed_expiry, hold_release
from raftmft.node.config.impact import Impact
from raftmft.node.config.view import ConfigView
from tests.support.core.machine_world import content
from tests.support.core.reference_world import Scenes, referenced

pytestmark = [pytest.mark.slow, pytest.mark.contract(14)]

DAY_MS = 86_400_000


@pytest.fixture
def scenes(world):
    seeds = count(1)
    world.rise()
    return Scenes(world.machine, "id-n1", world.ok, lambda: content(10, next(seeds)))


@pytest.fixture
def store(world):
    return world.machine.as2.messages


def expire_after(world, days):
    world.machine._db.execute("UPDATE retention SET clock_ms = clock_ms + ?", (days * DAY_MS,))
    return world.ok(c.As2Expire())["more"]


def test_content_outlives_its_file_and_the_record_outlives_the_content(world, scenes, store):
    scenes.as2_evidence("a")
    (message,) = store.select("1")
    expire_after(world, 89)
    assert list(referenced(world.machine._db).values()) == ["as2_contents"] and store.content_bytes() == 10
    assert world.labels(message.id) == [f"/.as2/{message.id} (AS2 message {message.id})"]
    releases = world.machine.namespace.releases
    expire_after(world, 1)
    assert not referenced(world.machine._db) and store.content_bytes() == 0
    assert world.machine.namespace.releases > releases and world.last()["outcome"] == "expired"
    expire_after(world, 309)
    assert store.proofs.get(message.signed) == Proof(b"a")
    expire_after(world, 1)
    assert not store.exist() and store.proofs.get(message.signed) is None


def test_a_clock_jump_expires_nothing(world, scenes, store):
    number = scenes.as2_message("a")
    world.now_ms += 1000 * DAY_MS
    world.ok(c.As2Expire())
    assert store.body_of(store.get(number))


def test_nothing_expires_while_the_cluster_is_paused(world, scenes, store, monkeypatch):
    number = scenes.as2_message("a")
    with monkeypatch.context() as patch:
        patch.setattr(type(world.machine.settings), "is_paused", True)
        expire_after(world, 500)
    assert store.body_of(store.get(number))
    add_resumed_expiry(preview := Impact(), ConfigView(world.machine._db), world.now_ms)
    assert preview.losses == {"as2_contents": (1, 10), "as2_messages": (1, 0)} and "legal holds" in preview.warnings[0]
    expire_after(world, 0)
    assert not store.exist()


def test_content_can_be_turned_off_but_the_recognition_of_duplicates_cannot(world, scenes, store):
    world.ok(c.ConfigSet("as2.keep_content_s", "0"))
    assert store.body_of(store.get(scenes.as2_message("a"))) is None
    assert world.refused(c.ConfigSet("as2.keep_messages_s", "0"))


def test_a_pack_is_deleted_with_its_last_proof(world, scenes, store):
    old = store.get(scenes.as2_message("old"))
    expire_after(world, 100)
    new, unpacked = (store.get(scenes.as2_message(name)) for name in ("new", "unpacked"))
    pack = scenes.store()
    for stored in (pack, scenes.store()):  # the second is from a former leader
        world.ok(c.As2Pack(new.signed, stored, scenes.placement))
    assert [store.proofs.get(one.signed) for one in (old, new, unpacked)] == [pack, pack, Proof(b"unpacked")]
    expire_after(world, 300)
    assert store.get(old.id) is None and store.proofs.get(new.signed) == pack
    expire_after(world, 100)
    assert store.content_bytes() == 0


@pytest.mark.parametrize(("path", "kept_bytes"), [("/ruled", 30), ("/plain", 0)])
def test_a_legal_hold_keeps_all_records_and_the_content_of_its_home(
    world, scenes, store, monkeypatch, path, kept_bytes
):
    monkeypatch.setattr(evidence, "MAX_EXPIRED", 2)
    for name in "123":
        scenes.as2_message(name)
        world.ok(c.AdminTokenAdd(f"keeper{name}", "admin", name * 64))
    world.ok(c.KeepersSet(("token:keeper1", "token:keeper2")))
    world.ok(c.HoldAdd("case", path))
    assert [expire_after(world, days) for days in (500, 0)] == [True, False]
    assert (len(store.select("1")), store.content_bytes()) == (3, kept_bytes)
    for name in "12":
        world.ok(c.HoldRelease("case", f"admin token keeper{name}"))
    assert [expire_after(world, 0) for _ in range(2)] == [True, False]
    assert (store.exist(), store.content_bytes()) == (False, 0)


@pytest.mark.parametrize(
    ("days", "other_hold", "losses"),
    [
        (89, "", {}),
        (100, "", {"as2_contents": (1, 10)}),
        (500, "", {"as2_contents": (1, 10), "as2_messages": (1, 0)}),
        (500, "/plain", {"as2_contents": (1, 10)}),
        (500, "/ruled", {}),
    ],
)
def test_the_preview_of_a_release_counts_the_evidence_that_then_expires(world, scenes, days, other_hold, losses):
    scenes.as2_message("a")
    for name in "12":
        world.ok(c.AdminTokenAdd(f"keeper{name}", "admin", name * 64))
    world.ok(c.KeepersSet(("token:keeper1", "token:keeper2")))
    world.ok(c.HoldAdd("case", "/ruled"))
    if other_hold:
        world.ok(c.HoldAdd("other", other_hold))
    expire_after(world, days)
    assert hold_release(ConfigView(world.machine._db), "case", world.now_ms).losses == losses


@pytest.mark.parametrize(
    ("query", "wanted"),
    [
        ({}, range(9)),
        ({"partner": "p1"}, (1, 3, 5, 7)),
        ({"name": "[05].EDI"}, (0, 5)),
        ({"direction": "in"}, ()),
        ({"message_id": "<2.edi@us>", "partner": "p0", "state": "sending"}, (2,)),
    ],
)
def test_a_paged_search_returns_each_match_exactly_once(scenes, store, monkeypatch, query, wanted):
    monkeypatch.setattr(messages, "MAX_SEARCHED", 3)
    numbers = [scenes.as2_message(f"{n}.edi", f"p{n % 2}") for n in range(9)]
    found, before = store.page(2, **query)
    while before:
        page, before = store.page(2, before, **query)
        found += page
    assert [one.id for one in found] == [numbers[n] for n in reversed(wanted)]

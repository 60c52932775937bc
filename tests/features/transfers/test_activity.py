"""The charts count exactly what the list of transfers shows the same caller, without reading all transfers."""

import random
from collections import Counter
from functools import partial
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from raftmft.core import commands as c
from raftmft.core.audit.query import END
from raftmft.core.fs.block_rollback import ROLLED_BACK
from raftmft.core.names import TEMPORARY_PREFIX
from raftmft.features.transfers import database, sums
from raftmft.features.transfers.reports import activity
from raftmft.features.transfers.sums import Counts
from tests.support.core.renames import renaming
from tests.support.node.indexed_node import Node
from tests.support.node.transfer_documents import ADMIN, MANAGER, ManagedPartners, ms

pytestmark = pytest.mark.slow
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def short_spans(monkeypatch):
    monkeypatch.setattr(sums, "SPAN_BITS", (2, 4, 6))


@pytest.fixture
def w(tmp_path, monkeypatch):
    w = ManagedPartners(tmp_path)
    monkeypatch.setattr(activity, "now_ms", lambda: w.now_ms)
    return w


def counted(rows):
    counts = Counter(dict.fromkeys(Counts._fields, 0))
    for row in rows:
        if row["result"] == "ok":
            counts.update({f"{row['kind']}s": 1, f"{row['kind']}_bytes": row["size"]})
        else:
            counts["failed"] += row["times"]
    return dict(counts)


async def listed(w, **query):
    return counted((await w.get("/transfers", limit=10_000, **query))["transfers"])


@pytest.mark.parametrize(
    ("kind", "zone", "now", "first", "last_hours"),
    [
        ("24h", "Asia/Kathmandu", "2023-07-01T12:20+05:45", "2023-06-30T13:00+05:45", [1, 1]),
        ("24h", "Europe/Berlin", "2023-10-29T02:30+01:00", "2023-10-28T04:00+02:00", [1, 1]),
        ("30d", "Europe/Berlin", "2023-10-30T00:00+01:00", "2023-10-01T00:00+02:00", [25, 24]),
        ("30d", "America/Santiago", "2023-09-03T12:00Z", "2023-08-05T00:00-04:00", [24, 23]),  # it has no midnight
        ("12mo", "Europe/Berlin", "2024-03-31T23:59+02:00", "2023-04-01T00:00+02:00", [29 * 24, 31 * 24 - 1]),
    ],
)
def test_bars_are_local_hours_days_and_months(kind, zone, now, first, last_hours):
    bounds = activity.bounds_ms(kind, ZoneInfo(zone), ms(now))
    assert bounds[0] == ms(first) and bounds[-2] <= ms(now) < bounds[-1]
    assert [(end - start) / HOUR_MS for start, end in pairwise(bounds[-3:])] == last_hours


@pytest.mark.parametrize("seed", range(3))
async def test_bars_and_partners_agree_with_the_list_while_names_change_hands(w, seed, monkeypatch):
    monkeypatch.setattr(activity, "MAX_BUSIEST", 2)
    rng = random.Random(seed)
    names = ["acme", "bolt", "cork", "dune", "echo"]
    w.change(*(("add", "user", name, {}) for name in names[2:]))
    for number in range(150):
        w.now_ms += rng.randrange(HOUR_MS // 3)
        name, other = rng.sample(names, 2)
        if not w.machine.users.get(name):
            w.refuse(name, "connection lost")  # it belongs to the previous holder of the name
            w.change(("add", "user", name, {"groups": rng.choice([[], ["ours"]])}))
        elif (chance := rng.random()) < 0.05:
            w.ok(c.UserRemove(name))
        elif chance < 0.3 and not w.machine.users.get(other):
            w.ok(renaming(w.machine, name, other))
        elif chance < 0.4:
            w.refuse(name, "quota", times=3)
        else:
            w.upload(session := w.login(name), b"%d" % number, bytes(1 + number))
            w.download(*[(session, b"%d" % number)] * rng.randrange(1, 3))
        if number % 20 == 0:
            await w.files()  # indexes a batch
    for w.caller in (ADMIN, MANAGER):
        for query in ({}, *({"user": name} for name in names)):
            for bar in (await w.get("/reports/activity", zone="Asia/Kolkata", **query))["bars"]:
                assert bar == bar | await listed(w, since=bar["since"], until=bar["until"], **query), (w.caller, query)
        answer = await w.get("/reports/activity")
        of_users = [{"user": name, **await listed(w, user=name, since=answer["bars"][0]["since"])} for name in names]
        if w.caller is ADMIN:  # a filter for a name that was renamed away still finds its history
            of_users = [one for one in of_users if not w.machine.users.names.renamed_to(one["user"])]
        of_users.sort(key=lambda one: (-one["uploads"] - one["downloads"], one["user"]))
        assert answer["busiest"] == [one for one in of_users[:2] if one["uploads"] + one["downloads"]] != []


async def test_a_later_result_reaches_the_sums_of_an_old_transfer(tmp_path):
    def counts(db):
        end = database.position_of(db).records + 1
        return [sums.count(db, 0, end, names) for names in (None, ["bob"])]

    node = Node(tmp_path)
    node.upload("/a", "bob")
    node.grow(150)
    assert await node.transfers.read(counts) == [Counts(151, 151), Counts(1, 1)]
    node.upload("/a", "bob", "partial", outcome=f"{ROLLED_BACK}the client has left")
    assert await node.transfers.read(counts) == [Counts(150, 150, failed=1), Counts(failed=1)]


async def test_temporary_users_do_not_count_and_a_long_range_costs_about_as_much_as_a_short_one(tmp_path, monkeypatch):
    monkeypatch.setattr(sums, "SPAN_BITS", (4, 6, 8, 10))
    node = Node(tmp_path)
    for number in range(3000):
        node.upload(f"/{number}", "ann" if number % 3 else f"{TEMPORARY_PREFIX}1")

    def count(high, db):
        steps = []
        db.set_progress_handler(lambda: steps.append(None), 1)
        return sums.count(db, 1, min(high, database.position_of(db).records + 1)).uploads, len(steps)

    _, short_steps = await node.transfers.read(partial(count, 300))
    uploads, long_steps = await node.transfers.read(partial(count, END))
    assert uploads == 2000 and long_steps < 3 * short_steps


async def test_an_unknown_zone_is_refused(w):
    assert "is not a time zone" in (await w.api.refused("GET", "/api/v1/reports/activity?zone=Mars"))[1]

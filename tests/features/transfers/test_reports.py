"""Reports count each partner's transfers by local days, and are mailed complete or not at all."""

import csv
import json
from dataclasses import asdict
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.expectations import misses
from raftmft.core.expectations.records import Terms
from raftmft.core.identity.access.fields import Change, encode
from raftmft.features.rules import delivery
from raftmft.features.rules.actions import mail
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.scheduler import due_run
from raftmft.features.transfers import service
from raftmft.features.transfers.reports.periods import period_of
from tests.support.core.renames import renaming
from tests.support.node.api_world import Client
from tests.support.node.transfer_documents import Partners, ms

pytestmark = pytest.mark.slow

REPORT = "/api/v1/reports/transfers"
MAIL = "report partner=acme server=mx from=files@example.org to=edi@acme.example"


@pytest.fixture
def w(tmp_path):
    """In Berlin, 2023-10-29 is a Sunday with 25 hours."""
    w = Partners(tmp_path)
    w.ok(c.UserAdd("idle"))
    spec = asdict(Terms(names="daily-*.csv", user="acme"))
    w.ok(c.ExpectationSet("internal", json.dumps(spec), 0, w.now_ms, ms("2023-10-29T08:00Z"), "daily-*.csv", "09:00"))
    version = w.machine.applied
    for time, name in (
        ("2023-10-28T23:59:59+02:00", b"before"),
        ("2023-10-29T00:00:00+02:00", b"first"),
        ("2023-10-29T23:59:59+01:00", b"last"),
    ):
        w.now_ms = ms(time)
        w.upload(w.acme, name)
    w.ok(c.ExpectationDue("internal", version, ms("2023-10-29T08:00Z"), 0, 0, "", ""))
    w.upload(w.bolt, b"b", b"more content")
    w.download((w.acme, b"first"), (w.bolt, b"b"))
    w.refuse("acme", "quota", "bolt has filled the folder", times=3)
    w.now_ms = ms("2023-10-30T00:00:00+01:00")
    w.upload(w.acme, b"after")
    return w


@pytest.mark.parametrize(
    ("kind", "zone", "now", "first_day", "hours"),
    [
        ("day", "Europe/Berlin", "2023-10-30T00:00+01:00", "2023-10-29", 25),
        ("day", "Europe/Berlin", "2023-03-27T23:59+02:00", "2023-03-26", 23),
        ("day", "America/Santiago", "2023-09-04T12:00Z", "2023-09-03", 23),  # this day has no midnight
        ("day", "Pacific/Auckland", "2023-07-01T13:00Z", "2023-07-01", 24),
        ("week", "Europe/Berlin", "2023-10-30T00:00+01:00", "2023-10-23", 169),
        ("week", "Europe/Berlin", "2023-10-29T23:59+01:00", "2023-10-16", 168),
        ("month", "Europe/Berlin", "2023-11-01T00:00+01:00", "2023-10-01", 31 * 24 + 1),
        ("month", "Europe/Berlin", "2023-04-30T23:59+02:00", "2023-03-01", 31 * 24 - 1),
        ("month", "UTC", "2023-03-01T00:00Z", "2023-02-01", 28 * 24),
        ("month", "UTC", "2024-03-31T12:00Z", "2024-02-01", 29 * 24),
        ("month", "Pacific/Auckland", "2023-12-31T11:00Z", "2023-12-01", 31 * 24),
        ("month", "America/Asuncion", "2023-11-15T12:00Z", "2023-10-01", 31 * 24 - 1),  # it begins without a midnight
    ],
)
def test_the_default_period_is_the_last_that_has_ended_in_the_zone(kind, zone, now, first_day, hours):
    period = period_of(kind, zone, ms(now))
    assert (str(period.days[0].date), period.until_ms - period.since_ms) == (first_day, hours * 3_600_000)
    assert period.is_complete and not period_of(kind, zone, ms(now), "today").is_complete


async def test_a_report_counts_one_local_day_for_each_partner(w):
    acme, bolt = (await w.api.get(REPORT, date="2023-10-29", zone="Europe/Berlin"))["partners"]
    assert [acme[name] for name in ("uploads", "upload_bytes", "downloads", "failed_uploads")] == [2, 14, 1, 3]
    assert acme["failures"] == [{"kind": "upload", "reason": "quota", "count": 3}]
    assert [(miss["deadline"], miss["state"]) for miss in acme["misses"]] == [("2023-10-29T09:00:00+01:00", "open")]
    assert (bolt["user"], bolt["download_bytes"], bolt["failures"], bolt["misses"]) == ("bolt", 12, [], [])
    [week] = (await w.api.get(REPORT, user="acme", period="week", date="25.10.2023", zone="Europe/Berlin"))["partners"]
    assert [day["uploads"] for day in week["days"]] == [0, 0, 0, 0, 0, 1, 2]


async def test_a_monthly_report_has_the_same_totals_with_and_without_its_days(w):
    query = {"period": "month", "date": "2023-10", "zone": "Europe/Berlin"}
    report = await w.api.get(REPORT, **query)
    acme, bolt = report["partners"]
    assert (report["since"], report["until"]) == ("2023-10-01T00:00:00+02:00", "2023-11-01T00:00:00+01:00")
    assert [day["uploads"] for day in acme["days"]] == [0] * 27 + [1, 2, 1, 0]
    totals = await w.api.get(REPORT, totals_only="true", **query)
    assert totals == report | {"partners": [acme | {"days": []}, bolt | {"days": []}]}
    page = await w.api.ask("GET", f"{REPORT}?period=month&date=2023-10-29&format=html")
    assert page.headers["content-disposition"] == 'attachment; filename="transfers-month-2023-10-01-all.html"'
    assert b"Monthly transfer report, 2023-10-01 to 2023-10-31" in page.body


async def test_a_group_includes_its_idle_members_and_a_removed_user_keeps_its_past(w):
    w.ok(c.Arrange(encode([Change("add", "group", "g", {}), Change("set", "user", "idle", {"groups": ["g"]})])))
    w.ok(c.UserRemove("bolt"))
    for which, expected in (({"group": "g"}, ("idle", 0)), ({"user": "bolt"}, ("bolt", 1))):
        [partner] = (await w.api.get(REPORT, date="2023-10-29", **which))["partners"]
        assert (partner["user"], partner["uploads"]) == expected


async def test_the_files_of_a_report_name_no_other_partner(w):
    query = f"{REPORT}?user=acme&date=2023-10-29&zone=Europe/Berlin&format="
    table = await w.api.ask("GET", query + "csv")
    page = await w.api.ask("GET", query + "html")
    [row] = csv.DictReader(table.body.decode("utf-8-sig").splitlines())
    assert (row["user"], row["uploads"], row["misses"], row["failures"]) == ("acme", "2", "1", "3 uploads: quota")
    assert page.headers["content-disposition"] == 'attachment; filename="transfers-day-2023-10-29-acme.html"'
    assert b"daily-*.csv" in page.body and b"bolt" not in page.body + table.body and b"internal" not in page.body


@pytest.mark.parametrize(
    ("query", "says"),
    [
        ("zone=Mars", "not a time zone"),
        ("zone=../../etc/passwd", "not a time zone"),
        ("zone=Europe", "not a time zone"),
        ("date=soon", "not a date"),
        ("date=2023-10", "not a date"),
        ("period=month&date=2023-13", "'2023-13' is not a date"),
        ("date=9999-12-31", "no report for"),
        ("date=0001-01-01", "no report for"),
        ("user=nobody", "no user"),
        ("group=none", "no group"),
        ("user=acme&group=g", "not both"),
    ],
)
async def test_a_bad_request_gets_a_one_line_error(w, query, says):
    assert says in (await w.api.refused("GET", f"{REPORT}?{query}"))[1]


async def test_a_mailed_report_waits_for_the_index_and_keeps_its_period(w, nursery, monkeypatch):
    async def deliver(options, job, subject, message):
        sent.append(
            (subject, [part.get_payload(decode=True).decode() for part in message.walk() if not part.is_multipart()])
        )
        return "SMTP 250 OK"

    sent = []
    api = Client(
        [*RulesApi(w.state, w, w.vault, w.reader).operations(), *EventsApi(w.state, w, None, w.reader).operations()]
    )
    monkeypatch.setattr(mail, "deliver", deliver)
    monkeypatch.setattr(delivery, "delay_ms", lambda _: 1)
    w.transfers.read_wait_s = 0
    monkeypatch.setattr(service, "MAX_QUERY_BACKLOG", 0)
    await api.do(
        "POST",
        "/api/v1/rules",
        {"name": "r", "schedule": "30 0 30 10 * Europe/Berlin", "actions": [MAIL], "attempts": 10_000},
    )
    w.now_ms = ms("2023-11-05T12:00Z")  # the cluster was down at the scheduled time
    w.ok(due_run(w.machine, w.machine.rules.all["r"], w.now_ms))
    owner = w.machine.events.get(1).member
    services = Services(w.machine, w, w.vault, None, None, SimpleNamespace(), transfers=w.transfers)
    nursery.start_soon(delivery.Delivery(owner, w.state, services, look_every_s=0.01).run)
    while not w.machine.events.get(1).turn:
        await trio.sleep(0.01)
    assert not sent and "transfer index" in w.machine.events.get(1).error
    monkeypatch.setattr(service, "MAX_QUERY_BACKLOG", 16_384)
    while w.machine.events.get(1).state == "waiting":
        await trio.sleep(0.01)
    [(subject, parts)] = sent
    assert subject == "Daily transfer report, 2023-10-29: acme" and "Uploaded: 2 files, 14 B" in parts[0]
    assert len(parts) == 3 and "bolt" not in "".join(parts)
    first, *_, last = (await api.get("/api/v1/events/1"))["history"]
    assert (first["state"], last["state"], last["answer"]) == ("retrying", "ok", "SMTP 250 OK")
    assert last["action"] == "report on acme to edi@acme.example via mx"


async def test_a_report_is_mailed_only_on_a_schedule(w):
    api = Client(RulesApi(w.state, w, w.vault, w.reader).operations())
    _, line = await api.refused("POST", "/api/v1/rules", {"name": "r", "on": ["upload"], "actions": [MAIL]})
    assert "only with the trigger schedule" in line


@pytest.fixture
def site(w):
    return w


async def miss_states(site, **query):
    report = await site.api.get(REPORT, date="2023-10-29", zone="Europe/Berlin", **query)
    return {one["user"]: [miss["state"] for miss in one["misses"]] for one in report["partners"] if one["misses"]}


@pytest.mark.parametrize("is_dismissed", [False, True])
async def test_a_miss_outlasts_its_expectation(site, is_dismissed):
    if is_dismissed:
        site.ok(c.MissDismiss((1,)))
    before = await site.api.get(REPORT, date="2023-10-29", user="acme")
    site.ok(c.ExpectationSet("internal", "", site.machine.expectations.store.get("internal").version))
    assert await site.api.get(REPORT, date="2023-10-29", user="acme") == before
    assert await miss_states(site) == {"acme": ["dismissed" if is_dismissed else "open"]}


async def test_a_resolved_miss_outlasts_the_history_of_its_expectation(site, monkeypatch):
    monkeypatch.setattr(misses, "MAX_MISSES", 1)
    spec = json.dumps(asdict(Terms(names="b-*", user="bolt")))
    deadlines = [site.now_ms + hours * 3_600_000 for hours in (1, 2, 3)]
    site.ok(c.ExpectationSet("hourly", spec, 0, site.now_ms, deadlines[0], "b-*", "label"))
    version = site.machine.applied
    for passed, following in pairwise(deadlines):
        site.now_ms = passed + 60_000
        site.ok(c.ExpectationDue("hourly", version, passed, passed, following, "b-*", "label"))
        if passed == deadlines[0]:
            site.upload(site.bolt, b"b-1")
            site.ok(c.Logout(site.bolt))
    assert len(site.machine.expectations.history.page(name="hourly")) == 1
    [bolt] = (await site.api.get(REPORT, date="2023-10-30", user="bolt"))["partners"]
    assert [miss["state"] for miss in bolt["misses"]] == ["resolved", "open"]


async def test_a_report_omits_the_former_holder_of_a_name(site):
    site.ok(c.UserRemove("acme"))
    site.ok(c.UserAdd("acme"))
    site.upload(site.login("acme"), b"new")
    for command in (c.UserAdd("unrelated"), c.UserRemove("acme")):
        site.ok(command)
        [acme] = (await site.api.get(REPORT, date="2023-10-29", user="acme"))["partners"]
        assert (acme["uploads"], acme["failures"], acme["misses"]) == (1, [], [])
        assert await miss_states(site) == {"acme: former user": ["open"]}


async def test_a_miss_follows_its_user_and_not_the_name(site):
    site.ok(renaming(site.machine, "acme", "apex"))
    assert await miss_states(site, user="apex") == {"apex": ["open"]}
    site.ok(c.UserRemove("apex"))
    site.ok(renaming(site.machine, "bolt", "apex"))
    assert await miss_states(site, user="apex") == {}

"""The settings of expectations: schedules, holidays, invalid input, export and apply."""

import json
from datetime import UTC, date, datetime
from itertools import islice

import pytest

from raftmft.features.expectations.model import changed
from raftmft.features.expectations.schedule import Schedule
from raftmft.node.api.operations import V1
from raftmft.text.holidays import holidays_of, is_holiday
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "fields, start, expected",
    [
        ({"by": "02:30"}, "2027-03-27", ["03-27 01:30", "03-28 01:00", "03-29 00:30"]),
        ({"by": "02:30"}, "2027-10-30", ["10-30 00:30", "10-31 00:30", "11-01 01:30"]),
        ({"by": "2:30, 3am"}, "2027-03-28", ["03-28 01:00", "03-29 00:30", "03-29 01:00"]),
        ({"schedule": "0 30 2 * * *"}, "2027-03-27", ["03-27 01:30", "03-28 01:00", "03-29 00:30"]),
        ({"schedule": "0 30 2 * * *"}, "2027-10-30", ["10-30 00:30", "10-31 00:30", "11-01 01:30"]),
        ({"schedule": "30 * * * *"}, "2027-10-31", ["10-31 00:30", "10-31 01:30", "10-31 02:30"]),
        (
            {"by": "0:30", "days": "Friday - Sun", "holidays": ["easter-2"]},
            "2027-03-22",
            ["03-26 23:30", "03-27 23:30", "04-01 22:30"],
        ),
        (
            {"schedule": "0 6 LW * *", "holidays": ["05-last-mon"]},
            "2027-04-01",
            ["04-30 04:00", "06-30 04:00", "07-30 04:00"],
        ),
    ],
)
def test_forward_and_backward_iteration_give_the_same_deadlines(fields, start, expected):
    schedule = Schedule(changed({}, {"user": "ann", "zone": "europe/berlin", **fields}))
    found = schedule.upcoming(int(datetime.fromisoformat(f"{start}T00:00Z").timestamp() * 1000), 3)
    assert [f"{datetime.fromtimestamp(one / 1000, UTC):%m-%d %H:%M}" for one in found] == expected
    assert list(islice(schedule.until(found[-1]), 3)) == found[::-1]
    for moment in range(found[0], found[-1], 20 * 60_000)[:200]:
        period = schedule.period_after(moment)
        assert period.opens_ms <= moment < period.deadline_ms == found[found.index(period.opens_ms) + 1]


def test_holidays_are_read_as_people_write_them():
    assert holidays_of(["25.12., 1.5.2027", "12-31..01-01", "Easter + 1", "11-4th-thu"]) == [
        "01-01",
        "11-4th-thu",
        "12-25",
        "12-31",
        "2027-05-01",
        "easter+1",
    ]
    assert all(is_holiday(date.fromisoformat(day), {"easter"}) for day in ("2024-03-31", "2025-04-20", "2038-04-25"))


@pytest.mark.parametrize(
    "fields, deadline, expected",
    [
        ({"days": "mon-fri", "offset_days": "calendar"}, "03-08", "03-07"),
        ({"days": "mon-fri"}, "03-08", "03-05"),
        ({"days": "mon-fri"}, "03-30", "03-25"),
        ({"days": "mon-fri", "date_offset": 2}, "03-25", "03-31"),
        ({"days": "sun-thu"}, "03-07", "03-04"),
        ({}, "03-08", "03-07"),
        ({"days": "mon"}, "03-08", "03-05"),
        ({"days": "sun", "offset_days": "sun-thu"}, "03-07", "03-04"),
        ({"by": "", "schedule": "0 6 1 * *"}, "03-01", "02-26"),
        ({"by": "", "schedule": "0 6 * * 1#1"}, "03-01", "02-26"),
        ({"by": "", "schedule": "0 0 6 * 3 1-6"}, "03-08", "03-06"),
        ({"by": "", "schedule": "every 6h"}, "03-08", "03-07"),
    ],
)
def test_a_date_offset_counts_business_days(fields, deadline, expected):
    spec = changed(
        {},
        {
            "user": "ann",
            "by": "06:00",
            "names": "{{mm}}-{{dd}}",
            "date_offset": -1,
            "offset_days": "business",
            "holidays": ["easter-2", "easter+1"],
            **fields,
        },
    )
    period = Schedule(spec).period_after(int(datetime.fromisoformat(f"2027-{deadline}T01:00Z").timestamp() * 1000))
    assert (period.label[5:10], period.names) == (deadline, expected)
    assert "offset_days" not in changed(spec, {"date_offset": 0})


async def test_invalid_settings_get_a_one_line_error(tmp_path):
    cluster = Cluster(tmp_path)
    for fields, error in (
        ({"user": ""}, "needs a folder, a user, or both"),
        ({"by": ""}, "needs exactly one of"),
        ({"collect_s": 60}, "needs exactly one of"),
        ({"by": "25:00"}, "not a time of day"),
        ({"days": "mo-fx"}, "not a day of the week"),
        ({"zone": "Berlin"}, "no time zone Berlin"),
        ({"by": "", "schedule": "0 6 * *"}, "is not a schedule"),
        ({"folder": "nowhere"}, "no folder nowhere"),
        ({"by": "", "schedule": "0 6 * * * Asia/Tokyo", "zone": "Europe/Rome"}, "give only one"),
        ({"names": "{{day}}.csv"}, "the placeholders are"),
        ({"names": "in/*.csv"}, "without a slash"),
        ({"date_offset": -1}, "needs a placeholder"),
        ({"holidays": ["01-01..12-31"]}, "every deadline"),
        ({"by": "", "collect_s": 60, "min_count": 2}, "applies only to deadlines"),
        ({"offset_days": "business"}, "applies only to a date offset"),
        ({"offset_days": "x"}, "give calendar"),
        ({"name": "a:b"}, "name must have"),
    ):
        status, line = await cluster.api.refused(
            "POST", f"{V1}/expectations", {"name": "e", "user": "ann", "by": "6", **fields}
        )
        assert status == 400 and error in line, fields


async def test_export_and_apply(tmp_path):
    first = Cluster(tmp_path / "1")
    second = Cluster(tmp_path / "2")
    result = await first.apply_file("""
        folders: {inbox: {}}
        expectations:
          orders: {folder: inbox, user: acme, names: "o-{{date}}.csv", by: 18:00, days: [mon, tue], date_offset: -1,
                   zone: Europe/Berlin, holidays: [2027-12-24, 12-25], window_s: 6h, min_bytes: 1KiB,
                   offset_days: business}
          monthly: {folder: /:inbox/sub/, schedule: 0 6 1 * * Asia/Tokyo, enabled: no}
          pickup: {folder: inbox, collect_s: 4h}""")
    assert result["warnings"] == [
        "expectation orders, pickup: nobody will be told of a miss; add notify, or a rule on file-missed",
        "expectation orders: user acme does not exist, so it misses every deadline",
    ]
    exported = await first.export()
    await second.apply_file(exported)
    assert await second.export() == exported and (await first.apply_file(exported))["changes"] == []
    result = await first.apply_file("folders: {}\nexpectations: {pickup: {folder: inbox, collect_s: 4h}}", prune=True)
    assert "remove folder inbox: expectation pickup names it; without it, it sees no new files" in result["losses"]
    assert list(first.machine.expectations.store.names()) == ["pickup"]


async def test_calendar_days_are_not_stored_because_they_are_the_default(tmp_path):
    cluster = Cluster(tmp_path)
    await cluster.apply_file(
        "expectations: {e: {user: ann, by: 06:00, names: '{{date}}', date_offset: -1, offset_days: calendar}}"
    )
    assert "offset_days" not in cluster.machine.expectations.store.get("e").spec


async def test_apply_does_not_drop_notify_silently(tmp_path):
    document = "users: {ann: {}}\nexpectations: {e: {user: ann, by: 06:00, notify: ops@example.org}}"
    cluster = Cluster(tmp_path)
    assert "not an email address" in await cluster.refusal(document.replace("@", "."))
    assert "raftmft mail set" in (await cluster.apply_file(document))["warnings"][-1]
    assert (await cluster.apply_file(await cluster.export()))["changes"] == []
    result = await cluster.apply_file("expectations: {e: {user: ann, by: 06:00}}")
    assert result["warnings"] == ["expectation e: the file omits notify, which ends the mail to ops@example.org"]


async def test_a_rule_on_file_late_warns_unless_a_rule_runs_at_the_deadline(tmp_path):
    cluster = Cluster(tmp_path)
    actions = ["webhook url=https://example.com/in"]

    async def warned(**others):
        late = {"on": ["file-late"], "users": ["ann"], "actions": actions}
        rules = {"late": late, **{name: {"actions": actions, **rule} for name, rule in others.items()}}
        applied = await cluster.apply_file(json.dumps({"rules": rules}))
        changed = await cluster.api.do("PATCH", f"{V1}/rules/late", {"note": "changed"})
        return ["--notify, or add the trigger file-missed" in " ".join(one["warnings"]) for one in (applied, changed)]

    assert await warned() == [True, True]
    assert await warned(missed={"on": ["file-missed"], "users": ["bob"]}) == [True, True]
    assert await warned(missed={"on": ["file-missed"], "enabled": False}) == [True, True]
    assert await warned(missed={"on": ["file-missed"]}) == [False, False]
    assert await warned() == [False, False]


async def test_apply_warns_if_nobody_would_be_told_of_the_misses_of_a_new_expectation(tmp_path):
    cluster = Cluster(tmp_path)
    rule = {"on": ["file-missed"], "actions": ["webhook url=https://example.com/in"]}

    async def warned(name, rules, **fields):
        expectations = {name: {"user": "ann", "by": "06:00", **fields}}
        applied = await cluster.apply_file(json.dumps({"expectations": expectations, "rules": rules}))
        return f"expectation {name}: nobody will be told of a miss" in " ".join(applied["warnings"])

    assert await warned("a", {})
    assert not await warned("a", {})
    assert not await warned("b", {}, notify="ops@example.org")
    assert not await warned("c", {}, enabled=False)
    assert not await warned("d", {"alert": rule})
    assert not await warned("e", {})
    assert await warned("f", {"alert": rule | {"enabled": False}})

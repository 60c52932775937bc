"""Holiday files: their forms, the days that they mark as working days, filters, and the report of an import."""

from datetime import UTC, date
from zoneinfo import ZoneInfo

import pytest

from raftmft.cli.expectations.expect import _holiday_text
from raftmft.features.expectations import attention
from raftmft.node.api.operations import V1
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text import calendar_events, holiday_files
from raftmft.text.holiday_files import read_holiday_file
from tests.support.core.expectations_world import Expecting, moment

pytestmark = pytest.mark.slow

TODAY = date(2027, 1, 1)
HEAD = [
    "\ufeffBEGIN:VCALENDAR",
    "BEGIN:VTIMEZONE",
    "BEGIN:DAYLIGHT",
    "DTSTART:19700329T020000",
    "RRULE:FREQ=YEARLY;BYMONTH=3;BYDAY=-1SU",
    "END:DAYLIGHT",
    "END:VTIMEZONE",
]


def calendar(*events):
    body = [line for event in events for line in ("BEGIN:VEVENT", *event, "END:VEVENT")]
    return "\r\n".join([*HEAD, *body, "END:VCALENDAR", ""])


def event(day, summary, *lines):
    return [f"DTSTART;VALUE=DATE:2027{day}", f"SUMMARY;LANGUAGE=en:{summary}", *lines]


def read(*events, zone="Europe/Berlin", **filters):
    """Reads a calendar that also has New Year's Day, and omits that day from the result."""
    file = read_holiday_file(calendar(event("0101", "New Year"), *events), ZoneInfo(zone), TODAY, **filters)
    file.taken.pop("2027-01-01", None)
    return file


REGIONS = [
    event("0531", "Spring Day", "DESCRIPTION:Federal Holiday - Offices\\, banks and s", " chools close."),
    event("0531", "Spring Day (North)", "DESCRIPTION:State Holiday - It is also a federal holiday."),
    event("0302", "Founders\u2019 Day (North)", "DESCRIPTION:State Holiday - Parades", "CATEGORIES:Bank,Local"),
    event("0303", "Tree Day (North)", "DESCRIPTION:State Observance - People plant trees."),
]


@pytest.mark.parametrize(
    "lines, expected",
    [
        (["DTSTART;VALUE=DATE:20271224", "DTEND;VALUE=DATE:2027", " 1226"], ["2027-12-24", "2027-12-25"]),
        (["DTSTART;VALUE=DATE:20271224", "DTEND;VALUE=DATE:20271224"], ["2027-12-24"]),
        (["DTSTART:20271223T230000Z", "DTEND:20271224T230000Z"], ["2027-12-24"]),
        (
            [
                'DTSTART;TZID="(UTC+01:00) Berlin":20271224T000000',
                "DURATION:P1D",
                "BEGIN:VALARM",
                "DURATION:P5D",
                "END:VALARM",
            ],
            ["2027-12-24"],
        ),
        (
            ["DTSTART:20271224T000000", "DURATION:PT48H", "RDATE;VALUE=PERIOD:20270501T000000/PT48H"],
            ["2027-05-01", "2027-05-02", "2027-12-24", "2027-12-25"],
        ),
        (["DTSTART:19901003", "RRULE:FREQ=YEARLY"], ["10-03"]),
        (["DTSTART:19901003", "RRULE:FREQ=MONTHLY;INTERVAL=12;BYMONTHDAY=3"], ["10-03"]),
        (["DTSTART:20201126", "RRULE:FREQ=YEARLY;BYDAY=TH;BYMONTH=11;BYSETPOS=4"], ["11-4th-thu"]),
        (["DTSTART:20201126", "RRULE:FREQ=YEARLY;BYDAY=4TH"], ["11-4th-thu"]),
        (
            ["DTSTART:20250526", "RRULE:FREQ=YEARLY;COUNT=4;BYMONTH=5;BYDAY=-1MO", "EXDATE:20260525"],
            ["2027-05-31", "2028-05-29"],
        ),
        (
            [
                "DTSTART:20001124",
                "RRULE:FREQ=YEARLY;UNTIL=20281231;BYMONTH=11;BYDAY=FR;BYMONTHDAY=23,24,25,26,27,28,29",
            ],
            ["2026-11-27", "2027-11-26", "2028-11-24"],
        ),
        (["DTSTART:20270517", "RRULE:FREQ=YEARLY;COUNT=2;BYDAY=20MO"], ["2027-05-17", "2028-05-15"]),
        (["DTSTART:20270802", "RRULE:FREQ=DAILY;COUNT=2"], ["2027-08-02", "2027-08-03"]),
        (["DTSTART:20270806", "RRULE:FREQ=WEEKLY;INTERVAL=2;UNTIL=20270831T000000Z"], ["2027-08-06", "2027-08-20"]),
        (["DTSTART:20270131", "RRULE:FREQ=MONTHLY;COUNT=2;BYMONTHDAY=-1"], ["2027-01-31", "2027-02-28"]),
        (["DTSTART:20270705", "DESCRIPTION:Observance of the national day"], ["2027-07-05"]),
        (["DTSTART:20270705", "DESCRIPTION:Closed in observance"], ["2027-07-05"]),
    ],
)
def test_each_form_of_event_gives_the_expected_days(lines, expected):
    assert list(read(lines).taken) == expected


@pytest.mark.parametrize("zone", ["America/New_York", "UTC", "Asia/Tokyo"])
def test_a_whole_day_in_utc_times_is_one_day_in_another_zone(zone):
    file = read(
        ["DTSTART:20270704T000000Z", "DTEND:20270705T000000Z"],
        ["DTSTART:20271223T230000Z", "DTEND:20271224T230000Z"],
        zone=zone,
    )
    assert list(file.taken) == ["2027-07-04", "2027-12-24"]


def test_a_moved_occurrence_replaces_its_original():
    file = read(
        event("0704", "Day", "UID:a", "RRULE:FREQ=YEARLY;COUNT=2"),
        event("0705", "Day", "UID:a", "RECURRENCE-ID;VALUE=DATE:20270704"),
    )
    assert list(file.taken) == ["2027-07-05", "2028-07-04"]


@pytest.mark.parametrize(
    "line, reason",
    [
        ("STATUS:CANCELLED", holiday_files.CANCELLED),
        ("X-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY", holiday_files.WORKING_DAY),
        *(
            (line, holiday_files.OBSERVANCE)
            for line in (
                "DESCRIPTION:Observance\\nText",
                "DESCRIPTION:Local observance - Text",
                "DESCRIPTION:Gedenktag in Bayern",
                "DESCRIPTION:Merkkipäivä\\nGoogle Kalenteri > Suomi",
                "CATEGORIES:Holidays,Observances",
                "SUMMARY:(Not a Public Holiday)",
            )
        ),
    ],
)
def test_a_day_that_is_marked_as_no_day_off_is_left_out(line, reason):
    file = read(event("0215", "Day", line))
    assert not file.taken and [(one.days, one.reason) for one in file.left_out] == [(["2027-02-15"], reason)]


def test_only_marked_days_are_imported_if_a_calendar_marks_its_days_off():
    file = read(
        event("1001", "Week", "DURATION:P3D", "X-APPLE-SPECIAL-DAY:WORK-HOLIDAY"),
        event("0923", "Equinox"),
        event("1002", "Work", "X-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY"),
    )
    assert list(file.taken) == ["2027-10-01", "2027-10-03"]


@pytest.mark.parametrize(
    "include, exclude, expected",
    [
        ([], [], ["03-02", "05-31"]),
        (["KIND: federal"], [], ["05-31"]),
        (["banks and schools"], [], ["05-31"]),
        (["north"], ["summary:Spring"], ["03-02"]),
        (["category:bank"], [], ["03-02"]),
        ([], ["founders' day"], ["05-31"]),
        (["Tree Day (North)"], [], ["03-03"]),
    ],
)
def test_filters_select_entries_and_only_its_whole_name_includes_an_observance(include, exclude, expected):
    assert [day[5:] for day in read(*REGIONS, include=include, exclude=exclude).taken] == expected


def test_an_event_that_cannot_be_stored_is_refused_by_name_unless_it_is_excluded(monkeypatch):
    weekly = event("0104", "Stand-up", "RRULE:FREQ=WEEKLY")
    with pytest.raises(ValueError, match="'Stand-up' .* repeats other than yearly"):
        read(weekly)
    assert [one.name for one in read(weekly, exclude=["stand-up"]).left_out] == ["Stand-up"]
    monkeypatch.setattr(calendar_events, "MAX_STEPS", 100)
    with pytest.raises(ValueError, match="too many events"):
        read(event("0104", "Never", "RRULE:FREQ=DAILY;COUNT=2;BYMONTH=2;BYMONTHDAY=30"))


@pytest.mark.parametrize(
    "rule",
    [
        "FREQ=SECONDLY;COUNT=2",
        "FREQ=DAILY;COUNT=2;INTERVAL=0",
        "FREQ=DAILY;COUNT=2;BYMONTH",
        "FREQ=DAILY;UNTIL=P1D",
        "FREQ=WEEKLY;COUNT=2;BYDAY=2MO",
        "FREQ=WEEKLY;COUNT=2;BYMONTHDAY=4",
        "FREQ=MONTHLY;COUNT=2;BYDAY=2MO,FR",
        "FREQ=MONTHLY;COUNT=2;BYDAY=53MO",
        "FREQ=YEARLY;BYMONTH=5L",
        "FREQ=YEARLY;RSCALE=CHINESE",
    ],
)
def test_a_rule_that_would_be_expanded_wrongly_is_refused(rule):
    with pytest.raises(ValueError, match="'Day' has a recurrence rule that is not supported"):
        read(event("0104", "Day", f"RRULE:{rule}"))


def test_rules_that_never_match_count_towards_the_bound_on_work():
    never = event("0104", "Never", "RRULE:FREQ=DAILY;COUNT=2;BYMONTH=2;BYMONTHDAY=30")
    assert list(read(never).taken) == ["2027-01-04"]
    with pytest.raises(ValueError, match="too many events"):
        read(*[never] * 4)


def test_a_rule_whose_search_could_take_too_long_is_refused_before_it_is_expanded(monkeypatch):
    monkeypatch.delattr(calendar_events.rrule, "rrule")
    positions = ",".join(map(str, range(2, 300)))
    with pytest.raises(ValueError, match="too many events"):
        read(event("0104", "Never", f"RRULE:FREQ=DAILY;COUNT=2;BYSETPOS={positions}"))


def test_a_malformed_line_is_refused_only_if_it_matters():
    assert list(read(event("0104", "Day", 'ATTENDEE;CN="a"b;:x', "the rest of a line")).taken) == ["2027-01-04"]
    with pytest.raises(ValueError, match="the line 'DTEND;DATE:20270109' is malformed"):
        read(event("0104", "Day", "DTEND;DATE:20270109"))


def test_a_list_is_read_as_people_write_it():
    text = (
        'Name;Date\n"Easter Monday";29.03.2027\n\n# closed\n2027-12-24 .. 2027-12-25 St. Nick\'s\nEaster\n'
        "2019-01-01\n05-01 # May Day"
    )
    file = read_holiday_file(text, UTC, TODAY, exclude=["may"])
    assert {day: entries[0].name for day, entries in file.taken.items()} == {
        "2027-03-29": "Easter Monday",
        "2027-12-24": "St. Nick's",
        "2027-12-25": "St. Nick's",
        "easter": "Easter",
    }
    assert (file.past, file.left_out[0].name) == (1, "May Day")
    for wrong, error in (
        ("12-25\n02-30", "line 2"),
        ("03/04/2027", "2027-03-04"),
        ("", "no current holidays"),
        ("2019-01-01", "more than a year ago"),
        ("BEGIN:VCALENDAR\nBEGIN:VEVENT", "incomplete"),
    ):
        with pytest.raises(ValueError, match=error):
            read_holiday_file(wrong, UTC, TODAY)


def test_names_survive_other_encodings_and_a_fold_inside_a_character(tmp_path):
    text = calendar(event("0501", "Fête"))
    for data in (
        text.encode("utf-16"),
        text[1:].encode("cp1252"),
        text.encode().replace(b"\xc3", b"\xc3\r\n "),
        text.replace("LANGUAGE=en:Fê", "ENCODING=QUOTED-PRINTABLE:F=C3=AA").encode(),
    ):
        (tmp_path / "days.ics").write_bytes(data)
        file = read_holiday_file(_holiday_text(str(tmp_path / "days.ics")), UTC, TODAY)
        assert file.taken["2027-05-01"][0].name == "Fête"


async def test_an_import_is_described_and_a_dry_run_stores_nothing():
    world = Expecting()
    world.rule(on=("file-missed",))
    fields = {"holiday_file": calendar(*REGIONS), "holiday_exclude": ["south"]}
    answer = await world.expect(**fields, dry_run=True)
    assert not list(world.machine.expectations.store.names()) and answer == await world.expect(**fields)
    assert answer["holiday_import"]["summary"] == [
        "holidays from the file: 2 days from 2027-03-02 to 2027-05-31",
        "days by kind: State Holiday (2), Federal Holiday (1)",
        "entries left out: 1 not marked as a day off",
    ]
    assert answer["holiday_import"]["taken"][1]["name"] == "Spring Day; Spring Day (North)"
    assert answer["holiday_import"]["left_out"][0]["name"] == "Tree Day (North)"
    assert answer["warnings"] == ["the filter 'south' matches nothing in the holiday file"]
    for fields, error in (
        ({"holiday_include": ["a"]}, "give --holiday-file too"),
        ({"holiday_file": "12-25", "holiday_include": ["a"]}, "not included by a filter"),
    ):
        assert error in (await world.api.refused("PATCH", f"{V1}/expectations/e", fields))[1]


async def test_more_than_four_working_weeks_of_holidays_get_a_warning():
    world = Expecting()
    world.rule(on=("file-missed",))
    assert not (await world.expect(days="mon-fri", holidays=["2027-08-02..2027-08-29"]))["warnings"]
    (warning,) = (await world.change(holiday_file="11-4th-thu"))["warnings"]
    assert warning.startswith("21 working days of 2027 are holidays") and (await world.shown())["warnings"] == [warning]


async def test_a_calendar_that_runs_out_needs_attention_but_a_single_closure_does_not(monkeypatch):
    world = Expecting()
    world.rule(on=("file-missed",))
    monkeypatch.setattr(attention, "now_ms", lambda: world.now_ms)
    checks = attention.expectation_checks(ReplicatedState(world.machine))
    await world.expect("closure", holidays=["2027-03-02..2027-03-05", "12-25"])
    await world.expect(holiday_file="2027-01-01\n2027-03-26\n2027-05-01\n2027-12-24")
    for time, expected in (("2027-11-23", ""), ("2027-11-24", "ends on 2027-12-24"), ("2028-02-01", "ended on")):
        world.now_ms = moment(f"{time} 12:00")
        assert [expected in line for line in (await world.shown())["warnings"]] == [True] * bool(expected)
        assert [(one.kind, one.name) for one in attention.entries(world.machine, checks.problems())] == [
            ("expiring-holidays", "e")
        ] * bool(expected)
    assert "ended on 2027-12-24" in (await world.change("closure", holiday_file="2027-12-24"))["warnings"][0]
    await world.change(holiday_file="2028-12-24")
    assert not checks.problems()

"""A typed range of holidays gives all its days or is refused. It never becomes one or two single days."""

from datetime import UTC, date

import pytest

from raftmft.text.holiday_files import read_holiday_file
from raftmft.text.holidays import holidays_of

CLOSURE = [f"2027-12-{day}" for day in range(24, 32)]
RANGES = [
    "2027-12-24..2027-12-31",
    "2027-12-24 ... 2027-12-31",
    "2027-12-24 - 2027-12-31",
    "2027-12-24 -2027-12-31",
    "2027-12-24 -> 2027-12-31",
    "2027-12-24\u00a0\u2013\u00a02027-12-31",
    "2027-12-24 to 2027-12-31",
    "2027-12-24/2027-12-31",
    "24.12.2027-31.12.2027",
    "24.12.2027 bis 31.12.2027",
    "12/24/2027 Through 12/31/2027",
    "20271224~20271231",
]


def names_by_day(text: str) -> dict[str, str]:
    return {day: entries[0].name for day, entries in read_holiday_file(text, UTC, date(2027, 1, 1)).taken.items()}


@pytest.mark.parametrize("typed", RANGES)
def test_a_range_gives_all_its_days_in_an_option_and_in_a_file(typed: str) -> None:
    assert holidays_of([typed]) == CLOSURE
    assert names_by_day(f"{typed} Winter closure") == dict.fromkeys(CLOSURE, "Winter closure")


@pytest.mark.parametrize("typed", ["12-24 - 12-31", "24.12.-31.12.", "24.12...31.12.", "Closed from 24.12. to 31.12."])
def test_a_range_without_a_year_applies_every_year(typed: str) -> None:
    assert list(names_by_day(typed)) == [day[5:] for day in CLOSURE]


@pytest.mark.parametrize(
    "table",
    [
        "Subject,Start Date,End Date\nWinter closure,2027-12-24,2027-12-31\nMay Day,2027-05-01,",
        '"Von";"Bis";"Name"\n"24.12.2027";"31.12.2027";"Winter closure"\n"01.05.2027";"01.05.2027";"May Day"',
        "name\tstart_date\tend_date\nWinter closure\t2027-12-24\t2027-12-31\nMay Day\t2027-05-01\t2027-05-01",
    ],
)
def test_columns_for_the_first_and_last_day_are_a_range(table: str) -> None:
    assert names_by_day(table) == {"2027-05-01": "May Day"} | dict.fromkeys(CLOSURE, "Winter closure")


@pytest.mark.parametrize(
    "text",
    [
        "Winter closure,2027-12-24,2027-12-31",
        "2027-12-24 2027-12-31",
        "Nazwa;Od;Do\nPrzerwa;24.12.2027;31.12.2027",
        "24.12.2027 do 31.12.2027, 02.08.2027 do 06.08.2027",
        "Fri 24.12.2027 - Fri 31.12.2027",
        "between 2027-12-24 and 2027-12-31",
        "2027-12-24 Winter closure (2027-12-31)",
        "24.12. - 31.12.2027",
        "24.-31.12.2027 Winter closure",
        "24. - 31.12.2027",
        "Dec 24 - Dec 31",
        "2027-12-24 - 31",
        "2027-12-24 - Jan 2",
        "2027-12-24 until New Year",
        "2027-12-24 -\n2027-12-31",
        "Start: 2027-12-24\nEnd: 2027-12-31",
        "from 2027-12-24\nto 2027-12-31",
        "2027-12-24 Winter closure (8 days)",
        "Name,Date,Days\nWinter closure,2027-12-24,8",
        "2027-12-31 - 2027-12-24",
        "easter-2 - easter+1",
        "11-4th-thu to 11-last-sun",
        "Subject,Start,End,Changed\nWinter closure,2027-12-24,2027-12-31,2027-01-05",
        "Subject,Start Date,End Date,End Time\nChristmas Eve,2027-12-24,2027-12-25,00:00",
    ],
)
def test_what_may_be_a_range_is_refused_with_the_spelling_of_one(text: str) -> None:
    with pytest.raises(ValueError, match=r"^line [12]: .*12-24\.\.(2027-)?12-31"):
        names_by_day(f"{text}\n2027-05-01")


@pytest.mark.parametrize("typed", ["24.12./31.12.", "24.12. / 31.12.", "24.12.2027/31.12.2027", "12-24 / 12-31"])
def test_a_slash_is_a_range_only_between_iso_dates_because_it_usually_means_and(typed: str) -> None:
    with pytest.raises(ValueError, match="is not a holiday"):
        holidays_of([typed])
    with pytest.raises(ValueError, match=r"^line 1: "):
        names_by_day(f"{typed} Heiligabend, Silvester")


@pytest.mark.parametrize(
    "line",
    [
        "25. und 26.12.2027 Weihnachten",
        "25 & 26/12/2027",
        "25. / 26.12.2027",
        "vom 24. bis zum 31.12.2027",
        "du 24 au 31/12/2027",
        "dal 24 dicembre al 31/12/2027",
        "2027-12-25 and 26",
        "2027-12-24 tot 31",
    ],
)
def test_a_day_that_is_only_a_number_beside_a_date_is_not_dropped(line: str) -> None:
    with pytest.raises(ValueError, match=r"^line 1: .* single days on separate lines"):
        names_by_day(line)


@pytest.mark.parametrize(
    "text, days",
    [
        ("12-25, 12-26 Christmas", ["12-25", "12-26"]),
        ("01-01, 05-01, 12-25", ["01-01", "05-01", "12-25"]),
        ("05-01, 12-24 - 12-25", ["05-01", "12-24", "12-25"]),
        ("Holidays 2027\n2027-12-24 - Christmas Eve", ["2027-12-24"]),
        ("26.12.2027 - 2. Weihnachtstag", ["2027-12-26"]),
        ("2027-07-14 - 14 juillet", ["2027-07-14"]),
        ("1. Mai 01.05.2027\n2. Weihnachtstag;26.12.2027\n3,2027-12-31", ["2027-05-01", "2027-12-26", "2027-12-31"]),
        ("1. Weihnachtstag Sa 25.12.2027\n3,New Year,Fri,2027-01-01", ["2027-01-01", "2027-12-25"]),
        ("Back to school - 2027-09-01", ["2027-09-01"]),
        ("Good Friday: easter - 2\nEaster Monday, easter + 1", ["easter+1", "easter-2"]),
    ],
)
def test_single_days_stay_single(text: str, days: list[str]) -> None:
    assert list(names_by_day(text)) == days

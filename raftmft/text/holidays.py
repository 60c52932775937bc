"""Reads holidays from text, from a plain list and from an iCalendar file (RFC 5545).

A holiday is stored in one of four forms: a date (2027-12-24), a day of every year (12-25), a weekday of a month
(11-4th-thu, 05-last-mon), or a distance from Western Easter Sunday (easter-2).
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from datetime import UTC, date, datetime, timedelta, tzinfo

from raftmft.text.amounts import Ambiguous, moment_of
from raftmft.text.display import clipped

WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
MAX_HOLIDAYS = 1000
MAX_RANGE_DAYS = 366
MAX_YEARS = 30
"""How far ahead a recurring event is expanded if it has no stored form."""
_ORDINALS = {"1": "1st", "2": "2nd", "3": "3rd", "4": "4th", "5": "5th", "-1": "last"}
_LEAP_YEAR = 2000
_EASTER = re.compile(r"easter(?: ?([+-]) ?([0-9]{1,2}))?")
_WEEKDAY = re.compile(rf"(0?[1-9]|1[0-2])-({'|'.join(_ORDINALS.values())})-({'|'.join(WEEKDAYS)})")
_YEARLY = re.compile(r"(?:--)?(?P<m>[0-9]{1,2})-(?P<d>[0-9]{1,2})|(?P<d2>[0-9]{1,2})\.(?P<m2>[0-9]{1,2})\.?")
_DATE = re.compile(r"[0-9]{8}|[0-9]{1,4}([-/.])[0-9]{1,2}\1[0-9]{1,4}")
_RANGE = re.compile(r"(.+?) ?\.\. ?([0-9].*)")
_PROPERTY = re.compile(r'([A-Za-z-]+)(?:;(?:"[^"]*"|[^":])*)?:(.*)')
_BYDAY = re.compile(r"\+?(-?[1-5])?(MO|TU|WE|TH|FR|SA|SU)")
_DAY = timedelta(days=1)

_Event = dict[str, str]


def is_holiday(day: date, holidays: Container[str]) -> bool:
    """Returns whether a day is one of the holidays, which must be in their stored forms."""
    return any(form in holidays for form in _forms(day))


def holidays_of(texts: list[str]) -> list[str]:
    """Returns the stored forms of holidays and of ranges like 2027-12-24..2027-12-31. Raises ValueError."""
    found: set[str] = set()
    for text in texts:
        for part in re.split("[,;]", text):
            if part.strip().lower() not in ("", "none"):
                found.update(_read(part))
            _check_count(found)
    return sorted(found)


def holidays_in_file(text: str, zone: tzinfo, today: date) -> list[str]:
    """Returns the holidays of an iCalendar file, or of a list with a holiday and an optional name on each line.

    Dates more than a year before `today` are omitted. `zone` gives the dates of times in UTC. Raises ValueError.
    """
    text, since = text.lstrip("\ufeff"), today - 366 * _DAY
    is_calendar = text.lstrip().upper().startswith("BEGIN:VCALENDAR")
    found: set[str] = set()
    for holiday in _of_calendar(text, zone, since) if is_calendar else _of_list(text):
        if not _DATE.fullmatch(holiday) or holiday >= since.isoformat():
            found.add(holiday)
        _check_count(found)
    if not found:
        raise ValueError("the file has no current holidays; give an iCalendar file, or one date on each line")
    return sorted(found)


def _check_count(found: set[str]) -> None:
    if len(found) > MAX_HOLIDAYS:
        raise ValueError(f"there are more than {MAX_HOLIDAYS} holidays; write a recurring one without its year")


def _forms(day: date) -> list[str]:
    weekday, after_easter = WEEKDAYS[day.weekday()], (day - _easter(day.year)).days
    forms = [day.isoformat(), f"{day:%m-%d}", f"{day:%m}-{_ORDINALS[str((day.day + 6) // 7)]}-{weekday}",
             f"easter{after_easter:+}" if after_easter else "easter"]
    return forms + [f"{day:%m}-last-{weekday}"] * ((day + 7 * _DAY).month != day.month)


def _easter(year: int) -> date:
    """The anonymous Gregorian algorithm (Meeus, Astronomical Algorithms, chapter 8)."""
    golden, (century, rest) = year % 19, divmod(year, 100)
    moon = (19 * golden + century - century // 4 - (century - (century + 8) // 25 + 1) // 3 + 15) % 30
    to_sunday = (32 + 2 * (century % 4) + 2 * (rest // 4) - moon - rest % 4) % 7
    return date(year, 3, 22) + (moon + to_sunday - 7 * ((golden + 11 * moon + 22 * to_sunday) // 451)) * _DAY


def _read(text: str) -> list[str]:
    bare = text.strip().lower()
    if match := _EASTER.fullmatch(bare):
        return [f"easter{match[1]}{int(match[2])}" if int(match[2] or 0) else "easter"]
    if match := _WEEKDAY.fullmatch(bare):
        return [f"{match[1]:0>2}-{match[2]}-{match[3]}"]
    ends = match.groups() if (match := _RANGE.fullmatch(bare)) else (bare, bare)
    try:
        (first, is_yearly), (last, is_last_yearly) = map(_day, ends)
        if is_yearly and last < first:
            return _read(f"{first:%m-%d}..12-31") + _read(f"01-01..{last:%m-%d}")
        if is_yearly == is_last_yearly and 0 <= (last - first).days < MAX_RANGE_DAYS:
            return [f"{day:%m-%d}" if is_yearly else day.isoformat() for day in _days(first, last)]
    except Ambiguous:
        raise
    except ValueError:
        pass
    raise ValueError(f"'{clipped(text.strip(), 40)}' is not a holiday; write for example 2027-12-24, 12-25 for every "
                     "year, 12-24..12-31, easter+1 or 05-last-mon")


def _day(text: str) -> tuple[date, bool]:
    """Returns a day, and whether it has no year. Raises ValueError."""
    if match := _YEARLY.fullmatch(text):
        return date(_LEAP_YEAR, int(match["m"] or match["m2"]), int(match["d"] or match["d2"])), True
    if not _DATE.fullmatch(text):
        raise ValueError(text)
    return moment_of(text, datetime.min).date(), False


def _days(first: date, last: date) -> list[date]:
    return [first + number * _DAY for number in range((last - first).days + 1)]


def _of_list(text: str) -> Iterator[str]:
    lines = [(number, line) for number, whole in enumerate(text.splitlines(), 1)
             if (line := whole.partition("#")[0].strip())]
    for number, line in lines:
        words = re.findall(r"[^\s,;\"']+", re.sub(r" *\.\. *(?=[0-9])|(?<=easter) *([+-]) *(?=[0-9])",
                                                  lambda match: match[1] or "..", line.lower()))
        # Other words name the holiday. "Easter" is such a word if the line has a date.
        days = [word.rstrip(":") for word in words if re.match(r"-*[0-9]+[-/.][0-9]|[0-9]{8}|easter[+-]", word)]
        if not days and not words:
            continue
        if not days and words != ["easter"] and number == lines[0][0] and len(lines) > 1:
            continue  # the heading of a table
        try:
            yield from holidays_of(days or [line])
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None


# --- iCalendar -------------------------------------------------------------------------------------------------------
def _of_calendar(text: str, zone: tzinfo, since: date) -> Iterator[str]:
    for event in _events(text):
        # Google's holiday calendars also list days such as Valentine's Day, on which people work.
        if event.get("STATUS", "").upper() == "CANCELLED" or event.get("DESCRIPTION", "").startswith("Observance"):
            continue
        try:
            yield from _of_event(event, zone, since)
        except (ValueError, KeyError, OverflowError):
            raise ValueError(f"the event '{clipped(event.get('SUMMARY', ''), 60)}' has an invalid date, lasts more "
                             "than a year, or repeats other than yearly; list its dates instead") from None


def _events(text: str) -> Iterator[_Event]:
    """Yields the properties of each VEVENT. Those of time zones and alarms have the same names, and are skipped."""
    inside: list[str] = []
    event: _Event = {}
    for line in re.sub(r"\r?\n[ \t]", "", text).splitlines():
        if (match := _PROPERTY.match(line)) is None:
            continue
        name, value = match[1].upper(), match[2].strip()
        if name == "BEGIN":
            inside.append(value.upper())
        elif name == "END" and inside and inside.pop() == "VEVENT":
            yield event
            event = {}
        elif inside[-1:] == ["VEVENT"]:
            event[name] = f"{event[name]},{value}" if name in event else value
    if inside:
        raise ValueError("the iCalendar file is incomplete; export it again")


def _of_event(event: _Event, zone: tzinfo, since: date) -> Iterator[str]:
    start = _local(event["DTSTART"], zone)
    length = re.fullmatch(r"P(?:([0-9]{1,3})W)?(?:([0-9]{1,3})D)?(?:T.*)?", event.get("DURATION", "P"))
    if length is None:
        raise ValueError(event["DURATION"])
    end = _local(event["DTEND"], zone) if "DTEND" in event else (
        start + (7 * int(length[1] or 0) + int(length[2] or 0)) * _DAY)
    first = start.date()
    extra = max(start, end - timedelta(seconds=1)).date() - first  # the end is not part of the event
    if extra.days >= MAX_RANGE_DAYS:
        raise ValueError(extra)
    added, omitted = ({_local(value, zone).date() for value in event.get(name, "").split(",") if value}
                      for name in ("RDATE", "EXDATE"))
    starts = [first, *added]
    if "RRULE" in event:
        rule = dict(part.split("=") for part in event["RRULE"].upper().split(";") if part)
        form, every = _yearly_form(rule, first), int(rule.get("INTERVAL", 1))
        is_endless = not ({"COUNT", "UNTIL"} & rule.keys() or omitted or extra) and every == 1
        if is_endless and first.year <= since.year + 1:
            yield form
        else:
            until = _local(rule["UNTIL"], zone).date() if "UNTIL" in rule else date.max
            years = range(first.year, since.year + MAX_YEARS, every)[:int(rule["COUNT"]) if "COUNT" in rule else None]
            starts += [day for year in years if year >= since.year for day in _in_year(form, year)
                       if first <= day <= until]
    for begin in set(starts) - omitted:
        yield from (day.isoformat() for day in _days(begin, begin + extra) if day >= since)


def _yearly_form(rule: dict[str, str], first: date) -> str:
    """Returns the stored form of a recurrence rule. Raises ValueError if it has none."""
    known = {"FREQ", "INTERVAL", "COUNT", "UNTIL", "WKST", "BYMONTH", "BYMONTHDAY", "BYDAY", "BYSETPOS"}
    if rule["FREQ"] != "YEARLY" or rule.keys() - known:
        raise ValueError(rule)
    month = int(rule.get("BYMONTH", first.month))
    if "BYDAY" not in rule:
        return f"{date(_LEAP_YEAR, month, int(rule.get('BYMONTHDAY', first.day))):%m-%d}"
    if (match := _BYDAY.fullmatch(rule["BYDAY"])) is None or "BYMONTHDAY" in rule or not 1 <= month <= 12:
        raise ValueError(rule)
    weekday = next(name for name in WEEKDAYS if name.startswith(match[2].lower()))
    return f"{month:02}-{_ORDINALS[match[1] or rule['BYSETPOS']]}-{weekday}"


def _in_year(form: str, year: int) -> list[date]:
    first = date(year, int(form[:2]), 1)
    return [day for day in _days(first, first + 30 * _DAY) if day.year == year and form in _forms(day)]


def _local(value: str, zone: tzinfo) -> datetime:
    moment = datetime.fromisoformat(value.strip().removesuffix("Z"))
    return moment.replace(tzinfo=UTC).astimezone(zone).replace(tzinfo=None) if value.endswith("Z") else moment

"""Turns the events of an iCalendar file (RFC 5545) into holidays. `icalendar` parses, and `dateutil` expands rules.

`icalendar` is slow to import, so import this module only to read a calendar.
"""

from __future__ import annotations

import quopri
import re
from calendar import monthrange
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Any

from dateutil import rrule
from icalendar import vDuration, vRecur
from icalendar.parser import Contentlines

from raftmft.text.display import clipped
from raftmft.text.holidays import MAX_RANGE_DAYS, days_between, weekday_form

MAX_YEARS = 30
"""How far ahead a recurring event is expanded if it has no stored form."""
MAX_STEPS = 500_000
"""Bounds the work for one file. A step is one day of an event or of a daily rule, and takes a few microseconds."""
_NEEDED = re.compile(
    r"(?:BEGIN|END|UID|RECURRENCE-ID|DTSTART|DTEND|DURATION|RRULE|RDATE|EXDATE"
    r"|SUMMARY|DESCRIPTION|LOCATION|CATEGORIES|STATUS|X-APPLE-SPECIAL-DAY)(?:;.*)?:",
    re.IGNORECASE,
)
_RULE_PARTS = {"FREQ", "INTERVAL", "COUNT", "UNTIL", "WKST", "BYMONTH", "BYMONTHDAY", "BYDAY", "BYSETPOS"}
_FREQUENCIES = {"YEARLY": rrule.YEARLY, "MONTHLY": rrule.MONTHLY, "WEEKLY": rrule.WEEKLY, "DAILY": rrule.DAILY}
_DAYS_PER_STEP = {rrule.YEARLY: 12, rrule.MONTHLY: 8, rrule.WEEKLY: 4, rrule.DAILY: 1}
_VALUES_PER_STEP = 8
_WEEKDAYS = {str(day): day for day in rrule.weekdays}
_CYCLE_YEARS = 400
"""Leap years and weekdays repeat after this time."""
_UNSUPPORTED = "has a recurrence rule that is not supported"
_DAY = timedelta(days=1)
_HOUR = timedelta(hours=1)

Event = dict[str, str]
"""The values of an event's properties, without escapes. Those of a repeated property are joined with commas."""


class TooMuchWork(Exception):
    """The events of a file need more than MAX_STEPS."""


def events_in(text: str) -> list[Event]:
    """Returns the events of a file. One that replaces an occurrence of another becomes an EXDATE of that event.

    Raises ValueError if the file is incomplete or malformed.
    """
    events = list(_events(text))
    series = {event["UID"]: event for event in events if "UID" in event and "RECURRENCE-ID" not in event}
    for event in events:
        if "RECURRENCE-ID" in event and (replaced := series.get(event.get("UID", ""))):
            replaced["EXDATE"] = f"{replaced.get('EXDATE', '')},{event['RECURRENCE-ID']}"
    return events


def _events(text: str) -> Iterator[Event]:
    """Time zones and alarms have properties with the same names as an event's, and are skipped.

    `Calendar.from_ical` is unsuitable for uploaded files: it keeps their time zones in a cache of the whole process.
    """
    inside: list[str] = []
    event: Event = {}
    for line in Contentlines.from_ical(re.sub(r"[\r\n]+", "\n", text)):  # type: ignore[no-untyped-call]
        if not _NEEDED.match(line):
            continue
        try:
            name, parameters, value = line.parts()
        except ValueError:
            raise ValueError(f"the line '{clipped(line, 40)}' is malformed; export the calendar again") from None
        name = name.upper()
        if str(parameters.get("ENCODING")).upper() == "QUOTED-PRINTABLE":  # vCalendar 1.0
            value = quopri.decodestring(value.encode(errors="replace")).decode(errors="replace")
        value = value.strip()
        if name == "BEGIN":
            inside.append(value.upper())
        elif name == "END" and inside and inside.pop() == "VEVENT":
            yield event
            event = {}
        elif inside[-1:] == ["VEVENT"]:
            event[name] = f"{event[name]},{value}" if name in event else value
    if inside:
        raise ValueError("the iCalendar file is incomplete; export it again")


class Occurrences:
    """Computes the days of the events of one file, from `since` on. `zone` gives the dates of times in UTC."""

    def __init__(self, zone: tzinfo, since: date) -> None:
        self._zone = zone
        self._since = since
        self._steps = 0

    def of(self, event: Event) -> list[str]:
        """Returns an event's days in the stored forms of holidays. Raises TooMuchWork, or ValueError with a reason."""
        try:
            first, extra = self._span(event)
            added, omitted = (
                {self._day(value) for value in event.get(name, "").split(",") if value} for name in ("RDATE", "EXDATE")
            )
        except ValueError, KeyError, OverflowError:
            raise ValueError("has an invalid date") from None
        if extra.days >= MAX_RANGE_DAYS:
            raise ValueError("lasts more than a year")
        forms = []
        starts = {first, *added}
        if event.get("RRULE"):
            try:
                rule = _Rule(event["RRULE"], first)
                until = self._local(rule.until).date() if isinstance(rule.until, datetime) else rule.until
            except ValueError, KeyError, OverflowError:
                raise ValueError(_UNSUPPORTED) from None
            if rule.is_endless and not rule.is_yearly:
                raise ValueError("has no end, and repeats other than yearly")
            if rule.form and not (omitted or extra) and first.year <= self._since.year + 1:
                forms = [rule.form]
                starts = added
            else:
                starts.update(takewhile(lambda day: day <= until, islice(self._repeated(rule, first), rule.count)))
        self._spend(len(starts) * (extra.days + 1))
        days = {
            day for start in starts - omitted if start <= date.max - extra for day in days_between(start, start + extra)
        }
        return forms + [day.isoformat() for day in sorted(days) if day >= self._since]

    def _span(self, event: Event) -> tuple[date, timedelta]:
        """Returns an event's first day, and the time from that to its last day."""
        start = self._moment(event["DTSTART"])
        if "DTEND" in event:
            end = self._moment(event["DTEND"])
        else:
            end = start + vDuration.from_ical(event.get("DURATION", "P0D"))  # type: ignore[no-untyped-call]
        whole_days = round((end - start) / _DAY)
        if event["DTSTART"].endswith("Z") and whole_days > 0 and abs(end - start - whole_days * _DAY) <= _HOUR:
            # These are whole days in the author's time zone, which need not be ours.
            is_utc_day = event["DTSTART"].endswith("T000000Z")
            first = date.fromisoformat(event["DTSTART"][:8]) if is_utc_day else (start + _DAY / 2).date()
            return first, (whole_days - 1) * _DAY
        return start.date(), max(start, end - timedelta(seconds=1)).date() - start.date()  # the end is exclusive

    def _repeated(self, rule: _Rule, first: date) -> Iterator[date]:
        """Yields the days of a rule in order, for MAX_YEARS, regardless of its COUNT and UNTIL.

        dateutil's search for the next day cannot be interrupted, and a rule such as "30 February" makes it search until
        the year 9999. So the rule is moved as close to that year as whole cycles of the calendar allow, and is refused
        beforehand if even that search would be too long.
        """
        horizon = self._since.year + MAX_YEARS
        if first.year >= horizon:
            return
        shift = (date.max.year - horizon) // _CYCLE_YEARS * _CYCLE_YEARS
        reached = datetime(first.year + shift, first.month, first.day)
        if rule.steps_for(datetime.max - reached) > MAX_STEPS:
            raise TooMuchWork
        try:
            for moment in rule.starting(reached):
                self._spend(rule.steps_for(moment - reached))
                reached = moment
                if moment.year - shift >= horizon:
                    return
                yield moment.date().replace(year=moment.year - shift)
        except ValueError, IndexError:  # such as the 40th Monday of a month
            self._spend(rule.steps_for(datetime.max - reached))
            raise ValueError(_UNSUPPORTED) from None
        self._spend(rule.steps_for(datetime.max - reached))

    def _spend(self, steps: int) -> None:
        self._steps += steps
        if self._steps > MAX_STEPS:
            raise TooMuchWork

    def _day(self, value: str) -> date:
        return self._moment(value.partition("/")[0]).date()  # an RDATE can be a period

    def _moment(self, value: str) -> datetime:
        value = value.strip()
        moment = datetime.fromisoformat(value.removesuffix("Z"))
        return self._local(moment.replace(tzinfo=UTC if value.endswith("Z") else None))

    def _local(self, moment: datetime) -> datetime:
        return moment.astimezone(self._zone).replace(tzinfo=None) if moment.tzinfo else moment


class _Rule:
    """A recurrence rule. Raises KeyError or ValueError if it is malformed or has unsupported parts."""

    def __init__(self, text: str, first: date) -> None:
        parts = vRecur.from_ical(text.upper())
        self._frequency = _FREQUENCIES[_single(parts, "FREQ", "")]
        self._interval = int(_single(parts, "INTERVAL", 1))
        self._week_start = _WEEKDAYS[_single(parts, "WKST", "MO")]
        self.count = min(int(_single(parts, "COUNT", 0)), MAX_STEPS) if "COUNT" in parts else None
        self.until: date = _single(parts, "UNTIL", date.max)
        self._months = [int(str(month)) for month in parts.get("BYMONTH", ())]  # "5L" is a lunar leap month
        self._month_days = [int(day) for day in parts.get("BYMONTHDAY", ())]
        self._positions = [int(position) for position in parts.get("BYSETPOS", ())]
        self._weekdays = [_WEEKDAYS[day.weekday](day.relative) for day in parts.get("BYDAY", ())]
        # The library skips a part without "=", and keeps only the last of several rules.
        if len(parts) != len([part for part in text.split(";") if part]) or parts.keys() - _RULE_PARTS:
            raise ValueError(text)
        if not self._is_valid():
            raise ValueError(text)
        if self._frequency == rrule.MONTHLY and self._interval % 12 == 0:
            self._frequency = rrule.YEARLY
            self._interval //= 12
            self._months = [first.month]
        self.is_yearly = self._frequency == rrule.YEARLY
        self.is_endless = not {"COUNT", "UNTIL"} & parts.keys()
        if self.is_yearly and not self._months and not self._counts_in_year(first):
            self._months = [first.month]
        if self.is_yearly and not (self._weekdays or self._month_days):
            self._month_days = [first.day]
        self.form = self._form() if self.is_yearly and self.is_endless and self._interval == 1 else ""

    def starting(self, start: datetime) -> Iterator[datetime]:
        """Yields the occurrences from `start` on, without an end."""
        yield from rrule.rrule(
            self._frequency,
            start,
            interval=self._interval,
            wkst=self._week_start,
            bymonth=self._months or None,
            bymonthday=self._month_days or None,
            byweekday=self._weekdays or None,
            bysetpos=self._positions or None,
        )

    def steps_for(self, span: timedelta) -> int:
        """Estimates the work of searching a span of time for occurrences."""
        values = len(self._months) + len(self._month_days) + len(self._weekdays)
        weight = 1 + len(self._positions) + values // _VALUES_PER_STEP
        return weight * (span.days // _DAYS_PER_STEP[self._frequency])

    def _is_valid(self) -> bool:
        # dateutil ignores the number of "2MO" in a weekly or daily rule, and finds no day for "2MO,FR".
        numbered = [day for day in self._weekdays if day.n]
        if numbered and (numbered != self._weekdays or self._frequency in (rrule.WEEKLY, rrule.DAILY)):
            return False
        if self._month_days and self._frequency == rrule.WEEKLY:  # RFC 5545 forbids this
            return False
        return (
            self._interval >= 1
            and (self.count or 0) >= 0
            and isinstance(self.until, date)
            and all(1 <= month <= 12 for month in self._months)
            and 0 not in self._month_days
        )

    def _counts_in_year(self, first: date) -> bool:
        """Without BYMONTH, "3MO" is the year's third Monday, but some calendars mean that of the first date's month."""
        from_start = (first - date(first.year, 1, 1)).days // 7 + 1
        from_end = (date(first.year, 12, 31) - first).days // 7 + 1
        return any(day.n in (from_start, -from_end) for day in self._weekdays)

    def _form(self) -> str:
        """Returns the stored form of a holiday that is equivalent to this yearly rule, or ""."""
        if len(self._months) != 1 or len(self._weekdays) + len(self._month_days) != 1 or len(self._positions) > 1:
            return ""
        month = self._months[0]
        if self._month_days:
            is_valid = 1 <= self._month_days[0] <= monthrange(2000, month)[1]
            return f"{month:02}-{self._month_days[0]:02}" if is_valid else ""
        day = self._weekdays[0]
        return weekday_form(month, day.n or sum(self._positions), day.weekday)


def _single(parts: vRecur, name: str, default: Any) -> Any:
    """Returns the value of a part of a rule. Raises ValueError if it has several."""
    (value,) = parts.get(name, [default])
    return value

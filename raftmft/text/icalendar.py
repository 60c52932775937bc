"""Reads the events of an iCalendar file (RFC 5545), and computes the days on which they occur."""

from __future__ import annotations

import quopri
import re
from calendar import isleap, monthrange
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta, tzinfo
from itertools import islice, takewhile

from raftmft.text.holidays import MAX_RANGE_DAYS, WEEKDAYS, days_between, weekday_form

MAX_YEARS = 30
"""How far ahead a recurring event is expanded if it has no stored form."""
MAX_EXAMINED_DAYS = 500_000
"""Bounds the work for one file."""
_PROPERTY = re.compile(r'([A-Za-z-]+)((?:;(?:"[^"]*"|[^":])*)?):(.*)')
_DURATION = re.compile(r"\+?P(?:([0-9]{1,3})W)?(?:([0-9]{1,3})D)?(?:T(?:([0-9]{1,4})H)?(?:([0-9]{1,6})M)?.*)?")
_BYDAY = re.compile(r"([+-]?[0-9]{1,2})?(MO|TU|WE|TH|FR|SA|SU)")
_RULE_PARTS = {"FREQ", "INTERVAL", "COUNT", "UNTIL", "WKST", "BYMONTH", "BYMONTHDAY", "BYDAY", "BYSETPOS"}
_CODES = [name[:2].upper() for name in WEEKDAYS]
_DAY = timedelta(days=1)
_HOUR = timedelta(hours=1)

Event = dict[str, str]
"""The values of an event's properties. Those of a repeated property are joined with commas."""


class TooMuchWork(Exception):
    """The events of a file cover more than MAX_EXAMINED_DAYS."""


def is_calendar(text: str) -> bool:
    """Returns whether a text is an iCalendar file."""
    return text.lstrip().upper().startswith("BEGIN:VCALENDAR")


def events_in(text: str) -> list[Event]:
    """Returns the events of a file. One that replaces an occurrence of another becomes an EXDATE of that event.

    Raises ValueError if the file is incomplete.
    """
    events = list(_events(text))
    series = {event["UID"]: event for event in events if "UID" in event and "RECURRENCE-ID" not in event}
    for event in events:
        if "RECURRENCE-ID" in event and (replaced := series.get(event.get("UID", ""))):
            replaced["EXDATE"] = f"{replaced.get('EXDATE', '')},{event['RECURRENCE-ID']}"
    return events


def text_in(event: Event, name: str) -> str:
    """Returns a text property without its escapes, or ""."""
    return re.sub(r"\\(.)", lambda match: "\n" if match[1] in "nN" else match[1], event.get(name, "")).strip()


def _events(text: str) -> Iterator[Event]:
    """Time zones and alarms have properties with the same names as an event's, and are skipped."""
    inside: list[str] = []
    event: Event = {}
    for line in re.sub(r"\n[ \t]", "", re.sub(r"\r+\n?", "\n", text)).split("\n"):
        if (match := _PROPERTY.match(line)) is None:
            continue
        name = match[1].upper()
        value = match[3].strip()
        if "QUOTED-PRINTABLE" in match[2].upper():  # vCalendar 1.0
            value = quopri.decodestring(value.encode(errors="replace")).decode(errors="replace")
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
        self._examined_days = 0

    def of(self, event: Event) -> list[str]:
        """Returns an event's days in the stored forms of holidays. Raises TooMuchWork, or ValueError with a reason."""
        try:
            first, extra = self._span(event)
            added, omitted = (
                {self._day(value) for value in event.get(name, "").split(",") if value} for name in ("RDATE", "EXDATE")
            )
        except (ValueError, KeyError, OverflowError):
            raise ValueError("has an invalid date") from None
        if extra.days >= MAX_RANGE_DAYS:
            raise ValueError("lasts more than a year")
        forms = []
        starts = {first, *added}
        if event.get("RRULE"):
            try:
                rule = _Rule(event["RRULE"], first)
                until = self._day(rule.parts["UNTIL"]) if "UNTIL" in rule.parts else date.max
            except (ValueError, KeyError, OverflowError):
                raise ValueError("has a recurrence rule that is not supported") from None
            if rule.is_endless and not rule.is_yearly:
                raise ValueError("has no end, and repeats other than yearly")
            if rule.form and not (omitted or extra) and first.year <= self._since.year + 1:
                forms = [rule.form]
                starts = added
            else:
                starts.update(takewhile(lambda day: day <= until, islice(self._repeated(rule, first), rule.count)))
        self._examine(len(starts) * (extra.days + 1))
        days = {
            day for start in starts - omitted if start <= date.max - extra for day in days_between(start, start + extra)
        }
        return forms + [day.isoformat() for day in sorted(days) if day >= self._since]

    def _span(self, event: Event) -> tuple[date, timedelta]:
        """Returns an event's first day, and the time from that to its last day."""
        start = self._moment(event["DTSTART"])
        if "DTEND" in event:
            end = self._moment(event["DTEND"])
        elif match := _DURATION.fullmatch(event.get("DURATION", "P")):
            weeks, days, hours, minutes = (int(number or 0) for number in match.groups())
            end = start + timedelta(weeks=weeks, days=days, hours=hours, minutes=minutes)
        else:
            raise ValueError(event["DURATION"])
        whole_days = round((end - start) / _DAY)
        if event["DTSTART"].endswith("Z") and whole_days > 0 and abs(end - start - whole_days * _DAY) <= _HOUR:
            # These are whole days in the author's time zone, which need not be ours.
            is_utc_day = event["DTSTART"].endswith("T000000Z")
            first = date.fromisoformat(event["DTSTART"][:8]) if is_utc_day else (start + _DAY / 2).date()
            return first, (whole_days - 1) * _DAY
        return start.date(), max(start, end - timedelta(seconds=1)).date() - start.date()  # the end is exclusive

    def _repeated(self, rule: _Rule, first: date) -> Iterator[date]:
        """Yields the days of a rule in order. Without a COUNT, it may omit those that are long past."""
        horizon = date(self._since.year + MAX_YEARS, 1, 1)
        for number in range(0, MAX_EXAMINED_DAYS, rule.interval):
            begin, end = rule.period(number)
            if begin >= horizon:
                return
            self._examine(1)
            if rule.count is not None or end.year >= self._since.year - 1:
                candidates = rule.candidates(begin, end)
                self._examine(len(candidates))
                yield from (day for day in rule.selected(candidates) if day >= first)

    def _examine(self, days: int) -> None:
        self._examined_days += days
        if self._examined_days > MAX_EXAMINED_DAYS:
            raise TooMuchWork

    def _day(self, value: str) -> date:
        return self._moment(value.partition("/")[0]).date()  # an RDATE can be a period

    def _moment(self, value: str) -> datetime:
        value = value.strip()
        moment = datetime.fromisoformat(value.removesuffix("Z"))
        if value.endswith("Z"):
            moment = moment.replace(tzinfo=UTC).astimezone(self._zone)
        return moment.replace(tzinfo=None)


class _Rule:
    """A recurrence rule. Raises KeyError or ValueError if it is malformed or has unsupported parts."""

    def __init__(self, text: str, first: date) -> None:
        self.parts = parts = dict(part.split("=") for part in text.upper().split(";") if part)
        self._first = first
        self._frequency = parts["FREQ"]
        self.interval = int(parts.get("INTERVAL", 1))
        self.count = min(int(parts["COUNT"]), MAX_EXAMINED_DAYS) if "COUNT" in parts else None
        self._months, self._month_days, self._positions = (
            [int(number) for number in parts[name].split(",")] if name in parts else []
            for name in ("BYMONTH", "BYMONTHDAY", "BYSETPOS")
        )
        self._weekdays = [_weekday(one) for one in parts["BYDAY"].split(",")] if "BYDAY" in parts else []
        if (
            parts.keys() - _RULE_PARTS
            or self._frequency not in ("YEARLY", "MONTHLY", "WEEKLY", "DAILY")
            or self.interval < 1
            or (self.count or 0) < 0
            or not all(1 <= one <= 12 for one in self._months)
        ):
            raise ValueError(text)
        if self._frequency == "MONTHLY" and self.interval % 12 == 0:
            self._frequency = "YEARLY"
            self.interval = self.interval // 12
            self._months = [first.month]
        self.is_yearly = self._frequency == "YEARLY"
        self.is_endless = not {"COUNT", "UNTIL"} & parts.keys()
        if self.is_yearly and not self._months and not self._counts_in_year():
            self._months = [first.month]
        if self._frequency == "WEEKLY" and not self._weekdays:
            self._weekdays = [(0, first.weekday())]
        if self._frequency in ("YEARLY", "MONTHLY") and not (self._weekdays or self._month_days):
            self._month_days = [first.day]
        self.form = self._form() if self.is_yearly and self.is_endless and self.interval == 1 else ""

    def _counts_in_year(self) -> bool:
        """Without BYMONTH, "3MO" is the year's third Monday, but some calendars mean that of the first date's month."""
        return any(
            nth and _is_nth(nth, self._first.timetuple().tm_yday, 365 + isleap(self._first.year))
            for nth, _ in self._weekdays
        )

    def _form(self) -> str:
        """Returns the stored form of a holiday that is equivalent to this yearly rule, or ""."""
        if len(self._months) != 1 or len(self._weekdays) + len(self._month_days) != 1 or len(self._positions) > 1:
            return ""
        month = self._months[0]
        if self._month_days:
            is_valid = 1 <= self._month_days[0] <= monthrange(2000, month)[1]
            return f"{month:02}-{self._month_days[0]:02}" if is_valid else ""
        nth, weekday = self._weekdays[0]
        return weekday_form(month, nth or sum(self._positions), weekday)

    def period(self, number: int) -> tuple[date, date]:
        """Returns the first and last day of the year, month, week or day that is `number` after the first one."""
        first = self._first
        try:
            if self.is_yearly:
                return date(first.year + number, 1, 1), date(first.year + number, 12, 31)
            if self._frequency == "MONTHLY":
                year, month = divmod(12 * first.year + first.month - 1 + number, 12)
                return date(year, month + 1, 1), date(year, month + 1, monthrange(year, month + 1)[1])
            if self._frequency == "WEEKLY":
                week_start = 6 if self.parts.get("WKST") == "SU" else 0
                begin = first + (7 * number - (first.weekday() - week_start) % 7) * _DAY
                return begin, begin + 6 * _DAY
            return first + number * _DAY, first + number * _DAY
        except (ValueError, OverflowError):
            return date.max, date.max

    def candidates(self, begin: date, end: date) -> list[date]:
        """Returns the days of a period that are in the rule's months."""
        if self.is_yearly and self._months:
            return [
                date(begin.year, month, day + 1)
                for month in sorted(set(self._months))
                for day in range(monthrange(begin.year, month)[1])
            ]
        return [day for day in days_between(begin, end) if not self._months or day.month in self._months]

    def selected(self, candidates: list[date]) -> list[date]:
        """Returns the occurrences among the candidates of one period."""
        days = [day for day in candidates if self._matches(day)]
        return [
            day
            for place, day in enumerate(days, 1)
            if not self._positions or {place, place - len(days) - 1}.intersection(self._positions)
        ]

    def _matches(self, day: date) -> bool:
        place = day.day
        length = monthrange(day.year, day.month)[1]
        if self._month_days and not {place, place - length - 1}.intersection(self._month_days):
            return False
        if self.is_yearly and not self._months:
            place = day.timetuple().tm_yday
            length = 365 + isleap(day.year)
        return not self._weekdays or any(
            weekday == day.weekday() and (not nth or _is_nth(nth, place, length)) for nth, weekday in self._weekdays
        )


def _weekday(text: str) -> tuple[int, int]:
    """Reads "-1MO" as (-1, 0), and "FR" as (0, 4)."""
    if (match := _BYDAY.fullmatch(text)) is None:
        raise ValueError(text)
    return int(match[1] or 0), _CODES.index(match[2])


def _is_nth(nth: int, place: int, length: int) -> bool:
    """Returns whether the day at `place` among `length` days is the nth of its weekday. Negative counts backward."""
    return nth in ((place + 6) // 7, -((length - place) // 7 + 1))

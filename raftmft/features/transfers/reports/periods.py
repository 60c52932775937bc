"""The day, week or month that a report covers. A day runs from midnight to midnight in a time zone, so it has 23 or 25
hours when daylight saving time begins or ends. A week runs from Monday to Sunday.
"""

from __future__ import annotations

import re
from calendar import monthrange
from datetime import UTC, date, datetime, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

from raftmft.text.amounts import moment_of
from raftmft.text.display import clipped

DAY, WEEK, MONTH = PERIODS = ("day", "week", "month")
FIRST_YEAR = 1971


class Day(NamedTuple):
    """A calendar day, which includes `since_ms` and excludes `until_ms`."""

    date: date
    since_ms: int
    until_ms: int


class ReportPeriod(NamedTuple):
    """One of PERIODS. It is complete if it had ended when it was chosen."""

    kind: str
    zone: ZoneInfo
    days: list[Day]
    is_complete: bool

    @property
    def since_ms(self) -> int:
        """The first millisecond of the period."""
        return self.days[0].since_ms

    @property
    def until_ms(self) -> int:
        """The first millisecond after the period."""
        return self.days[-1].until_ms

    def local(self, time_ms: int) -> str:
        """Formats a time in ISO 8601 with the zone's offset."""
        return datetime.fromtimestamp(time_ms // 1000, self.zone).isoformat()


def zone_of(name: str) -> ZoneInfo:
    """Returns a time zone. Raises ValueError."""
    try:
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise ValueError(f"'{clipped(name, 64)}' is not a time zone; give a name like Europe/Berlin or UTC") from None


def period_of(kind: str, zone_name: str, now_ms: int, day: str = "") -> ReportPeriod:
    """Returns the period that contains `day`, or without one the last that has ended at `now_ms`. Raises ValueError."""
    zone = zone_of(zone_name)
    now = datetime.fromtimestamp(now_ms // 1000, zone)
    current, _ = _extent(kind, now.date())
    first, length = _extent(kind, _date_of(kind, day, now) if day else current - timedelta(days=1))
    dates = [first + timedelta(days=number) for number in range(length + 1)]
    # If a clock change skips midnight, this is the time of the change. If it repeats midnight, it is the first one.
    starts = [int(datetime(one.year, one.month, one.day, tzinfo=zone).timestamp()) * 1000 for one in dates]
    return ReportPeriod(kind, zone, list(map(Day, dates, starts, starts[1:], strict=False)), starts[-1] <= now_ms)


def _extent(kind: str, day: date) -> tuple[date, int]:
    """Returns the first day of the period that contains `day`, and its number of days."""
    if kind == MONTH:
        return day.replace(day=1), monthrange(day.year, day.month)[1]
    return (day - timedelta(days=day.weekday()), 7) if kind == WEEK else (day, 1)


def _date_of(kind: str, text: str, now: datetime) -> date:
    day = f"{text}-01" if kind == MONTH and re.fullmatch(r"\d{4}-\d\d?", text) else text
    try:
        chosen = moment_of(day, now.replace(tzinfo=UTC), back=True).date()  # "yesterday" is relative to the local date
    except ValueError:
        raise ValueError(f"'{clipped(text, 64)}' is not a date; write for example 2026-01-31 or yesterday") from None
    if not date(FIRST_YEAR, 1, 1) <= chosen <= now.date():
        raise ValueError(f"there is no report for {chosen}; give a date from {FIRST_YEAR} up to today")
    return chosen

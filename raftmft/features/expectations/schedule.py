"""Computes the deadlines of an expectation from its spec. Times are Unix milliseconds.

A deadline at a fixed hour follows the wall clock, and occurs exactly once on each of its days. If daylight saving time
skips its time, it is at the moment when the clocks change. If its time is repeated, it is at the first occurrence. An
interval, and a schedule for every hour, follow elapsed time instead.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta
from functools import lru_cache
from itertools import islice
from zoneinfo import ZoneInfo

from raftmft.core.expectations.commands import ExpectationSet
from raftmft.core.expectations.records import PLACEHOLDER, DeadlinePeriod
from raftmft.features.expectations.model import BUSINESS, weekdays_in
from raftmft.node.config.common.model import Fields
from raftmft.node.runtime import schedules
from raftmft.text.holidays import is_holiday

MAX_HOLIDAYS_IN_A_ROW = 800
MIN_WORKING_WEEK_DAYS = 4
"""Deadlines on fewer days of the week do not show on which days the partner works."""
MAX_OFFSET_STEPS = 4000
_MONDAY_TO_FRIDAY = frozenset(range(5))
_A_MONDAY_MS = 978_912_000_000  # 2001-01-08 00:00 UTC
_DAY_MS = 86_400_000
_FORMATS = {"date": "%Y-%m-%d", "yyyy": "%Y", "yy": "%y", "mm": "%m", "dd": "%d"}
_DAY = timedelta(days=1)


class Schedule:
    """The deadlines of one expectation. There are none if it is disabled, or is about collection."""

    def __init__(self, spec: Fields) -> None:
        """Raises ValueError if this host does not know the time zone."""
        try:
            self.zone = ZoneInfo(spec["zone"])
        except KeyError, OSError:
            raise ValueError(f"this host does not know the time zone {spec['zone']}; update its tzdata") from None
        self._spec = spec
        self._holidays = frozenset(spec["holidays"])
        days = spec["days"].replace("-sun", "-7") or "*"  # cron begins its week with Sunday
        daily = [f"{one[3:]} {one[:2]} * * {days}" for one in spec["by"].split(",") if one]
        self._expressions = [one for one in (spec["schedule"], *daily) if one and spec["enabled"]]

    def after(self, moment_ms: int) -> Iterator[int]:
        """Yields the deadlines after a moment, in order."""
        while moment_ms := self._nearest(moment_ms, back=False):
            yield moment_ms

    def until(self, moment_ms: int) -> Iterator[int]:
        """Yields the deadlines at or before a moment, the latest first."""
        moment_ms += 1
        while moment_ms := self._nearest(moment_ms, back=True):
            yield moment_ms

    def upcoming(self, moment_ms: int, count: int) -> list[int]:
        """Returns the next `count` deadlines."""
        return list(islice(self.after(moment_ms), count))

    def period_after(self, moment_ms: int) -> DeadlinePeriod:
        """Returns the period of the first deadline after a moment."""
        if not (deadline_ms := next(self.after(moment_ms), 0)):
            return DeadlinePeriod()
        window_ms = 1000 * self._spec["window_s"]
        opens_ms = max(next(self.until(moment_ms), 0), window_ms and deadline_ms - window_ms)
        day = self._shifted(self.day_of(deadline_ms))
        names = PLACEHOLDER.sub(lambda match: day.strftime(_FORMATS[match[1]]), self._spec["names"])
        return DeadlinePeriod(opens_ms, deadline_ms, names, self.label(deadline_ms))

    def label(self, moment_ms: int) -> str:
        """Returns a moment in local time, like "2027-03-01 06:00 Europe/Berlin"."""
        local = self._local(moment_ms)
        return f"{local:%Y-%m-%d %H:%M}{f':{local:%S}' if local.second else ''} {self.zone.key}"

    def day_of(self, moment_ms: int) -> date:
        """Returns the local date of a moment."""
        return self._local(moment_ms).date()

    def business_days(self) -> frozenset[int]:
        """Returns the days of the working week, where Monday is 0.

        Unless `offset_days` names them, they are those with deadlines, or Monday to Friday if deadlines are rarer.
        """
        spec = self._spec
        if spec.get("offset_days", BUSINESS) != BUSINESS:
            return weekdays_in(spec["offset_days"])
        days = _weekdays_of(spec["schedule"]) if spec["schedule"] else weekdays_in(spec["days"])
        return days if len(days) >= MIN_WORKING_WEEK_DAYS else _MONDAY_TO_FRIDAY

    def _shifted(self, day: date) -> date:
        """Returns the date in the names of a deadline on this day."""
        offset: int = self._spec["date_offset"]
        if "offset_days" not in self._spec:
            return day + offset * _DAY
        weekdays = self.business_days()
        remaining = abs(offset)
        for _ in range(MAX_OFFSET_STEPS):
            day += _DAY if offset > 0 else -_DAY
            remaining -= day.weekday() in weekdays and not is_holiday(day, self._holidays)
            if not remaining:
                break
        return day

    def _local(self, moment_ms: int) -> datetime:
        return datetime.fromtimestamp(moment_ms // 1000, self.zone)

    def _nearest(self, moment_ms: int, *, back: bool) -> int:
        """Returns the nearest deadline strictly after or before a moment, or 0 if there is none."""
        for _ in range(MAX_HOLIDAYS_IN_A_ROW):
            times = [found for one in self._expressions if (found := self._run(one, moment_ms, back))]
            if not times:
                break
            nearest_ms = max(times) if back else min(times)
            day = self.day_of(nearest_ms)
            if not is_holiday(day, self._holidays):
                return nearest_ms
            midnight_ms = schedules.first_moment(datetime.combine(day if back else day + _DAY, time()), self.zone)
            moment_ms = min(nearest_ms, midnight_ms) if back else max(nearest_ms, midnight_ms - 1)
        return 0

    def _run(self, expression: str, moment_ms: int, back: bool) -> int:
        if schedules.is_interval(expression):
            return schedules.last_run(expression, moment_ms - 1) if back else schedules.run_after(expression, moment_ms)
        is_hourly = expression.split()[-4] == "*"
        return schedules.cron_run(expression, self.zone, moment_ms - back, back=back, is_fixed=not is_hourly)


@lru_cache(256)
def _weekdays_of(schedule: str) -> frozenset[int]:
    """Returns the days of the week on which a schedule runs, or none if it does not follow the week."""
    if schedules.is_interval(schedule):
        first_ms = schedules.run_after(schedule, _A_MONDAY_MS)
        return frozenset(range(7) if schedules.run_after(schedule, first_ms) - first_ms <= _DAY_MS else ())
    day_of_month, _, day_of_week = schedule.split()[-3:]
    if day_of_month not in ("*", "?"):
        return frozenset()
    noons = (
        schedules.cron_run(f"0 12 * * {day_of_week}", UTC, _A_MONDAY_MS + day * _DAY_MS, back=False, is_fixed=True)
        for day in range(7)
    )
    return frozenset((noon_ms - _A_MONDAY_MS) // _DAY_MS % 7 for noon_ms in noons)


def set_command(name: str, spec: Fields, version: int, now_ms: int, actor: str) -> ExpectationSet:
    """Returns the command that stores a spec with its next deadline. Raises ValueError if it would never have one."""
    period = Schedule(spec).period_after(now_ms)
    if spec["enabled"] and not spec["collect_s"] and not period.deadline_ms:
        raise ValueError("every deadline of this schedule is a holiday; remove some holidays")
    return ExpectationSet(name, json.dumps(spec, sort_keys=True), version, *period, actor)

"""Computes the deadlines of an expectation from its spec. Times are Unix milliseconds.

A deadline at a fixed hour follows the wall clock, and occurs exactly once on each of its days. If daylight saving time
skips its time, it is at the moment when the clocks change. If its time is repeated, it is at the first occurrence. An
interval, and a schedule for every hour, follow elapsed time instead.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime, time, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

from raftmft.core.expectations.commands import ExpectationSet
from raftmft.core.expectations.records import PLACEHOLDER, Period
from raftmft.node.config.common.model import Fields
from raftmft.node.runtime import schedules
from raftmft.text.holidays import is_holiday

MAX_HOLIDAYS_IN_A_ROW = 800
_FORMATS = {"date": "%Y-%m-%d", "yyyy": "%Y", "yy": "%y", "mm": "%m", "dd": "%d"}
_DAY = timedelta(days=1)


class Schedule:
    """The deadlines of one expectation. There are none if it is disabled, or is about collection."""

    def __init__(self, spec: Fields) -> None:
        """Raises ValueError if this host does not know the time zone."""
        try:
            self._zone = ZoneInfo(spec["zone"])
        except (KeyError, OSError):
            raise ValueError(f"this host does not know the time zone {spec['zone']}; update its tzdata") from None
        self._spec, self._holidays = spec, frozenset(spec["holidays"])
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

    def period_after(self, moment_ms: int) -> Period:
        """Returns the period of the first deadline after a moment."""
        if not (deadline_ms := next(self.after(moment_ms), 0)):
            return Period()
        window_ms = 1000 * self._spec["window_s"]
        opens_ms = max(next(self.until(moment_ms), 0), window_ms and deadline_ms - window_ms)
        day = self._local(deadline_ms).date() + self._spec["date_offset"] * _DAY
        names = PLACEHOLDER.sub(lambda match: day.strftime(_FORMATS[match[1]]), self._spec["names"])
        return Period(opens_ms, deadline_ms, names, self.label(deadline_ms))

    def label(self, moment_ms: int) -> str:
        """Returns a moment in local time, like "2027-03-01 06:00 Europe/Berlin"."""
        local = self._local(moment_ms)
        return f"{local:%Y-%m-%d %H:%M}{f':{local:%S}' if local.second else ''} {self._zone.key}"

    def _local(self, moment_ms: int) -> datetime:
        return datetime.fromtimestamp(moment_ms // 1000, self._zone)

    def _nearest(self, moment_ms: int, *, back: bool) -> int:
        """Returns the nearest deadline strictly after or before a moment, or 0 if there is none."""
        for _ in range(MAX_HOLIDAYS_IN_A_ROW):
            times = [found for one in self._expressions if (found := self._run(one, moment_ms, back))]
            if not times:
                break
            nearest_ms = max(times) if back else min(times)
            day = self._local(nearest_ms).date()
            if not is_holiday(day, self._holidays):
                return nearest_ms
            midnight_ms = schedules.first_moment(datetime.combine(day if back else day + _DAY, time()), self._zone)
            moment_ms = min(nearest_ms, midnight_ms) if back else max(nearest_ms, midnight_ms - 1)
        return 0

    def _run(self, expression: str, moment_ms: int, back: bool) -> int:
        if schedules.is_interval(expression):
            return schedules.last_run(expression, moment_ms - 1) if back else schedules.run_after(expression, moment_ms)
        is_hourly = expression.split()[-4] == "*"
        return schedules.cron_run(expression, self._zone, moment_ms - back, back=back, is_fixed=not is_hourly)


def set_command(name: str, spec: Fields, version: int, now_ms: int, actor: str) -> ExpectationSet:
    """Returns the command that stores a spec with its next deadline. Raises ValueError if it would never have one."""
    period = Schedule(spec).period_after(now_ms)
    if spec["enabled"] and not spec["collect_s"] and not period.deadline_ms:
        raise ValueError("every deadline of this schedule is a holiday; remove some holidays")
    return ExpectationSet(name, json.dumps(spec, sort_keys=True), version, *period, actor)

"""The grammar of all schedules, their run times, and what they do after a clock was set back.

A schedule is an interval like "every 5m", or a cron expression with an optional time zone. An interval counts from the
Unix epoch, so all members compute the same times. Times are Unix milliseconds.

A cron expression with a fixed hour and minute follows the wall clock. If daylight saving time skips its time, it runs
when the clocks change, and if its time is repeated, at the first occurrence. Any other runs whenever the clock shows a
matching time. cronsim only gets times without a zone: near a change of the clocks, it can otherwise loop forever.

The state keeps a *mark* for each scheduled item: the time for which it last ran, or at which it was set. Only a later
run is due, so two consecutive leaders cannot start the same run. A mark that was stored while the clock was ahead would
suspend the schedule until that time is reached again, so the leader *rewinds* it.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cache
from zoneinfo import ZoneInfo, available_timezones

from cronsim import CronSim, CronSimError

from raftmft.core.expectations.registry import MAX_STEP_BACK_MS
from raftmft.text.amounts import duration_of
from raftmft.text.display import clipped

MAX_SCHEDULE_CHARS = 256
MAX_INTERVAL_S = 36_600 * 86_400
MAX_CLOCK_LEAD_MS = 5 * 60_000
"""A recorded time that is further ahead of the clock is the result of a wrong clock."""
UNKNOWN_ZONE_PAUSE_MS = 60_000
"""A schedule whose time zone this host does not know is examined again after this time."""
_EVERY = "every "
_NO_SCHEDULE = ("", "none", "off", "never")
_UNITS = ((86_400, "d"), (3600, "h"), (60, "m"), (1, "s"))
_CRON_FIELDS = 5
_WEEKDAY = re.compile(r"(sun|mon|tue|wed|thu|fri|sat)(?![a-z])", re.IGNORECASE)


def schedule_of(text: str) -> str:
    """Returns the form of a schedule that is stored, or "" for "none". Raises ValueError with one line."""
    words = text.split()
    schedule = " ".join(words)
    if schedule.lower() in _NO_SCHEDULE:
        return ""
    if words[0].lower() == "every" or len(words) < _CRON_FIELDS:
        with suppress(ValueError):
            return _interval(re.sub("(?i)^every", "", schedule).strip())
        raise _invalid(schedule)
    expression, zone = split_zone(schedule)
    schedule = f"{expression} {zone_of(zone)}" if zone else expression
    if not run_after(schedule, 0):
        raise ValueError(f"'{clipped(schedule, 64)}' never occurs; check its days and months")
    return schedule


def zone_of(text: str) -> str:
    """Returns the name of a time zone that is given in any case, or "UTC" for "". Raises ValueError."""
    if zone := _zones().get(text.lower().replace(" ", "_") or "utc"):
        return zone
    with suppress(KeyError, ValueError, OSError):
        if "/" in text:  # The list of zones omits variants such as posix/Europe/Berlin.
            return ZoneInfo(text).key
    raise ValueError(f"there is no time zone {clipped(text, 64)}; write it like Europe/Berlin")


def split_zone(schedule: str) -> tuple[str, str]:
    """Returns a schedule without its time zone, and that zone or ""."""
    *fields, last = schedule.split() or [""]
    has_zone = len(fields) >= _CRON_FIELDS and last[0].isalpha() and not _WEEKDAY.match(last)
    return (" ".join(fields), last) if has_zone else (schedule, "")


def is_interval(schedule: str) -> bool:
    """Returns whether a stored schedule is an interval."""
    return schedule.lower().startswith(_EVERY)


def run_after(schedule: str, moment_ms: int) -> int:
    """Returns the time of the first run after a moment, or 0. Raises ValueError if this host lacks the time zone."""
    return _run(schedule, moment_ms, back=False)


def last_run(schedule: str, moment_ms: int) -> int:
    """Returns the time of the last run at or before a moment, or 0. Raises like `run_after`."""
    return _run(schedule, moment_ms, back=True)


def cron_run(expression: str, zone: tzinfo, moment_ms: int, *, back: bool, is_fixed: bool) -> int:
    """Returns `last_run` or `run_after` of a cron expression. With `is_fixed`, it follows the wall clock."""
    local = datetime.fromtimestamp(moment_ms // 1000, zone)
    found = []
    # In a repeated hour, the order of wall times differs from that of moments, so both offsets are searched.
    for offset in {local.replace(fold=fold).utcoffset() or timedelta() for fold in (0, 1)}:
        start = local.astimezone(UTC).replace(tzinfo=None) + offset + timedelta(seconds=back)
        for wall in CronSim(expression, start, reverse=back):
            moments = [first_moment(wall, zone)] if is_fixed else _moments(wall, zone)
            if beyond := [one for one in moments if (one <= moment_ms) == back]:
                found += beyond
                break
    return max(found, default=0) if back else min(found, default=0)


def first_moment(wall: datetime, zone: tzinfo) -> int:
    """Returns the first moment at which a zone's clock shows a time, or has passed it."""
    while not (moments := _moments(wall, zone)):
        wall = wall.replace(second=0) + timedelta(minutes=1)
    return moments[0]


def is_ahead(recorded_ms: int, now_ms: int) -> bool:
    """Returns whether a recorded time is so far in the future that a clock is or was wrong."""
    return recorded_ms > now_ms + MAX_CLOCK_LEAD_MS


def rewound(schedule: str, mark_ms: int, now_ms: int) -> int:
    """Returns `now_ms` if the schedule must continue from the present time, and otherwise its mark.

    A mark that is ahead by at most a day stays unless it would suppress an earlier run than its own, so that a daily
    schedule does not run twice on one day.
    """
    if not is_ahead(mark_ms, now_ms):
        return mark_ms
    with suppress(ValueError):
        if schedule and mark_ms <= now_ms + MAX_STEP_BACK_MS and run_after(schedule, now_ms) >= mark_ms:
            return mark_ms
    return now_ms


def _run(schedule: str, moment_ms: int, *, back: bool) -> int:
    try:
        if is_interval(schedule):
            interval_ms = 1000 * duration_of(schedule[len(_EVERY) :].strip())
            return (moment_ms // interval_ms + (not back)) * interval_ms
        expression, zone = split_zone(schedule)
        is_fixed = not any(field.startswith("*") for field in expression.split()[-5:-3])
        return cron_run(expression, ZoneInfo(zone) if zone else UTC, moment_ms, back=back, is_fixed=is_fixed)
    except CronSimError, KeyError, ValueError, OSError, ZeroDivisionError:
        raise _invalid(schedule) from None


def _moments(wall: datetime, zone: tzinfo) -> list[int]:
    """Returns when a zone's clock shows a time: never if it is skipped, and twice if it is repeated."""
    first, second = (1000 * int(wall.replace(tzinfo=zone, fold=fold).timestamp()) for fold in (0, 1))
    return [] if first > second else sorted({first, second})


def _interval(text: str) -> str:
    seconds = duration_of(f"1{text}" if text.isalpha() else text)  # "every hour"
    if not 0 < seconds <= MAX_INTERVAL_S:
        raise ValueError(text)
    unit_s, unit = next(one for one in _UNITS if seconds % one[0] == 0)
    return f"{_EVERY}{seconds // unit_s}{unit}"


@cache
def _zones() -> dict[str, str]:
    return {name.lower(): name for name in available_timezones() - {"localtime"}}


def _invalid(schedule: str) -> ValueError:
    return ValueError(
        f"'{clipped(schedule, 64)}' is not a schedule like 'every 5m' or '30 6 * * mon-fri Europe/Berlin'"
    )

"""Decides which snapshots a prune keeps."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping
from dataclasses import astuple
from datetime import UTC, datetime, timedelta
from typing import Any

from raftmft.immutable import immutable

MAX_CLOCK_SKEW_MS = 5 * 60_000
MAX_FORECAST_MS = 100 * 366 * 86_400_000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_PERIODS: dict[str, Callable[[datetime], Hashable]] = {
    "hourly": lambda time: (time.date(), time.hour),
    "daily": lambda time: time.date(),
    "weekly": lambda time: time.isocalendar()[:2],
    "monthly": lambda time: (time.year, time.month),
}


@immutable
class Keep:
    """How many snapshots to keep: the `last` ones, and the newest one of each of so many hours, days, weeks and months.

    Periods are in UTC, weeks begin on Monday, and only periods that have a snapshot count. If all numbers are 0, every
    snapshot is kept.
    """

    last: int = 0
    hourly: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0


def choose(
    times_ms: Mapping[str, int],
    keep: Keep,
    *,
    not_good: Collection[str],
    now_ms: int,
    order: Callable[[str], Any] | None = None,
    doubtful: Collection[str] = (),
) -> set[str]:
    """Returns the ids of the snapshots to keep, given the time of each. `order` sorts ids by age if those times cannot.

    The generations are filled from the good snapshots alone. One that is `not_good` is kept in addition, for as long as
    it would be kept if it were good. A snapshot from the future is kept and fills no generation, because it would
    otherwise displace all that are made until then. The newest good snapshot is therefore always kept.

    The time of a `doubtful` snapshot may be that of a clock that was behind, so it displaces no other in its period.
    """
    if not any(astuple(keep)):
        return set(times_ms)
    past = sorted(
        ((time_ms, name) for name, time_ms in times_ms.items() if time_ms <= now_ms + MAX_CLOCK_SKEW_MS),
        key=lambda one: order(one[1]) if order else one,
        reverse=True,
    )
    future = times_ms.keys() - {name for _, name in past}
    good = [(time_ms, name) for time_ms, name in past if name not in not_good]
    return future | _generations(good, keep, doubtful) | _generations(past, keep, doubtful).intersection(not_good)


def _generations(newest_first: list[tuple[int, str]], keep: Keep, doubtful: Collection[str]) -> set[str]:
    kept = {name for _, name in newest_first[: max(1, keep.last)]}
    for field, period_of in _PERIODS.items():
        newest: dict[Hashable, str] = {}
        newest_certain: dict[Hashable, str] = {}
        for time_ms, name in newest_first:
            period = period_of(_EPOCH + timedelta(milliseconds=time_ms))
            if len(newest) < getattr(keep, field):
                newest.setdefault(period, name)
            if period in newest and name not in doubtful:
                newest_certain.setdefault(period, name)
        kept.update(newest.values(), newest_certain.values())
    return kept


def expiry_ms(times_ms: Collection[int], keep: Keep, now_ms: int, run_after: Callable[[int], int]) -> int | None:
    """Returns the time of the future run that displaces the last of the newest snapshots, which have these times.

    Returns None if that does not happen within MAX_FORECAST_MS. `run_after` returns 0 if no run follows a time.
    """

    def displaced(count: int, period_of: Callable[[datetime], Hashable], step_ms: int) -> int | None:
        periods = set()
        run_ms = run_after(now_ms)
        while 0 < run_ms < now_ms + MAX_FORECAST_MS:
            periods.add(period_of(_EPOCH + timedelta(milliseconds=run_ms)))
            if len(periods) >= count or all(period_of(_EPOCH + timedelta(milliseconds=t)) in periods for t in times_ms):
                return run_ms
            run_ms = run_after(run_ms + step_ms - 1 - run_ms % step_ms)
        return None

    ends = [displaced(keep.last, lambda time: time, 1)]
    for field, period_of in _PERIODS.items():
        ends.append(displaced(getattr(keep, field), period_of, 3_600_000 if field == "hourly" else 86_400_000))
    return max(filter(None, ends)) if any(astuple(keep)) and all(ends) else None

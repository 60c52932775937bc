"""Decides which snapshots a prune keeps."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping
from dataclasses import astuple
from datetime import UTC, datetime, timedelta
from typing import Any

from raftmft.immutable import immutable

MAX_CLOCK_SKEW_MS = 5 * 60_000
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

"""The figures of the panel's charts: transfers per hour, day or month, and the busiest partners.

Each figure counts what `raftmft transfer list` shows the same caller for the same period and user.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Any
from zoneinfo import ZoneInfo

from raftmft.core.audit.formats import iso
from raftmft.core.audit.query import NamePeriod
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.features.audit.api import removal
from raftmft.features.transfers import sums
from raftmft.features.transfers.accounts import Accounts
from raftmft.features.transfers.api import COMPLETENESS, shown_completeness
from raftmft.features.transfers.database import first_at, first_key
from raftmft.features.transfers.reports.periods import zone_of
from raftmft.features.transfers.service import Transfers
from raftmft.features.transfers.sums import Counts
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.state import ReplicatedState

HOURS, DAYS, MONTHS = RANGES = ("24h", "30d", "12mo")
MAX_BUSIEST = 5
_HOUR_S = 3600
_COUNTS = dict.fromkeys(Counts._fields, int)
_QUERY = (
    Field(
        "range",
        "text",
        "the last 24 hours, 30 days or 12 months, each with the current one; default: 24h",
        choices=RANGES,
    ),
    Field("zone", "text", "the time zone in which they begin, like Europe/Berlin; default: UTC", most=64),
    Field("user", "text", "count only the transfers of this user, and list no partners"),
)


class ActivityApi:
    """The operation behind the charts of the overview and of a user's page."""

    def __init__(self, state: ReplicatedState, transfers: Transfers) -> None:
        self._machine = state.machine
        self._transfers = transfers

    def operations(self) -> list[ApiOperation]:
        """Returns the operation."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/reports/activity",
                "Count the transfers of each hour, day or month, and list the partners with the most files",
                self._show,
                {
                    "bars": [{"since": str, "until": str, **_COUNTS}],
                    "busiest": [{"user": str, **_COUNTS}],
                    **COMPLETENESS,
                },
                query=_QUERY,
                managers=True,
            )
        ]

    async def _show(self, call: Call) -> Any:
        with validating():
            zone = zone_of(call.query.get("zone", "UTC"))
        bounds = bounds_ms(call.query.get("range", HOURS), zone, now_ms())
        user = composed(call.query.get("user", "")) or None

        def read(db: sqlite3.Connection, accounts: Accounts) -> tuple[list[Counts], list[tuple[str, Counts]]]:
            first = first_key(db)
            keys = [max(first, first_at(db, "time", time_ms)) for time_ms in bounds]
            bars = _count(db, keys, accounts.counted_periods(user))
            return bars, [] if user else _busiest(db, accounts, keys[0], keys[-1])

        found, completeness = await self._transfers.read_as(call.actor, read)
        bars, busiest = found or ([Counts()] * (len(bounds) - 1), [])
        return {
            "bars": [
                {"since": iso(since), "until": iso(until), **counts._asdict()}
                for (since, until), counts in zip(pairwise(bounds), bars, strict=True)
            ],
            "busiest": [{"user": name, **counts._asdict()} for name, counts in busiest],
            **shown_completeness(completeness),
            **removal(self._machine.audit.removed, {"since": bounds[0]}),
        }


def bounds_ms(kind: str, zone: ZoneInfo, time_ms: int) -> list[int]:
    """Returns the beginning of each bar of one of RANGES, and the end of the last, which contains `time_ms`."""
    now = datetime.fromtimestamp(time_ms // 1000, zone)
    if kind == HOURS:
        hour_s = time_ms // 1000 - 60 * now.minute - now.second
        return [1000 * (hour_s + _HOUR_S * number) for number in range(-23, 2)]
    if kind == DAYS:
        today = datetime(now.year, now.month, now.day, tzinfo=zone)
        starts = [today + timedelta(days=number) for number in range(-29, 2)]
    else:
        months = [12 * now.year + now.month - 1 + number for number in range(-11, 2)]
        starts = [datetime(month // 12, month % 12 + 1, 1, tzinfo=zone) for month in months]
    return [1000 * int(start.timestamp()) for start in starts]


def _count(db: sqlite3.Connection, keys: Sequence[int], periods: Sequence[NamePeriod] | None) -> list[Counts]:
    """Counts the transfers between each two keys that are in these periods of user names, or all."""
    if periods is None:
        return [sums.count(db, low, high) for low, high in pairwise(keys)]
    names: dict[tuple[int, int], list[str]] = {}
    for name, since, until in periods:
        names.setdefault((since, until), []).append(name)

    def key_at(index: int) -> int:
        return first_at(db, "idx, ordinal", index, 0)

    ranges = [(key_at(since), key_at(until), some) for (since, until), some in names.items()]
    return [
        sums.added(sums.count(db, max(low, first), min(high, end), some) for first, end, some in ranges)
        for low, high in pairwise(keys)
    ]


def _busiest(db: sqlite3.Connection, accounts: Accounts, low: int, high: int) -> list[tuple[str, Counts]]:
    """Ranks users by the files under all names that they have had. That is too many if a name has changed hands, so
    the candidates are counted exactly until no other can reach the last place.
    """
    scope = accounts.scope(None)
    users_of = scope.names if scope else accounts.renamed()
    at_most = Counter[str]()
    for name, files in sums.files_by_name(db, low, high, scope.names if scope else None).items():
        for user in users_of.get(name, [name]):
            at_most[user] += files
    busiest: list[tuple[str, Counts]] = []
    for user, files in sorted(at_most.items(), key=lambda item: (-item[1], item[0])):
        if len(busiest) == MAX_BUSIEST and files <= busiest[-1][1].files:
            break
        (counts,) = _count(db, (low, high), accounts.counted_periods(user))
        if user and counts.files:
            busiest = sorted([*busiest, (user, counts)], key=lambda item: (-item[1].files, item[0]))[:MAX_BUSIEST]
    return busiest

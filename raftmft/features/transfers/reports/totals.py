"""Computes a report from the transfer index and the misses.

A partner's part of a report is meant for that partner. It therefore has only counts, the fixed words for reasons, and
its own wording of misses: the details of an error and the text of a miss can name other users and internal systems.
It names the visitors of the partner's own links, whose transfers are also part of the partner's totals.
Those of a removed user are anonymous. A renamed user has one part, under the current name.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterable
from functools import partial
from typing import Any, NamedTuple

import trio

from raftmft.core.audit.query import END
from raftmft.core.expectations.records import Miss
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import GROUP, USER
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import TEMPORARY_NAMES_SQL
from raftmft.core.outcome import Code
from raftmft.core.sqlite_errors import read_failure
from raftmft.errors import RaftmftError
from raftmft.features.transfers.accounts import Accounts, open_accounts
from raftmft.features.transfers.database import first_at
from raftmft.features.transfers.model import FAILED, OK
from raftmft.features.transfers.reports import pushes
from raftmft.features.transfers.reports.formats import COUNTS, Report
from raftmft.features.transfers.reports.periods import Day, ReportPeriod
from raftmft.features.transfers.service import Transfers
from raftmft.node.runtime.errors import Rejected

MAX_PARTNERS = 10_000
MAX_VISITORS = 1000
"""Further visitors of one partner's links are counted as anonymous."""
FORMER_USER = ": former user"
"""Follows the name of a removed user if another one has had it since. No user name has a colon."""
NO_REASON = "incomplete"
"""The index has no reason for a download that the client itself has ended early."""


class _Total(NamedTuple):
    day: int
    kind: str
    result: str
    reason: str | None
    transfers: int
    size: int
    is_visit: int | None
    email: str | None
    name: str | None


async def report_of(
    machine: Machine,
    transfers: Transfers,
    period: ReportPeriod,
    *,
    user: str | None = None,
    group: str | None = None,
    actor: str = "",
    by_day: bool = True,
) -> Report:
    """Returns the report on a user, on the members of a group, or else on all real users who appear in the period.

    If `actor` is a manager, other users and groups are treated as if they did not exist.
    Without `by_day`, each partner's `days` are empty.
    Raises Rejected for a request that cannot succeed, and another RaftmftError if the numbers would be incomplete.
    """
    days = period.days if by_day else []
    bounds_ms = [period.since_ms, *(day.since_ms for day in days[1:]), period.until_ms]

    def read(db: sqlite3.Connection) -> tuple[dict[str, list[_Total]], dict[str, list[Miss]], list[str]]:
        with open_accounts(db, machine.path, actor) as accounts:
            return _totals(db, accounts, bounds_ms, user), _misses(db, accounts, period), accounts.members(group)

    totals, misses, members = await transfers.read(read)
    heading = _heading(machine, period)
    users = _partners(machine, actor, members if group else (totals.keys() | misses.keys()) - {""}, user, group)
    partners = await trio.to_thread.run_sync(
        lambda: [_partner(name, period, days, totals.get(name, ()), misses.get(name, ())) for name in users]
    )
    return {**heading, "partners": partners}


async def connection_report(machine: Machine, transfers: Transfers, period: ReportPeriod, connection: str) -> Report:
    """Returns the report on the pushes to a connection. Raises as `report_of` does."""

    def read(db: sqlite3.Connection) -> list[dict[str, Any]]:
        _check_gaps(db, first_at(db, "time", period.since_ms), END)
        return pushes.files_of(db, connection, period)

    files = await transfers.read(read)
    if machine.connections.get(connection) is None:
        raise Rejected(Code.NOT_FOUND, missing("connection", connection))
    return {**_heading(machine, period), "partners": [], "connection": {"name": connection, "files": files}}


def _heading(machine: Machine, period: ReportPeriod) -> Report:
    if (removed := machine.audit.removed).affects(since_ms=period.since_ms):
        raise Rejected(Code.NOT_FOUND, f"{removed.notice}, so this report would be incomplete; choose a later period")
    return {
        "cluster": machine.settings.cluster,
        "period": period.kind,
        "zone": period.zone.key,
        "first_day": str(period.days[0].date),
        "last_day": str(period.days[-1].date),
        "since": period.local(period.since_ms),
        "until": period.local(period.until_ms),
        "complete": period.is_complete,
        "connection": None,
    }


def _owner(accounts: Accounts, name: str, index: int) -> str:
    """Returns the partner to whom a record belongs. A leading colon marks one who was removed or is not visible."""
    if owner := accounts.owner(name, index):
        return owner
    latest = accounts.listed_under(name, index)
    return f":{latest}{FORMER_USER}" if accounts.is_succeeded(latest, index) else f":{latest}"


def _misses(db: sqlite3.Connection, accounts: Accounts, period: ReportPeriod) -> dict[str, list[Miss]]:
    """Only the state has the misses from before feature level 16, and only by their user's name."""
    in_period = "FROM misses WHERE deadline_ms >= ? AND deadline_ms < ?"
    try:
        rows = accounts.view.rows(f"SELECT * {in_period}", period.since_ms, period.until_ms)
    except sqlite3.Error as error:
        raise read_failure(error, "the state") from None
    found = {miss.id: miss for miss in map(Miss._make, rows)}
    recorded = db.execute(f"SELECT * {in_period}", (period.since_ms, period.until_ms)).fetchall()
    for number in found.keys() - {row[0] for row in recorded}:
        miss = found[number]
        if miss.deadline_ms <= accounts.removed_ms(miss.user) and accounts.names.periods(miss.user):
            found[number] = miss._replace(user=miss.user + FORMER_USER)
    for number, index, name, deadline_ms, file, names, state, resolved_ms in recorded:
        user = _owner(accounts, name, index)
        found[number] = Miss(number, "", user, deadline_ms, "", state, resolved_ms, file=file, names=names)
    misses: dict[str, list[Miss]] = {}
    for miss in found.values():
        is_of_partner = miss.file or miss.names  # the others report an outage of the cluster
        if is_of_partner and (not accounts.is_limited or accounts.periods(miss.user)):
            misses.setdefault(miss.user.removeprefix(":"), []).append(miss)
    return misses


def _partners(machine: Machine, actor: str, found: Iterable[str], user: str | None, group: str | None) -> list[str]:
    part = machine.managers.part_of(actor)
    if user is not None:
        if user in found or (machine.users.get(user) and machine.managers.has(part, user)):
            return [user]  # a removed user still has its past
        if (new := machine.users.names.renamed_to(user)) and machine.managers.has(part, new):
            raise Rejected(Code.NOT_FOUND, f"the user {user} was renamed; ask for the report on {new}")
        raise Rejected(Code.NOT_FOUND, missing(USER, user))
    if group is not None and not (machine.catalog.has(GROUP, group) if part is None else group in part):
        raise Rejected(Code.NOT_FOUND, missing(GROUP, group))
    users = sorted(found)
    if len(users) > MAX_PARTNERS:
        raise Rejected(
            Code.LIMIT,
            f"this report would have {len(users):,} partners, and the limit is "
            f"{MAX_PARTNERS:,}; select a user or a smaller group",
        )
    return users


def _totals(
    db: sqlite3.Connection, accounts: Accounts, bounds_ms: list[int], user: str | None
) -> dict[str, list[_Total]]:
    keys = [first_at(db, "time", time_ms) for time_ms in bounds_ms]
    _check_gaps(db, keys[0], keys[-1])
    totals: dict[str, list[_Total]] = {}
    names = [] if user is None else list({one.name for one in accounts.names.selected(user)})
    of_user = f"AND user NOT {TEMPORARY_NAMES_SQL}" if user is None else f"AND user IN ({','.join('?' * len(names))})"
    db.create_function("owner", 2, partial(_owner, accounts))
    for day, (low, high) in enumerate(zip(keys, keys[1:], strict=False)):
        # Only the names that were ever given up need to be looked up for each transfer.
        for owner, *row in db.execute(
            "SELECT CASE WHEN EXISTS (SELECT 1 FROM moves WHERE source = '/' || t.user) THEN "
            "owner(user, idx) ELSE user END, kind, result, reason, sum(coalesce(times, 1)), "
            "coalesce(sum(size), 0), is_visit, email, name FROM transfers t LEFT JOIN sessions ON is_visit AND "
            f"id = session WHERE no >= ? AND no < ? AND merged IS NULL {of_user} "
            "GROUP BY 1, 2, 3, 4, 7, 8, 9",
            (low, high, *names),
        ):
            total = _Total(day, *row)
            if owner.startswith(":"):
                total = total._replace(email=None, name=None)
            if not accounts.is_limited or accounts.periods(owner):
                totals.setdefault(owner.removeprefix(":"), []).append(total)
    return totals


def _check_gaps(db: sqlite3.Connection, low: int, high: int) -> None:
    """Raises RaftmftError if the index lacks records between the last transfer before a period and the first after."""
    gap = db.execute(
        "SELECT first, last FROM gaps WHERE start + records >= ?1 AND start < "
        "coalesce((SELECT min(no) FROM transfers WHERE no >= ?2), start + 1)",
        (low, high),
    ).fetchone()
    if gap is not None:
        raise RaftmftError(
            f"the audit records of the indexes {gap[0]} to {gap[1]} cannot be read, so this report "
            "would be incomplete; see raftmft check"
        )


def _partner(
    user: str, period: ReportPeriod, days: list[Day], totals: Iterable[_Total], misses: Iterable[Miss]
) -> Report:
    parts = [dict.fromkeys(COUNTS, 0) for _ in range(len(days) or 1)]
    failures = Counter[tuple[str, str]]()
    visitors: dict[tuple[str, str], dict[str, int]] = {}
    for total in totals:
        _count(parts[total.day], total)
        if total.result == FAILED:
            failures[total.kind, total.reason or NO_REASON] += total.transfers
        if total.is_visit:
            visitor = (total.email or "", total.name or "")
            if visitor not in visitors and len(visitors) >= MAX_VISITORS:
                visitor = ("", "")
            _count(visitors.setdefault(visitor, dict.fromkeys(COUNTS, 0)), total)
    return {
        "user": user,
        **{name: sum(counts[name] for counts in parts) for name in COUNTS},
        "days": [{"date": str(day.date), **counts} for day, counts in zip(days, parts, strict=False)],
        "visitors": [
            {"email": email or None, "name": name or None, **counts}
            for (email, name), counts in sorted(visitors.items())
        ],
        "failures": [
            {"kind": kind, "reason": reason, "count": count}
            for (kind, reason), count in sorted(failures.items(), key=lambda item: (-item[1], item[0]))
        ],
        "misses": [_miss(miss, period) for miss in sorted(misses, key=lambda one: (one.deadline_ms, one.id))],
    }


def _count(counts: dict[str, int], total: _Total) -> None:
    if total.result == OK:
        counts[f"{total.kind}s"] += total.transfers
        counts[f"{total.kind}_bytes"] += total.size
    else:
        counts[f"failed_{total.kind}s" if total.result == FAILED else "pending"] += total.transfers


def _miss(miss: Miss, period: ReportPeriod) -> dict[str, Any]:
    if miss.file:
        text = f"{miss.file.rpartition('/')[2]} was not collected in time"
    else:
        text = f"The expected files ({miss.names}) had not all arrived"
    return {
        "id": miss.id,
        "deadline": period.local(miss.deadline_ms),
        "text": text,
        "state": miss.state,
        "resolved": period.local(miss.resolved_ms) if miss.resolved_ms else None,
    }

"""Records which members could not use an outside service, so that others do the work (node/runtime/failover.py).

An error rarely shows whose fault it is: a missing route and a server that is down both cause a timeout. A member is
therefore reported only if it fails both before and after another member's success:

    FAILED      an attempt has failed before anything was delivered
    SUSPECTED   another member has succeeded since, so this one checks the service
    CONFIRMED   that check has failed too
    IGNORED     like CONFIRMED, but an administrator has declared that it is intended

The member's next successful attempt or check deletes the record.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.members.commands import LocalFailureEnd, LocalFailureReport, LocalFailuresIgnore
from raftmft.core.members.registry import Members
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.values import IgnoreValue, NoValue
from raftmft.core.wiring import Context
from raftmft.text.display import clipped, counted

FAILED = "failed"
SUSPECTED = "suspected"
CONFIRMED = "confirmed"
IGNORED = "ignored"
MAX_ERROR_CHARS = 400
MAX_CHANGED = 250
"""The number of records that one entry ignores, or deletes because their member is gone."""


class LocalFailure(NamedTuple):
    """A row of the table `local_failures`. `work` is the highest number of the jobs or events that have failed."""

    service: str
    member: str
    kind: str
    detail: str
    state: str
    error: str
    work: int
    since_ms: int
    failed_ms: int

    @property
    def is_confirmed(self) -> bool:
        """Whether the cause is known to be on the member's side."""
        return self.state in (CONFIRMED, IGNORED)


def ranked(failures: Mapping[str, LocalFailure], members: Sequence[str]) -> list[str]:
    """Orders members by their chance of success. Those without a failure come first, and keep their order."""

    def rank(member: str) -> tuple[bool, int]:
        return (one.is_confirmed, one.failed_ms) if (one := failures.get(member)) else (False, -1)

    return sorted(members, key=rank)


def successor(
    failures: Mapping[str, LocalFailure], member: str, members: Sequence[str], work: int, failed_before_ms: float
) -> str:
    """Returns the member that tries the `work` that has failed on `member`, or "" if the failure is final.

    Work never returns to a member that has tried it, except from one whose failure is confirmed, and such a member
    gets none. The hand-overs therefore end, and the last error is not that of a member that is known to be broken.
    """
    is_broken = member in failures and failures[member].is_confirmed
    for other in ranked(failures, [other for other in members if other != member]):
        if (one := failures.get(other)) is None:
            return other
        if not one.is_confirmed and (is_broken or (one.work < work and one.failed_ms < failed_before_ms)):
            return other
    return ""


class LocalFailures:
    """Below feature level 14, there are no records."""

    def __init__(self, context: Context, members: Members) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._members = members
        self.handlers: Handlers = {
            LocalFailureReport: self._report,
            LocalFailureEnd: self._end,
            LocalFailuresIgnore: self._ignore,
        }

    @property
    def exist(self) -> bool:
        """Whether the feature level has these records."""
        return self._settings.level >= RELEASE_0_5

    def of_service(self, service: str) -> dict[str, LocalFailure]:
        """Returns the failures of a service, by member."""
        return {one.member: one for one in self._select("service = ?", service)}

    def of_member(self, member: str, state: str, limit: int, after: str = "") -> list[LocalFailure]:
        """Returns a member's failures in one state, ordered by service."""
        return self._select(
            "member = ? AND state = ? AND service > ? ORDER BY service LIMIT ?", member, state, after, limit
        )

    def _select(self, where: str, *values: Any) -> list[LocalFailure]:
        rows = self._state.db.execute(f"SELECT * FROM local_failures WHERE {where}", values) if self.exist else ()
        return [LocalFailure(*row) for row in rows]

    # --- apply ---------------------------------------------------------------------------------------------------
    def _report(self, command: LocalFailureReport) -> NoValue:
        now_ms = self._state.stamp_ms
        error = clipped(command.error, MAX_ERROR_CHARS)
        one = self.of_service(command.service).get(command.member)
        if not command.is_check:
            one = one or LocalFailure(command.service, command.member, "", "", FAILED, "", 0, now_ms, 0)
            self._put(
                one._replace(
                    kind=command.kind,
                    detail=command.detail,
                    error=error,
                    failed_ms=now_ms,
                    work=max(one.work, command.work),
                )
            )
        elif one is not None:
            self._put(one._replace(state=CONFIRMED if one.state == SUSPECTED else one.state, error=error))
        self._delete_of_former_member()
        return {}

    def _end(self, command: LocalFailureEnd) -> NoValue:
        db = self._state.db
        db.execute("DELETE FROM local_failures WHERE service = ? AND member = ?", (command.service, command.member))
        if command.has_succeeded:
            db.execute(
                "UPDATE local_failures SET state = ? WHERE service = ? AND state = ?",
                (SUSPECTED, command.service, FAILED),
            )
        return {}

    def _ignore(self, command: LocalFailuresIgnore) -> IgnoreValue:
        if (member := self._members.get(command.member)) is None:
            raise Refuse(Code.NOT_FOUND, "the member has been removed; see raftmft member list")
        found = (self.of_service(service).get(member.id) for service in command.services[:MAX_CHANGED])
        changed = [one for one in found if one and one.state == (CONFIRMED if command.is_ignored else IGNORED)]
        for one in changed:
            self._put(one._replace(state=IGNORED if command.is_ignored else CONFIRMED))
        if changed:
            what = clipped(changed[0].service) if len(changed) == 1 else counted(len(changed), "service")
            self._audit.admin(
                f"member failures of {member.name}: {'ignore' if command.is_ignored else 'report'} {what}",
                actor=command.actor,
            )
        return {"failures": len(changed)}

    def _put(self, one: LocalFailure) -> None:
        self._state.db.execute(f"INSERT OR REPLACE INTO local_failures VALUES ({','.join('?' * len(one))})", one)

    def _delete_of_former_member(self) -> None:
        db = self._state.db
        member = ""
        while member := db.execute("SELECT min(member) FROM local_failures WHERE member > ?", (member,)).fetchone()[0]:
            if self._members.get(member) is None:
                db.execute(
                    "DELETE FROM local_failures WHERE member = ?1 AND service IN (SELECT service FROM "
                    "local_failures WHERE member = ?1 ORDER BY state, service LIMIT ?2)",
                    (member, MAX_CHANGED),
                )
                return

"""Creates the events for schedules, expiries, dead members and failed backups, and reassigns dead members' events.

Each event is proposed with a *mark*, such as the scheduled time. The state machine ignores a mark that it has already
recorded, so two consecutive leaders cannot create the same event twice.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from itertools import product

import trio

from raftmft.core.identity.access.fields import moment_ms
from raftmft.core.machine.state_machine import Machine
from raftmft.core.members.certificates import LISTED
from raftmft.core.rules.actions.commands import TombstonesExpire
from raftmft.core.rules.commands import EventsTake, Happened
from raftmft.core.rules.registry import Rule
from raftmft.core.rules.triggers import BACKUP_FAILED, EXPIRY, MEMBER_DOWN, SCHEDULE
from raftmft.errors import RaftmftError
from raftmft.node.backup_health import PROBLEMS, health_of
from raftmft.node.epoch import Epoch
from raftmft.node.host.clock import now_ms
from raftmft.node.resources.rules import runs
from raftmft.raft.driver import RaftDriver
from raftmft.wakeups import beat

LOOK_EVERY_S, ENDS_EVERY_S = 1.0, 30.0
TOMBSTONES_LATE_MS = 5000
"""Expired tombstones are deleted in batches, about this far apart."""
SOON_MS = 14 * 86_400_000
DEAD_AFTER_S, CUT_OFF_AFTER_S = 3.0, 15.0
"""Seconds without a Raft acknowledgment until a member's events move: if gossip reports it dead, and otherwise."""


class RuleScheduler:
    """Runs on every member. Only the leader acts, except that each member checks its own certificates.

    `dead` returns the members that gossip reports dead, with the seconds since their last Raft acknowledgment. `ends_s`
    returns the expiry times of this host's other certificates, by description.
    """

    def __init__(self, machine: Machine, epoch: Epoch, driver: RaftDriver, dead: Callable[[], Mapping[str, float]],
                 ends_s: Callable[[], Mapping[str, float]]) -> None:
        self._machine, self._epoch, self._driver, self._dead, self._ends_s = machine, epoch, driver, dead, ends_s
        self._ends_at = float("-inf")

    async def run(self) -> None:
        """Checks every second until cancelled."""
        while True:
            await beat(LOOK_EVERY_S)
            if self._machine.rules.all or not self._machine.tombstones.is_empty():
                with suppress(RaftmftError):  # The next round checks everything again.
                    await self.look(now_ms())

    async def look(self, now: int) -> None:
        """Proposes the events that are due at `now`, in Unix milliseconds."""
        machine, status, news = self._machine, self._driver.status(), list[Happened]()
        leads = status.role == "leader"
        if machine.rules.on(EXPIRY) and trio.current_time() >= self._ends_at:
            self._ends_at = trio.current_time() + ENDS_EVERY_S
            news += self._expiries(now, leads)
        if leads:
            if machine.tombstones.has_expired(now - TOMBSTONES_LATE_MS):
                await self._epoch.execute(TombstonesExpire(now))
            gone = {member for member, silent_s in self._dead().items() if silent_s >= DEAD_AFTER_S}
            news += [*self._runs(now), *self._deaths(gone), *self._backup_problems(now)]
            await self._reassign_events(gone | {member for member, silent_s in status.contacts.items()
                                                if silent_s >= CUT_OFF_AFTER_S})
        # What is still true when a paused cluster is resumed is reported then.
        for one in () if machine.settings.is_paused else news:
            if machine.events.mark(one.rule, one.subject) != one.mark:
                await self._epoch.execute(one)

    def _runs(self, now: int) -> Iterator[Happened]:
        """Yields the scheduled runs that are due. After an outage, only the most recent missed run is included."""
        for rule in self._machine.rules.on(SCHEDULE):
            with suppress(ValueError):  # A time zone that this host does not know must not stop the node.
                if (run := due_run(self._machine, rule, now)) is not None:
                    yield run

    def _deaths(self, gone: set[str]) -> Iterator[Happened]:
        """The mark is 1 while a member is down and 0 otherwise, so every new failure creates an event."""
        contacts = self._driver.status().contacts
        for rule in self._machine.rules.on(MEMBER_DOWN):
            for row in self._machine.members.list():
                if row.joined and (row.id in gone or (row.id not in self._dead() and contacts.get(row.id, 0) < 1)):
                    yield Happened(rule.name, MEMBER_DOWN, f"{MEMBER_DOWN} {row.id}", int(row.id in gone),
                                   f"the member {row.name} is down")

    def _backup_problems(self, now: int) -> Iterator[Happened]:
        """The mark is 0 while a target does not have a kind of problem, so each problem creates one event.

        Otherwise it is the time at which the target was added, which differs if its name is used again.
        """
        rules = self._machine.rules.on(BACKUP_FAILED)
        for health in health_of(self._machine, now) if rules else ():
            texts = {problem.kind: problem.text for problem in health.problems}
            for rule, kind in product(rules, PROBLEMS):
                yield Happened(rule.name, BACKUP_FAILED, f"{BACKUP_FAILED} {health.target.name} {kind}",
                               health.target.added_ms if kind in texts else 0, texts.get(kind, ""))

    def _expiries(self, now: int, leads: bool) -> Iterator[Happened]:
        machine = self._machine
        ends = {(what, ""): int(1000 * end_s) for what, end_s in self._ends_s().items()}
        if leads:
            ends |= {(f"the certificate of {row.name}", ""): row.not_after_ms for row in machine.certificates.list()
                     if row.state == LISTED}
            ends |= {(f"the account {user}", user): moment_ms(text) for user, text in machine.catalog.rows(
                "SELECT name, json_extract(fields, '$.expires') AS until FROM terms WHERE kind = 'user' AND until > '' "
                "AND until <= ?", _text(now + SOON_MS))}
            ends |= {(f"the key {key} of {user}", user): end for user, key, end in machine.catalog.rows(
                "SELECT name, fingerprint, expires_ms FROM user_keys JOIN users USING (uid) WHERE expires_ms > 0")}
        for (what, user), end in ends.items():
            if 0 < end - now < SOON_MS:
                for rule in machine.rules.matching(EXPIRY, machine.rules.facts(user=user)):
                    yield Happened(rule.name, EXPIRY, what, end, f"{what} ends at {_text(end)}", user)

    async def _reassign_events(self, gone: set[str]) -> None:
        here = [row for row in self._machine.members.list() if row.id not in gone]
        successors = tuple(row.id for row in here if row.stores)
        for owner in set(self._machine.events.owners()) - {row.id for row in here} if successors else ():
            await self._epoch.execute(EventsTake(owner, successors))


def due_run(machine: Machine, rule: Rule, now: int) -> Happened | None:
    """Returns the rule's latest scheduled run, unless it has been started. Raises ValueError for an unknown zone."""
    last, subject = runs(rule.spec["schedule"], now + 1000, back=True), f"{SCHEDULE} {rule.version}"
    is_due = last > max(rule.since_ms, machine.events.mark(rule.name, subject))
    return Happened(rule.name, SCHEDULE, subject, last, _text(last)) if is_due else None


def _text(moment: int) -> str:
    return f"{datetime.fromtimestamp(moment // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"

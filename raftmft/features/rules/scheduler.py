"""Creates the events for schedules, expiries, dead members and failed backups, and reassigns dead members' events.

Each event is proposed with a *mark*, such as the scheduled time. The state machine ignores a mark that it has already
recorded, so two consecutive leaders cannot create the same event twice.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import product

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.identity.access.fields import USER, moment_ms
from raftmft.core.machine.state_machine import Machine
from raftmft.core.members.certificates import LISTED
from raftmft.core.paging import paged
from raftmft.core.rules.actions.commands import TombstonesExpire
from raftmft.core.rules.commands import EventFilesSweep, EventsTake, EventsTimeOut, Happened, RuleRewind
from raftmft.core.rules.registry import StoredRule
from raftmft.core.rules.store import triggers_of
from raftmft.core.rules.triggers import BACKUP_FAILED, EXPIRY, MEMBER_DOWN, REWOUND, SCHEDULE
from raftmft.core.validity import SOON_MS, Validity
from raftmft.features.backup.health import PROBLEMS, health_of
from raftmft.features.rules.batches import BatchScheduler
from raftmft.node.api.expiries import Expiry
from raftmft.node.members.paused import time_text
from raftmft.node.runtime import schedules
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.jobs import dead_members, lost_members
from raftmft.node.runtime.tasks import Task, every
from raftmft.node.runtime.timetable import Timetable
from raftmft.raft.driver import RaftDriver
from raftmft.text.display import clipped
from raftmft.wakeups import beat

LOOK_EVERY_S = 1.0
ENDS_EVERY_S = 30.0
TOMBSTONES_LATE_MS = 5000
"""Expired tombstones are deleted in batches, about this far apart."""
MAX_SWEEPS_PER_LOOK = 50
ON_TIME_MS = 60_000
MAX_ITEM_CHARS = 120
"""Leaves space for the owner and the time in the detail of an event."""
_EXPIRIES = """SELECT name, (SELECT json_extract(fields, '$.expires') FROM terms WHERE kind = 'user' AND name = u.name),
    (SELECT json_group_object(fingerprint, expires_ms) FROM user_keys WHERE uid = u.uid AND expires_ms BETWEEN 1 AND ?2)
    FROM users u WHERE name > ?1 ORDER BY name"""


class RuleScheduler:
    """The leader creates the events, except that each member checks its own certificates.

    `dead` returns the members that gossip reports dead, with the seconds since their last Raft acknowledgment.
    `validities` returns the periods of this host's other certificates, by description. `urgent` returns the
    expiries of which the status warns.
    """

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        driver: RaftDriver,
        dead: Callable[[], Mapping[str, float]],
        validities: Callable[[], Mapping[str, Validity]],
        is_distant: Callable[[str], bool] = lambda _: False,
        urgent: Callable[[], Iterable[Expiry]] = tuple,
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._driver = driver
        self._dead = dead
        self._validities = validities
        self._urgent = urgent
        self._ends_at = float("-inf")
        self._is_distant = is_distant
        self._batches = BatchScheduler(machine, epoch)
        self._timetable = Timetable(machine.rules.all.changed_since)

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        now = self._driver.cluster_time_ms
        return [
            Task(
                "rule-schedules",
                lambda: self.look(now()),
                every(LOOK_EVERY_S),
                leader_only=True,
                on_standby=self._timetable.clear,
            ),
            Task("rule-expiries", lambda: self.report_expiries(now()), self._until_expiries_are_due),
        ]

    async def look(self, now: int) -> None:
        """Proposes the events that are due at `now`, in Unix milliseconds, except for expiries."""
        machine = self._machine
        if not machine.tombstones.is_empty() and machine.tombstones.has_expired(now - TOMBSTONES_LATE_MS):
            await self._epoch.execute(TombstonesExpire(now))
        for _ in range(MAX_SWEEPS_PER_LOOK):
            if not (event := machine.events.files.leftover()):
                break
            await self._epoch.execute(EventFilesSweep(event))
        if not machine.rules.may_have_work:
            return
        await self._reassign_events(lost_members(self._dead(), self._driver.status().contacts))
        if machine.settings.is_paused:  # What is still true when the cluster is resumed is reported then.
            return
        if machine.waits.overdue(now):
            await self._epoch.execute(EventsTimeOut())
        if machine.rules.has(SCHEDULE):
            await self._timetable.visit_due(now, partial(self._start_run, now))
        else:
            self._timetable.clear()
        await self._report([*self._deaths(dead_members(self._dead())), *self._backup_problems(now)], Walk())
        await self._batches.look(now)

    async def _until_expiries_are_due(self) -> None:
        await trio.sleep_until(self._ends_at)
        while not self._machine.rules.has(EXPIRY) or self._machine.settings.is_paused:
            await beat(LOOK_EVERY_S)
        self._ends_at = trio.current_time() + ENDS_EVERY_S

    async def _report(self, news: Iterable[Happened], walk: Walk) -> None:
        async for one in walk.over(news, QUERY_COST):
            if self._machine.events.mark(one.rule, one.subject) != one.mark:
                await self._epoch.execute(one)

    async def _start_run(self, now: int, name: str) -> int:
        """Starts a rule's scheduled run if one is due, and returns when to check the rule again, or 0."""
        rule = self._machine.rules.all.read(name)
        if rule is None or SCHEDULE not in triggers_of(rule.spec):
            return 0
        try:
            if (command := rewind(self._machine, rule, now) or due_run(self._machine, rule, now)) is None:
                return schedules.run_after(rule.spec["schedule"], now)
        except ValueError:  # A time zone that this host does not know must not stop the node.
            return now + schedules.UNKNOWN_ZONE_PAUSE_MS
        await self._epoch.execute(command)
        return now

    def _deaths(self, gone: set[str]) -> Iterator[Happened]:
        """The mark is 1 while a member is down and 0 otherwise, so every new failure creates an event."""
        contacts = self._driver.status().contacts
        for rule in self._machine.rules.on(MEMBER_DOWN):
            for row in self._machine.members.list():
                if row.joined and (row.id in gone or (row.id not in self._dead() and contacts.get(row.id, 0) < 1)):
                    yield Happened(
                        rule.name,
                        MEMBER_DOWN,
                        f"{MEMBER_DOWN} {row.id}",
                        int(row.id in gone),
                        f"the member {row.name} is down",
                    )

    def _backup_problems(self, now: int) -> Iterator[Happened]:
        """The mark is 0 while a target does not have a kind of problem, so each problem creates one event.

        Otherwise it is the time at which the target was added, which differs if its name is used again.
        """
        rules = self._machine.rules.on(BACKUP_FAILED)
        for health in health_of(self._machine, now) if rules else ():
            texts = {problem.kind: problem.text for problem in health.problems}
            for rule, kind in product(rules, PROBLEMS):
                yield Happened(
                    rule.name,
                    BACKUP_FAILED,
                    f"{BACKUP_FAILED} {health.target.name} {kind}",
                    health.target.added_ms if kind in texts else 0,
                    texts.get(kind, ""),
                )

    async def report_expiries(self, now: int) -> None:
        """Proposes the events for this host's certificates, and on the leader for everything else that expires soon."""
        machine = self._machine
        walk = Walk()
        leads = self._driver.status().role == "leader"
        ends = {what: one.end_ms for what, one in self._validities().items() if now >= one.warning_ms()}
        if leads:
            ends |= {
                f"the certificate of {row.name}": row.not_after_ms
                for row in machine.certificates.list()
                if row.state == LISTED
            }
        await self._report(self._expiries(ends, "", now), walk)
        users = paged(machine.catalog.rows, _EXPIRIES, now + SOON_MS) if leads else ()
        async for user, until, keys in walk.over(users, 4):
            ends = {f"the account {user}": moment_ms(until)} if until and until <= time_text(now + SOON_MS) else {}
            ends |= {f"the key {key} of {user}": end for key, end in json.loads(keys).items()}
            if ends:
                await self._report(self._expiries(ends, user, now), walk)
        async for item in walk.over(self._urgent() if leads else (), QUERY_COST):
            if item.owner != "member" and item.kind not in ("account", "ssh-key"):  # those are reported above
                await self._report(self._of_item(item, now), walk)

    def _of_item(self, item: Expiry, now: int) -> Iterator[Happened]:
        """The subject includes the time, or two certificates of one name would overwrite each other's mark forever."""
        what = f"the {clipped(item.what, MAX_ITEM_CHARS)} of {item.owner} {item.name}".strip()
        for one in self._expiries({what: item.end_ms}, item.name if item.owner == USER else "", now):
            yield replace(one, subject=f"{what} {item.end_ms}")

    def _expiries(self, ends: Mapping[str, int], user: str, now: int) -> Iterator[Happened]:
        rules = self._machine.rules
        for what, end in ends.items():
            if 0 < end - now < SOON_MS:
                for rule in rules.matching(EXPIRY, rules.facts(user=user)):
                    yield Happened(rule.name, EXPIRY, what, end, f"{what} ends at {time_text(end)}", user)

    async def _reassign_events(self, gone: set[str]) -> None:
        here = [row for row in self._machine.members.list() if row.id not in gone]
        successors = tuple(row.id for row in here if row.stores)
        successors = tuple(member for member in successors if not self._is_distant(member)) or successors
        for owner in set(self._machine.events.owners()) - {row.id for row in here} if successors else ():
            await self._epoch.execute(EventsTake(owner, successors))


def due_run(machine: Machine, rule: StoredRule, now: int) -> Happened | None:
    """Returns the rule's latest scheduled run, unless it has been started. Raises ValueError for an unknown zone.

    The run that preceded a rewind is repeated only if the clock reaches its time again. If the clock jumps past it
    instead, the clock was behind in between, and that run was the real one.
    """
    last = schedules.last_run(rule.spec["schedule"], now)
    if last <= _mark(machine, rule) or (now > last + ON_TIME_MS and last == machine.events.mark(rule.name, REWOUND)):
        return None
    return Happened(rule.name, SCHEDULE, f"{SCHEDULE} {rule.version}", last, time_text(last))


def rewind(machine: Machine, rule: StoredRule, now: int) -> RuleRewind | None:
    """Returns the command that corrects a rule's mark, if it was recorded with a clock that was ahead."""
    mark = _mark(machine, rule)
    due_ms = schedules.rewound(rule.spec["schedule"], mark, now)
    return RuleRewind(rule.name, due_ms) if due_ms != mark else None


def _mark(machine: Machine, rule: StoredRule) -> int:
    return max(rule.since_ms, machine.events.mark(rule.name, f"{SCHEDULE} {rule.version}"))

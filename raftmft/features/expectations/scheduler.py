"""The leader's part: proposes each deadline when it has passed, and reports files that were not collected.

The state machine ignores a deadline that it has already decided, so two consecutive leaders cannot report a miss twice.
The task sleeps while no expectation is enabled and no notice waits. Otherwise it shares the node's wake-up of every
second.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from itertools import islice, takewhile

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.expectations.commands import ExpectationDue, ExpectationSet, ExpectationsTick
from raftmft.core.expectations.records import StoredExpectation
from raftmft.core.expectations.registry import MAX_STEP_BACK_MS
from raftmft.features.expectations.schedule import Schedule, set_command
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task
from raftmft.text.display import counted
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
CLOCK_CHECK_EVERY_MS = 60_000
MAX_CAUGHT_UP = 10
"""After an outage, the first deadline and this many of the latest are checked. One miss stands for all others."""
MAX_COUNTED_SKIPS = 200
MAX_TICKS = 10
"""The most ExpectationsTick commands in one round, so that a backlog of overdue files cannot delay deadlines."""


class ExpectationScheduler:
    """Checks the deadlines in rounds. `clock` returns Unix milliseconds."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, clock: Callable[[], int] = now_ms) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._clock = clock
        self._expectations = state.machine.expectations
        self._changed = trio.Event()
        self._clock_checked_ms = 0
        self._unknown_zones: set[str] = set()
        state.subscribe(lambda *_: self._changed.set(), (ExpectationSet,))
        state.on_installed(lambda: self._changed.set())

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [Task("expected-files", lambda: self.look(self._clock()), self._until_next_round, leader_only=True)]

    async def _until_next_round(self) -> None:
        await beat(LOOK_EVERY_S)
        while not self._expectations.store.is_any_enabled and not self._expectations.notices.exist:
            self._changed = trio.Event()
            await self._changed.wait()

    async def look(self, now: int) -> None:
        """Proposes what is due at `now`, in Unix milliseconds. A paused cluster does so when it is resumed."""
        if self._machine.settings.is_paused:
            return
        deadlines = self._expectations.deadlines
        collection = self._expectations.collection
        notices = self._expectations.notices
        for _ in range(MAX_TICKS):
            is_due = deadlines.has_ready_uploads(now) or collection.has_overdue(now) or notices.due(now)
            if not is_due or not (await self._epoch.value(ExpectationsTick()))["handled"]:
                break
        async for name in Walk().over(deadlines.passed(now), QUERY_COST):
            for _ in range(1 + MAX_CAUGHT_UP):
                command = self._due(name, now)
                if command is None or not (await self._epoch.value(command))["decided"]:
                    break
        if abs(now - self._clock_checked_ms) >= CLOCK_CHECK_EVERY_MS:
            self._clock_checked_ms = now
            await self._restart_future(now)

    def _due(self, name: str, now: int) -> ExpectationDue | None:
        store = self._expectations.store
        if (expectation := store.get(name)) is None or (schedule := self._schedule(expectation)) is None:
            return None
        passed_ms = store.progress(name).deadline_ms
        if not 0 < passed_ms < now:
            return None
        later = list(
            islice(takewhile(lambda moment: moment > passed_ms, schedule.until(now)), MAX_CAUGHT_UP + MAX_COUNTED_SKIPS)
        )
        if not (skipped := later[MAX_CAUGHT_UP:]):
            return ExpectationDue(name, expectation.version, passed_ms, *schedule.period_after(passed_ms))
        amount = "at least " * (len(skipped) == MAX_COUNTED_SKIPS) + counted(len(skipped), "deadline")
        text = (
            f"{amount} from {schedule.label(next(schedule.after(passed_ms)))} to {schedule.label(skipped[0])} "
            "could not be checked, because the cluster was down or paused, or its clock was set forward"
        )
        return ExpectationDue(name, expectation.version, passed_ms, *schedule.period_after(skipped[0]), text)

    async def _restart_future(self, now: int) -> None:
        """Restarts the expectations that would stay silent until a clock that was far ahead is reached again."""
        async for name, changed_ms in Walk().over(self._expectations.deadlines.last_changes(), 4):
            expectation = self._expectations.store.get(name) if changed_ms > now + MAX_STEP_BACK_MS else None
            if expectation is not None and self._schedule(expectation) is not None:
                with suppress(ValueError):  # it has no further deadline
                    await self._epoch.execute(set_command(name, expectation.spec, expectation.version, now, ""))

    def _schedule(self, expectation: StoredExpectation) -> Schedule | None:
        try:
            return Schedule(expectation.spec)
        except ValueError as error:
            if expectation.spec["zone"] not in self._unknown_zones:
                self._unknown_zones.add(expectation.spec["zone"])
                log.error(
                    "the deadlines of expectation %s are not checked: %s",
                    expectation.name,
                    error,
                    extra=fields(index=expectation.version),
                )
            return None

"""Expires files even if no client is active: the leader advances the retention clock and proposes the steps that are
due.

The task uses the monotonic clock, and proposes nothing while no home or folder has a retention policy or trash.

While a restored cluster is paused (core/pause.py), nothing expires, but the clock keeps running. Otherwise, the hour in
which a sender may still change a new write-once file would last for the whole pause.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Sequence
from contextlib import closing
from typing import Any

import trio

from raftmft.core.identity.commands import Arrange, PlanStep, TreeRecreate, UserAdd
from raftmft.core.machine.commands import ConfigSet
from raftmft.core.machine.database import open_reader
from raftmft.core.members.commands import ClusterResume, FeatureRaise
from raftmft.core.outcome import Outcome
from raftmft.core.recalls.commands import FileRecall
from raftmft.core.retention import eviction
from raftmft.core.retention.commands import (
    DefaultTrashStep,
    HoldAdd,
    HoldRelease,
    RetentionCheck,
    RetentionSet,
    RetentionStep,
    TrashEvict,
)
from raftmft.core.retention.enforcement.policies import TICK_MS, Policies
from raftmft.core.retention.expiry import FILES_AT_ONCE, TREES_AT_ONCE
from raftmft.core.rules.actions.commands import EventAction, EventEntry, EventEntryInline, EventFileAttempt
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task

LOOK_EVERY_S = 5.0
"""How often to check whether this member has become the leader, or to retry after an error."""
LEAST_PAUSE_S = 1.0
EVICT_EVERY_S = 30.0
"""Rounds are frequent during a backlog, but choosing what to evict reads a tree's whole trash, so it is done less
often.
"""
REST_FACTOR = 3
"""During a backlog, the pause after a round is this many times as long as the round, so that clients have priority."""
_CHANGES = (HoldAdd, HoldRelease, ClusterResume)
_FIRST_TRASH = (EventAction, EventEntry, EventEntryInline, EventFileAttempt, FileRecall)
"""These often create the cluster's first trash. Other ways, such as an import, are noticed within TICK_MS."""


class TreeSchedule:
    """The leader's record of when each tree has to be checked again. There is a check at least every TICK_MS."""

    def __init__(self, policies: Policies) -> None:
        self._policies = policies
        self._times_s: dict[int, float] = {}
        self._next_survey_s = -math.inf

    def next_check(self, now_s: float) -> RetentionCheck:
        """Returns a check of the trees that come next, even if their time has not come: that costs no further entry."""
        urgent = self._policies.trees(only_changed=True)
        if is_survey := now_s >= self._next_survey_s:
            self._next_survey_s = now_s + TICK_MS / 1000
            urgent += self._policies.over_default_limit()
        if is_survey or self._policies.count() != len(self._times_s):
            self._times_s = {tree: self._times_s.get(tree, now_s) for tree in self._policies.trees()}
        for tree in urgent:
            self._times_s[tree] = min(now_s, self._times_s.get(tree, now_s))
        return RetentionCheck(tuple(heapq.nsmallest(TREES_AT_ONCE, self._times_s, key=self._times_s.__getitem__)))

    def record(self, check: RetentionCheck, value: dict[str, Any], now_s: float) -> dict[str, Any]:
        """Records the value of a check, and returns the trees that are `due` or `full`, and the time to wait."""
        for tree in check.trees:
            del self._times_s[tree]
        self._times_s |= {tree: now_s + wait_ms / 1000 for tree, wait_ms in value["waits"]}
        next_s = min(self._next_survey_s, min(self._times_s.values(), default=now_s))
        return {
            "due": [tree for tree, wait_ms in value["waits"] if not wait_ms],
            "full": value["full"],
            "wait_ms": 1000 * max(0, next_s - now_s),
        }


class RetentionDuty:
    """Performs the retention work that is due, in rounds."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._retention = state.machine.retention
        self._epoch = epoch
        self._path = state.machine.path
        self._evicted_s = -EVICT_EVERY_S
        self._settings = state.machine.settings
        self._changed = trio.Event()
        state.subscribe(lambda *_: self._wake(), _CHANGES)
        state.subscribe(self._policies_changed, (PlanStep, RetentionSet))
        self._is_idle = False
        self._pause_s = 0.0
        self._schedule = TreeSchedule(self._retention.policies)
        self._full: set[int] = set()
        state.subscribe(lambda *_: self._wake() if self._is_idle else None, _FIRST_TRASH)
        self._default_trash = state.machine.default_trash
        state.subscribe(self._accounts_changed, (Arrange, ConfigSet, FeatureRaise, TreeRecreate, UserAdd))
        state.on_installed(self._wake)

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [Task("retention", self._work, self._until_due, leader_only=True)]

    async def _until_due(self) -> None:
        with trio.move_on_after(self._pause_s):
            await self._changed.wait()
        while True:
            self._changed = trio.Event()
            self._pause_s = LOOK_EVERY_S
            self._is_idle = not self._retention.is_in_use() and not self._default_trash.is_pending
            if not self._is_idle:
                return
            with trio.move_on_after(TICK_MS / 1000):
                await self._changed.wait()

    async def _work(self) -> None:
        while self._default_trash.is_pending:
            await self._epoch.value(DefaultTrashStep())
        self._pause_s = await self._round()

    async def _round(self) -> float:
        began = trio.current_time()
        found = await self._find_work()
        if self._settings.is_paused:
            return TICK_MS / 1000
        self._full.update(found.get("full", ()))
        if self._full and (not found["due"] or began > self._evicted_s + EVICT_EVERY_S):
            while self._full:
                await self._evict(self._full.pop())
            self._evicted_s = trio.current_time()
        if found["wait_ms"]:
            return max(LEAST_PAUSE_S, float(found["wait_ms"]) / 1000)
        outcomes = [await self._epoch.execute(RetentionStep(tree)) for tree in found["due"]]
        rest_s = REST_FACTOR * (trio.current_time() - began)
        return min(rest_s, LOOK_EVERY_S) if all(outcome.ok for outcome in outcomes) else LOOK_EVERY_S

    async def _find_work(self) -> dict[str, Any]:
        check = self._schedule.next_check(trio.current_time())
        return self._schedule.record(check, await self._epoch.value(check), trio.current_time())

    async def _evict(self, tree: int) -> None:
        def choose() -> list[tuple[int, int]]:
            with closing(open_reader(self._path)) as reader:
                return eviction.choose_now(reader, tree)

        versions = [version for version, _ in await trio.to_thread.run_sync(choose)]
        for at in range(0, len(versions), FILES_AT_ONCE):
            await self._epoch.execute(TrashEvict(tree, tuple(versions[at : at + FILES_AT_ONCE])))

    def _policies_changed(self, _: object, outcomes: Sequence[Outcome]) -> None:
        """A round after each of a plan's thousands of steps would cost more than the plan."""
        steps = {outcome.index for outcome in outcomes if not outcome.value.get("finished", True)}
        if self._is_idle or any(outcome.index not in steps for outcome in outcomes):
            self._wake()

    def _accounts_changed(self, *_: object) -> None:
        if self._is_idle or self._default_trash.is_pending:
            self._wake()

    def _wake(self) -> None:
        self._changed.set()

"""Checks all items of a kind, such as rules or pull jobs, for the status and the metrics.

A few items of a kind are checked for each request, which therefore sees the current state. More are checked by a walk
in the background, after the commands that can affect them, and requests get the result of the last complete walk.
A kind is reported as *unchecked* before its first walk ends, after a failed one, and while a change is overdue.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable
from itertools import islice

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core import commands as c
from raftmft.node.api.priority import yield_to_requests
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import contain, note_run

MAX_CHECKED_AT_ONCE = 50
MIN_PAUSE_S = 1.0
PAUSE_FACTOR = 30
"""After a walk, the next one waits this many times its CPU time, and at least MIN_PAUSE_S."""
PLAN_PAUSE_FACTOR = 300
"""It also waits up to this many times that CPU time for the end of a plan, whose steps would outdate its results."""
REPEAT_AFTER_S = 600.0
"""The interval without a relevant command. An account can expire without one."""
OVERDUE_AFTER_S = 5.0
"""How long the results may lag behind a change of the configuration without a notice."""
_ACCOUNTS = (c.Arrange, c.UserAdd, c.UserSet, c.UserRename)


class ItemChecks[T]:
    """Checks one kind of item, which `noun` names in the plural and `raftmft COMMAND list` lists.

    A result may change with one of `commands`, or with the accounts. `begin` returns a function that gives an item's
    result, or None if it has none. `run` must be running once there are more than MAX_CHECKED_AT_ONCE items.
    """

    def __init__(
        self,
        noun: str,
        command: str,
        state: ReplicatedState,
        commands: Iterable[type[c.Command]],
        names: Callable[[], Iterable[str]],
        begin: Callable[[], Callable[[str], T | None]],
        is_problem: Callable[[T], bool] = bool,
    ) -> None:
        self.noun = noun
        self.command = command
        self._plans = state.machine.plans
        self._names = names
        self._begin = begin
        self._is_problem = is_problem
        self._results: dict[str, T] = {}
        self._problems: dict[str, T] = {}
        self._changed = trio.Event()
        # When the last complete walk, and the one in progress, become overdue.
        self._overdue_s = -math.inf
        self._next_overdue_s = math.inf
        state.subscribe(self._note_change, (*_ACCOUNTS, *commands))
        state.on_installed(self._note_change)

    def request_walk(self, *_: object) -> None:
        """Causes another walk after the pause."""
        self._changed.set()

    def _note_change(self, *_: object) -> None:
        self._next_overdue_s = min(self._next_overdue_s, time.monotonic() + OVERDUE_AFTER_S)
        self._overdue_s = min(self._overdue_s, self._next_overdue_s)
        self.request_walk()

    def is_unchecked(self) -> bool:
        """Returns whether the results are missing or overdue."""
        return time.monotonic() >= self._overdue_s and self._few_names() is None

    def results(self) -> dict[str, T]:
        """Returns the results by name. The dictionary is never changed afterwards."""
        if (names := self._few_names()) is not None:
            check = self._begin()
            self._results = {name: result for name in names if (result := check(name))}
            self._problems = {name: result for name, result in self._results.items() if self._is_problem(result)}
        return self._results

    def problems(self) -> dict[str, T]:
        """Returns the results that need attention."""
        self.results()
        return self._problems

    async def run(self) -> None:
        """Walks until cancelled."""
        while True:
            self._changed = trio.Event()
            try:
                cpu_s = await self._walk() if self._few_names() is None else 0
            except Exception as error:  # The other kinds of item are still checked.
                contain(error, "a check of the configuration")
                self._overdue_s = -math.inf
                self.request_walk()
                cpu_s = MIN_PAUSE_S
            note_run()
            await trio.sleep(max(MIN_PAUSE_S, PAUSE_FACTOR * cpu_s))
            with trio.move_on_after(REPEAT_AFTER_S):
                await self._changed.wait()
            with trio.move_on_after(PLAN_PAUSE_FACTOR * cpu_s):
                while self._plans.in_progress() is not None:
                    await trio.sleep(MIN_PAUSE_S)

    def _few_names(self) -> list[str] | None:
        names = list(islice(self._names(), MAX_CHECKED_AT_ONCE + 1))
        return names if len(names) <= MAX_CHECKED_AT_ONCE else None

    async def _walk(self) -> float:
        check = self._begin()
        cpu_s = 0.0
        results = {}
        problems = {}
        self._next_overdue_s = math.inf
        async for name in Walk(pause=yield_to_requests).over(self._names(), QUERY_COST):
            began_s = time.thread_time()
            if result := check(name):
                results[name] = result
                if self._is_problem(result):
                    problems[name] = result
            cpu_s += time.thread_time() - began_s
        self._results = results
        self._problems = problems
        self._overdue_s = self._next_overdue_s
        return cpu_s

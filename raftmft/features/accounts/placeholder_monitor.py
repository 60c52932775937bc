"""Reports the stored accounts, rules and pull jobs that have a placeholder which is taken literally.

New ones are refused, so the items are searched only at the start, after a plan, which may restore an export, and
after each change while there are any.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

import trio

from raftmft.core import commands as c
from raftmft.features.base import FeatureKinds
from raftmft.node.api.attention import AttentionEntry, command_for
from raftmft.node.api.checks import MIN_PAUSE_S, PAUSE_FACTOR
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.text.display import counted

_REPAIRS = (c.Arrange, c.UserRename, c.RuleSet, c.PullJobSet, c.PullJobRemove)


class PlaceholderMonitor:
    """Keeps the result of the last search. `run` must be running."""

    def __init__(self, state: ReplicatedState, features: FeatureKinds) -> None:
        self._state = state
        self._features = features
        self._found: dict[tuple[str, str], str] = {}
        self._is_searching = False
        self._changed = trio.Event()
        state.subscribe(lambda *_: self._changed.set(), (c.PlanStep,))
        state.subscribe(self._note_repair, _REPAIRS)
        state.on_installed(lambda: self._changed.set())

    def _note_repair(self, *_: object) -> None:
        if self._found or self._is_searching:
            self._changed.set()

    async def run(self) -> None:
        """Searches until cancelled."""
        while True:
            self._changed = trio.Event()
            self._is_searching = True
            self._found, cpu_s = await read_view(self._state.machine.path, self._search)
            self._is_searching = False
            note_run()
            await trio.sleep(max(MIN_PAUSE_S, PAUSE_FACTOR * cpu_s))
            await self._changed.wait()

    def _search(self, view: ConfigView) -> tuple[dict[tuple[str, str], str], float]:
        began_s = time.thread_time()
        found = {(kind, name): line for one in self._features for kind, name, line in one.stored_placeholders(view)}
        return found, time.thread_time() - began_s

    def attention(self) -> Iterator[AttentionEntry]:
        """Yields an entry that describes the first item, and counts the others."""
        if self._found:
            (kind, name), line = next(iter(self._found.items()))
            others = len(self._found) - 1
            more = f" {counted(others, 'other item has', 'other items have')} such a placeholder too." if others else ""
            text = f"The {kind} {name} has a mistaken placeholder: {line}.{more}"
            yield AttentionEntry("literal-placeholders", len(self._found), text, command_for(f"{kind} show", name))

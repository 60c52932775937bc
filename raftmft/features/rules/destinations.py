"""What administrators see of destinations that are down or paused."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.backlog import EventGroup, by_rule
from raftmft.core.rules.destinations.health import Destination
from raftmft.core.rules.destinations.names import CONNECTION, label_of
from raftmft.core.rules.events import WAITING
from raftmft.node.api.attention import MAX_NAMED, AttentionEntry, clipped_error, command_for, named, only
from raftmft.text.ages import age_text
from raftmft.text.display import counted

RETRYING = "retrying-events"
PAUSED = "paused-connections"


def hold_text(machine: Machine, action: dict[str, Any], now_ms: int) -> str:
    """Returns the remark of `rule test` for an action that would have to wait, or ""."""
    store = machine.events.destinations
    one = store.get((target := store.resolve(action)).name)
    if one.is_paused(now_ms):
        return " (it would wait, because the connection is paused)"
    is_held = one.needs_attention and one.holds(target.subject, now_ms)
    return " (it would wait, because the destination is down)" if is_held else ""


class HeldDestinations:
    """The destinations that are paused, and those that are down while events wait for them, longest outage first."""

    def __init__(self, machine: Machine, now_ms: int, groups: Iterable[EventGroup]) -> None:
        self._store = machine.events.destinations
        self._now_ms = now_ms
        self._waiting = [group for group in groups if group.state == WAITING]
        awaited = {name for group in self._waiting for name in group.destinations}
        troubled = sorted(self._store.troubled(), key=lambda one: one.since_ms)
        self.paused = [one for one in troubled if one.is_paused(now_ms)]
        self.down = [
            one for one in troubled if one.needs_attention and not one.is_paused(now_ms) and one.name in awaited
        ]
        self.names = {one.name for one in (*self.paused, *self.down)}

    def waiting(self, destinations: list[Destination]) -> Counter[str]:
        """Returns the number of events that they hold up, by rule."""
        names = {one.name for one in destinations}
        return by_rule(group for group in self._waiting if group.waits_for(names))

    def entries(self, retrying: Counter[str]) -> Iterator[AttentionEntry]:
        """Yields at most one entry of each kind. Scripts know an outage as RETRYING, so that includes `retrying`."""
        if self.down:
            first = self.down[0]
            name = first.name.removeprefix(CONNECTION) if first.name.startswith(CONNECTION) else ""
            remedy = f"{command_for('connection test', name)} succeeds" if name else "you run raftmft event retry"
            probe = f"The next probe is at {iso(self._store.next_probe_ms(first, self._now_ms))}, or when {remedy}."
            sentences = [self._outage(first), probe, *map(self._outage, self.down[1:MAX_NAMED])]
            if others := self.down[MAX_NAMED:]:
                sentences.append(f"{counted(len(others), 'other is', 'others are')} down; {self._queue(others)}.")
            if count := retrying.total():
                sentences.append(
                    f"{counted(count, 'event')} of {named('rule', retrying)} "
                    f"{'keeps' if count == 1 else 'keep'} failing for another reason."
                )
            rules = self.waiting(self.down) + retrying
            outage = "outage" if len(self.down) == 1 else "first outage"
            yield AttentionEntry(
                RETRYING,
                rules.total(),
                f"{' '.join(sentences)} Last error of the {outage}: {clipped_error(first.error)}",
                command_for("connection show", name)
                if name and len(self.down) == 1 and not count
                else "raftmft event list --waiting",
                only(rules),
            )
        if self.paused:
            names = [one.name.removeprefix(CONNECTION) for one in self.paused]
            first = min(self.paused, key=lambda one: one.paused_ms)
            name = only(names)
            end = f", until {iso(first.resume_ms)}" if name and first.resume_ms else ""
            each = "" if name else f" ({self._shares(self.paused)})"
            yield AttentionEntry(
                PAUSED,
                len(names),
                f"The {named('connection', names)} "
                f"{'has been paused for' if name else 'have been paused for up to'} "
                f"{self._age(first.paused_ms)}{end}; {self._queue(self.paused)}{each}.",
                command_for("connection resume", name) if name else "raftmft connection list",
                name,
            )

    def _age(self, since_ms: int) -> str:
        return age_text(max(0, self._now_ms - since_ms) // 1000)

    def _outage(self, one: Destination) -> str:
        label = label_of(one.name).removeprefix("the ")
        return f"The {label} is down (for {self._age(one.since_ms)}); {self._queue([one])}."

    def _queue(self, destinations: list[Destination]) -> str:
        return f"{counted(self._count(destinations), 'event is', 'events are')} waiting"

    def _shares(self, destinations: list[Destination]) -> str:
        shown = sorted(destinations)[:MAX_NAMED]
        return ", ".join(f"{self._count([one])} for {one.name.removeprefix(CONNECTION)}" for one in shown)

    def _count(self, destinations: list[Destination]) -> int:
        names = {one.name for one in destinations}
        return sum(group.events for group in self._waiting if not names.isdisjoint(group.destinations))

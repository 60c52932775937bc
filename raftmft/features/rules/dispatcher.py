"""Decides which of this member's events run now, so that no destination delays another (core/rules/destinations/).

The events of one rule for one destination form a queue, to which the rule's `parallel` applies. The rules of a
destination take turns. An event that may not run has no task, and only the head of its queue is ever read.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.rules.commands import EventsFollow
from raftmft.core.rules.destinations.commands import DestinationReport, EventsExpire, EventsRoute
from raftmft.core.rules.destinations.health import BROKEN, REACHED, REFUSED, UNREACHABLE, Destination
from raftmft.core.rules.destinations.names import CLUSTER_MAIL, ActionTarget, is_mail_account
from raftmft.core.rules.events import MAX_RETRIED, Event
from raftmft.core.rules.store import MAIL
from raftmft.errors import RaftmftError
from raftmft.node.egress.asyncio_bridge import MAX_END_S
from raftmft.node.egress.errors import Failed
from raftmft.node.egress.keep_alive import IDLE_S
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState

MAX_LOCAL = 128
DEFAULT_LIMIT = 32
"""Of one destination, unless a rule's `parallel` is higher."""

# Separate capacities, so that destinations that hang cannot take the first slot of one that works.
MAX_FIRST = 256
MAX_FURTHER = 128
MAX_PROBES = 64

MAX_COMMANDS = 16
LOGIN_PROVEN_S = 5.0
DRAIN_CHECK_S = 0.25
SILENT_S = 90
"""A push without progress is reported after this time. It continues, because the partner may only be slow."""
RULES_PER_S = 2000
"""If more rules than this have waiting events, they are checked for due retries less often than every second."""


@dataclass(slots=True)
class Slot:
    """The permission for one attempt, and what that has found out about its destination."""

    event: Event
    target: ActionTarget
    capacity: str
    on_connected: Callable[[], None]
    is_connected: bool = False
    began: int = 0
    failure: Exception | None = None
    concerns_only_user: bool = False
    progressed_at: float = math.inf
    followers: Sequence[int] = ()

    def progressed(self) -> None:
        """Implements `ActionJob.progressed`."""
        self.progressed_at = trio.current_time()

    def connected(self) -> None:
        """Implements `ActionJob.connected`."""
        self.is_connected = True
        self.on_connected()

    @property
    def result(self) -> str:
        """One of RESULTS, or "" if the attempt says nothing about the destination."""
        if isinstance(self.failure, Failed) and self.failure.unavailable:
            return REFUSED if self.failure.login_refused else BROKEN if self.is_connected else UNREACHABLE
        return REACHED if self.is_connected else ""


@dataclass(slots=True)
class _Queues:
    """The work for one destination. `rules` may have due events, and are in the order of their turns."""

    rules: dict[str, None] = field(default_factory=dict)
    slots: list[Slot] = field(default_factory=list)
    is_committing: bool = False
    connected_at: float = -math.inf


class Dispatcher:
    """Calls `deliver` for each attempt. `available` returns the members that can take work, or raises RaftmftError."""

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        epoch: Epoch,
        deliver: Callable[[Slot], Awaitable[None]],
        available: Callable[[], Sequence[str]],
    ) -> None:
        self._me = me
        self._machine = state.machine
        self._epoch = epoch
        self._deliver = deliver
        self._available = available
        self._events = state.machine.events
        self._store = state.machine.events.destinations
        self._queues: dict[str, _Queues] = {}
        """By destination. The cluster's own messages have the key MAIL until they have a destination."""
        self._busy: dict[int, Slot] = {}
        self._used: Counter[str] = Counter()
        self._changed_rules: set[str] = set()
        self._changed: set[str] = set()
        self._outdated: set[str] = set()
        """The rules that may have events under a former version, other than those in `_following`."""
        self._following: set[str] = set()
        self._serves_until = -math.inf
        self._wake = trio.Event()
        state.subscribe(self._applied)
        state.on_installed(lambda: self._wake.set())

    async def run(self, every_s: float, on_silent: Callable[[set[str]], None]) -> None:
        """Starts due events until cancelled. Checks after each relevant commit, and regularly while events wait."""
        self._every_s = every_s
        all_at = 0.0
        walk = Walk()
        async with trio.open_nursery() as self._nursery:
            while True:
                self._wake = trio.Event()
                rules = self._changed_rules
                self._changed_rules = set()
                if is_regular := trio.current_time() >= all_at:
                    rules |= {name async for name in walk.over(self._events.waiting_rules(self._me), 4)}
                    all_at = trio.current_time() + max(every_s, len(rules) / RULES_PER_S)
                    self._changed.update(self._queues)
                    self._outdated |= rules
                async for rule in walk.over(list(self._outdated), QUERY_COST):
                    self._begin_following(rule)
                async for rule in walk.over(rules, QUERY_COST):
                    for name in self._store.queues(self._me, rule):
                        key = MAIL if rule == MAIL and not name else name
                        self._queues.setdefault(key, _Queues()).rules.setdefault(rule)
                        self._changed.add(key)
                keys = self._changed
                self._changed = set()
                async for key in walk.over(keys & self._queues.keys(), QUERY_COST):
                    await self._serve(key, walk, is_regular)
                silent_at = trio.current_time() - SILENT_S
                on_silent({slot.target.name for slot in self._busy.values() if slot.progressed_at < silent_at})
                is_owner = self._busy or (self._machine.rules.may_have_work and self._me in self._events.owners())
                with trio.move_on_at(all_at if is_owner else math.inf):
                    await self._wake.wait()

    def confirm(self, slot: Slot) -> bool:
        """Returns whether the attempt may begin. Call this after a barrier."""
        one = self._store.get(slot.target.name)
        slot.began = self._machine.applied
        return (
            one.member in ("", self._me)
            and self._machine.following.may_start(slot.event)
            and not one.holds(slot.target.subject, now_ms())
            and (slot.capacity == "probe" or not one.is_down_for(slot.target.subject))
        )

    def reserve(self, slot: Slot, followers: Sequence[int]) -> None:
        """Keeps further events from starting until the slot is free, because it is going to perform them."""
        slot.followers = [number for number in followers if number not in self._busy]
        self._busy |= dict.fromkeys(slot.followers, slot)

    def report(self, slot: Slot, error: str) -> DestinationReport | None:
        """Returns the command that records an attempt's finding, unless it changes nothing."""
        if not (name := slot.target.name) or not slot.result:
            return None
        one = self._store.get(name)
        needs_member = self._store.needs_member(slot.target)
        if slot.result == REACHED:
            is_news = one.reached(now_ms(), needs_member=needs_member) != one
            return DestinationReport(name, REACHED, slot.began, needs_member=needs_member) if is_news else None
        heir = self._next_member() if self.may_move(slot) else ""
        result = self._store.refusal(slot.target) if slot.result == REFUSED else slot.result
        if slot.result == REFUSED:
            name = slot.target.own_name or name
        file = slot.event.id if slot.event.rule == MAIL else slot.event.facts["index"]  # one entry queues many messages
        return DestinationReport(name, result, slot.began, error, heir, file, slot.target.subject)

    def may_move(self, slot: Slot) -> bool:
        """Whether another member may take the destination. It must not add its sessions to those that are open here."""
        return not self._store.needs_member(slot.target) or len(self._queues[slot.target.name].slots) == 1

    def _members(self) -> list[str]:
        with suppress(RaftmftError):
            return sorted(self._available()) or [self._me]
        return [self._me]

    def _is_draining(self) -> bool:
        """Finding that out costs as much as a commit, so a negative answer serves the next few events."""
        if trio.current_time() < self._serves_until:
            return False
        if self._me not in self._members():
            return True
        self._serves_until = trio.current_time() + DRAIN_CHECK_S
        return False

    def _next_member(self) -> str:
        return min(self._members(), key=lambda member: member <= self._me)

    async def _serve(self, key: str, walk: Walk, is_regular: bool) -> None:
        queues = self._queues[key]
        name = "" if key == MAIL else key
        one = self._store.get(name)
        if not is_regular and one.holds(0, now_ms()):
            return
        turns = list(queues.rules)
        if one.rule in queues.rules:
            turns.insert(0, one.rule)
        if MAIL in queues.rules and self._urgent(MAIL, name):
            turns.insert(0, MAIL)
        for rule in turns:
            await walk.charge(QUERY_COST)
            if queues.is_committing:
                break
            if (has_started := self._start_next(key, rule, self._store.get(name))) is None and not is_regular:
                break
            if has_started:
                queues.rules[rule] = queues.rules.pop(rule, None)
                turns.append(rule)
        if not (queues.rules or queues.slots or queues.is_committing):
            del self._queues[key]

    def _start_next(self, key: str, rule: str, one: Destination) -> bool | None:
        """Returns whether an event of the rule was started, or None if the destination has no free slot."""
        queues = self._queues[key]
        now = now_ms()
        if one.is_paused(now):
            return None
        running = sum(slot.event.rule == rule for slot in queues.slots)
        urgent = self._urgent(rule, one.name)
        due = urgent or self._due(rule, one.name, running + 1)
        if not due or not (event := self._events.get(due[0])) or not (current := self._machine.rules.of_events(rule)):
            queues.rules.pop(rule, None)
            return False
        if not self._machine.following.may_start(event):
            self._begin_following(rule)
            queues.rules.pop(rule, None)
            return False
        if (
            event.lane
            and self._events.order.is_by_sender(rule)
            and any((other.event.rule, other.event.lane) == (rule, event.lane) for other in self._busy.values())
        ):
            return False  # it has displaced an event whose attempt has not ended
        target = self._store.target(event.version, event.routed_step, event.facts)
        if not running and self._machine.outages.expired(self._me, rule, one, now):
            self._begin_commit(key, rule, EventsExpire(self._me, rule, one.name))
        elif target.name != one.name or (one.member != self._me and (one.member or self._store.needs_member(target))):
            if not one.is_down_for(target.subject) or target.name != one.name:
                self._begin_commit(key, rule, EventsRoute(self._me, urgent or self._due(rule, one.name, MAX_RETRIED)))
            elif urgent or not self._events.due(one.member, rule, now, 1, one.name):  # a probe needs only one event
                self._begin_commit(key, rule, EventsRoute(self._me, due[:1]))
        elif not one.holds(target.subject, now) and running < current.spec["parallel"] + bool(urgent):
            if one.member and self._store.has_login(target) and self._is_draining():
                if not queues.slots:
                    self._begin_commit(key, rule, EventsRoute(self._me, due[:1], self._next_member()))
                return None
            if not (capacity := self._free_capacity(key, one, target, current.spec["parallel"], bool(urgent))):
                return False if one.subjects else None
            slot = Slot(event, target, capacity, lambda: self._connected(key))
            queues.slots.append(slot)
            self._busy[event.id] = slot
            self._used[capacity] += 1
            self._nursery.start_soon(self._attempt, key, slot)
            return True
        return False

    def _due(self, rule: str, name: str, limit: int) -> tuple[int, ...]:
        due = self._events.due(self._me, rule, now_ms(), limit, name)
        return tuple(number for number in due if number not in self._busy)

    def _urgent(self, rule: str, name: str) -> tuple[int, ...]:
        due = self._store.urgent(self._me, name, now_ms()) if rule == MAIL else ()
        return tuple(number for number in due if number not in self._busy)

    def _free_capacity(self, key: str, one: Destination, target: ActionTarget, parallel: int, is_urgent: bool) -> str:
        """Returns the capacity that another attempt would use, or "" if it must wait."""
        queues = self._queues[key]
        slots = queues.slots
        if not one.name:
            return "own" if len(slots) < MAX_LOCAL else ""
        if one.is_down_for(target.subject):
            return "probe" if not slots and (self._used["probe"] < MAX_PROBES or key == CLUSTER_MAIL) else ""
        if len(slots) >= (1 if one.refusals else (self._store.limit(key) or max(DEFAULT_LIMIT, parallel)) + is_urgent):
            return ""
        # Except for AS2, pushes keep their sessions, so they lose little by always logging in one at a time.
        is_proven = trio.current_time() < queues.connected_at + LOGIN_PROVEN_S
        if (
            not all(slot.is_connected for slot in slots)
            and self._store.has_login(target)
            and not (is_proven and (not target.is_push or self._store.as2_partner(key)))
        ):
            return ""
        if key == CLUSTER_MAIL:
            return "own"
        capacity, most = ("further", MAX_FURTHER) if slots else ("first", MAX_FIRST)
        return capacity if self._used[capacity] < most else ""

    async def _attempt(self, key: str, slot: Slot) -> None:
        try:
            await self._deliver(slot)
        finally:
            self._queues[key].slots.remove(slot)
            for number in (slot.event.id, *slot.followers):
                del self._busy[number]
            self._used[slot.capacity] -= 1
            self._changed.add(key)
            self._wake_for(slot.event.rule)

    def _begin_commit(self, key: str, rule: str, command: EventsRoute | EventsExpire) -> None:
        if self._used["command"] < MAX_COMMANDS:
            self._used["command"] += 1
            self._queues[key].is_committing = True
            self._nursery.start_soon(self._commit, key, rule, command)

    async def _commit(self, key: str, rule: str, command: EventsRoute | EventsExpire) -> None:
        """No event of the destination starts meanwhile, because the command may take it away."""
        try:
            if isinstance(command, EventsRoute) and command.heir and is_mail_account(key):
                await trio.sleep(IDLE_S + MAX_END_S)  # the heir must not add its sessions to our idle ones
            value = await self._epoch.value(command)
            if value.get("events") == 0:  # the leader's clock is behind ours
                await trio.sleep(self._every_s)
        except RaftmftError:
            await trio.sleep(self._every_s)
        finally:
            self._used["command"] -= 1
            self._queues[key].is_committing = False
            self._changed.add(key)
            self._wake_for(rule)

    def _begin_following(self, rule: str) -> None:
        """Moves the events that are not running to the current version of their rule, wherever they wait."""
        self._outdated.discard(rule)
        if rule in self._following or len(self._following) >= MAX_COMMANDS:
            return
        outdated = self._machine.following.outdated(self._me, rule, now_ms(), MAX_RETRIED + len(self._busy))
        if idle := tuple(number for number in outdated if number not in self._busy)[:MAX_RETRIED]:
            self._following.add(rule)
            self._nursery.start_soon(self._follow, rule, EventsFollow(self._me, idle))

    async def _follow(self, rule: str, command: EventsFollow) -> None:
        """None of these events starts meanwhile, because they are outdated."""
        try:
            await self._epoch.value(command)
        except RaftmftError:
            await trio.sleep(self._every_s)
        finally:
            self._following.discard(rule)
            self._outdated.add(rule)
            self._wake_for(rule)

    def _connected(self, key: str) -> None:
        if (queues := self._queues.get(key)) is not None:
            queues.connected_at = trio.current_time()
            if queues.rules:
                self._changed.add(key)
                self._wake.set()

    def _applied(self, *_: object) -> None:
        stirred = self._events.stirred
        while stirred:
            member, rule = stirred.pop()
            if member == self._me and rule:
                self._wake_for(rule)
            elif member == self._me and not self._busy:  # the regular checks may have stopped
                self._wake.set()

    def _wake_for(self, rule: str) -> None:
        self._changed_rules.add(rule)
        self._wake.set()

"""Applies the commands for destinations, and lets an administrator's changes end their delays."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from raftmft.core.as2.commands import As2ProfileSet
from raftmft.core.audit.formats import iso
from raftmft.core.command import RELEASE_0_6, Command, Handlers, TypedHandlers
from raftmft.core.connections.commands import ConnectionSet, ConnectionUsed, PushHandOver
from raftmft.core.connections.store import missing
from raftmft.core.mail.commands import MailServerSet
from raftmft.core.outcome import Code
from raftmft.core.rules.commands import EventAttempt, EventRetry, EventsTake, RuleSet
from raftmft.core.rules.destinations.commands import ConnectionPause, DestinationReport, EventsExpire, EventsRoute
from raftmft.core.rules.destinations.health import BROKEN, KEY_REFUSED, REACHED, REFUSED, RESULTS, Destination
from raftmft.core.rules.destinations.names import CLUSTER_MAIL, CONNECTION, MDN_URL, label_of
from raftmft.core.rules.destinations.store import QUEUE, WAITING_FOR
from raftmft.core.rules.events import AT_ONCE, MAX_DELAY_MS, MAX_RETRIED, WAITING, Event
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_EXPIRED = 100
MAX_PAUSE_MS = 366 * 86_400_000
SAME_RETRY_MS = 10_000
"""Full pages of EventRetry that follow each other within this time cause only one probe."""
Value = dict[str, Any]


def retry_period_ms(attempts: int) -> int:
    """Returns the average time from the first to the last of so many attempts (node/runtime/backoff.py)."""
    growing = [delay for delay in (2000 << count for count in range(min(attempts - 1, 20))) if delay < MAX_DELAY_MS]
    return (sum(growing) + (attempts - 1 - len(growing)) * MAX_DELAY_MS) * 3 // 4


class DestinationHandlers:
    """Records outages and pauses."""

    def __init__(self, context: Context, rules: RulesDomain) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._attempts = rules.attempts
        self._events = rules.events
        self._registry = rules.registry
        self._store = rules.events.destinations
        self.handlers: Handlers = {
            DestinationReport: self._report,
            EventsRoute: self._route,
            EventsExpire: self._expire,
            ConnectionPause: self._pause,
        }

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers of the commands that change, test, retry or hand over a destination."""
        hooks: dict[type[Command], Callable[[Any], None]] = {
            ConnectionSet: self._connection_set,
            ConnectionUsed: self._connection_tested,
            RuleSet: self._rule_set,
            MailServerSet: lambda _: self._hasten(CLUSTER_MAIL),
            EventRetry: self._retried,
            EventsTake: self._taken,
            PushHandOver: self._handed_over,
            As2ProfileSet: lambda command: self._hasten(MDN_URL + command.name),
        }
        return {kind: partial(self._followed, inner[kind], hook) for kind, hook in hooks.items()}

    def expired(self, member: str, rule: str, one: Destination, now_ms: int) -> Event | None:
        """Returns an event that has waited for a destination for as long as its own attempts would have taken.

        A probe must have failed after that time, except after a refused login, whose next probe may be a day away.
        """
        known_ms = now_ms if one.result == REFUSED else one.failed_ms
        for least_ms in (0, 1) if one.failures and not one.is_paused(now_ms) else ():  # new events, and former probes
            rows = self._store.rows(
                f"SELECT id FROM {QUEUE} AND destination = ?3 AND due_ms >= ?4 AND due_ms < ?5 "
                "ORDER BY due_ms, id LIMIT 1",
                member,
                rule,
                one.name,
                least_ms,
                known_ms,
            )
            if rows and (event := self._events.get(rows[0][0])) is not None:
                period_ms = retry_period_ms(self._registry.spec_of(event.version)["attempts"])
                if max(
                    one.since_ms, one.counted_ms, one.resume_ms, event.facts["time"]
                ) + period_ms <= known_ms and one.holds(
                    self._store.target(event.version, event.step, event.facts).subject, now_ms
                ):
                    return event
        return None

    def blocker(self, event: Event, now_ms: int) -> str:
        """Describes the disabled rule, the pause or the outage for which an event waits, or returns ""."""
        if event.state == WAITING and self._registry.is_disabled(event.rule):
            return f"rule {event.rule}, which is disabled"
        one = self._store.get(event.destination if event.state == WAITING else "")
        if one.is_paused(now_ms):
            return f"{one.name}, which is paused" + (f" until {iso(one.resume_ms)}" if one.resume_ms else "")
        if one.failures and one.is_down_for(self._store.target(event.version, event.step, event.facts).subject):
            return f"{label_of(one.name)}, which is down: {one.error}"
        return ""

    def cause(self, event: Event, now_ms: int) -> str:
        """Says why an unfinished event is not done, or returns "" if it only awaits its turn."""
        blocker = self.blocker(event, now_ms) or self._events.blocker(event)
        return f"waits for {blocker}" if blocker else event.error

    # --- apply ---------------------------------------------------------------------------------------------------
    def _report(self, command: DestinationReport) -> Value:
        before = self._store.get(command.name)
        state = self._state
        known = (*RESULTS, KEY_REFUSED) if self._settings.level >= RELEASE_0_6 else RESULTS
        if command.result not in known or not command.name:
            raise Refuse(Code.INVALID, "the report about a destination is malformed")
        if command.result == REACHED:
            after = before.reached(state.stamp_ms, needs_member=command.needs_member)
        elif command.began < before.changed:
            return {}
        else:
            after = before.failed(command.result, command.file, command.subject, state.stamp_ms)
            if after.failures:
                after = after._replace(
                    member=command.heir or after.member, changed=state.index, error=clipped(command.error, 300)
                )
            elif command.result == BROKEN:
                after = after._replace(counted_ms=state.stamp_ms)
        self._store.put(after)
        return {}

    def _route(self, command: EventsRoute) -> Value:
        for event in map(self._events.get, command.events[:MAX_RETRIED]):
            if event is not None and (event.member, event.state) == (command.member, WAITING):
                if command.heir:
                    self._store.hand_over(event.destination, event.member, command.heir)
                self._events.route(event)
        return {}

    def _expire(self, command: EventsExpire) -> Value:
        one = self._store.get(command.destination)
        count = 0
        while count < MAX_EXPIRED and (event := self.expired(command.member, command.rule, one, self._state.stamp_ms)):
            error = f"{label_of(one.name)} has been down since {iso(one.since_ms)}: {one.error}"
            self._attempts.apply(EventAttempt(event.id, event.turn, error, answer=error))
            count += 1
        return {"events": count}

    def _pause(self, command: ConnectionPause) -> Value:
        if not self._store.rows("SELECT 1 FROM connections WHERE name = ?", command.name):
            raise Refuse(Code.NOT_FOUND, missing(command.name))
        one = self._store.of_connection(command.name)
        now_ms = self._state.stamp_ms
        if command.is_paused:
            resume_ms = now_ms + min(command.duration_ms, MAX_PAUSE_MS) if command.duration_ms > 0 else 0
            self._store.put(
                one._replace(
                    paused_ms=one.paused_ms if one.is_paused(now_ms) else now_ms,
                    resume_ms=resume_ms,
                    paused_by=clipped(command.actor),
                )
            )
            text = f"pause {command.name}: until {iso(resume_ms) if resume_ms else 'it is resumed'}"
        else:
            self._store.put(one._replace(paused_ms=0, resume_ms=0, paused_by="", counted_ms=now_ms))
            text = f"resume {command.name}"
        self._hasten(one.name)  # also for a pause, so that a probe follows its end
        self._audit.admin(f"connection {text}", actor=command.actor)
        return {}

    def _followed(self, handler: Callable[[Any], Value], hook: Callable[[Any], None], command: Any) -> Value:
        value = handler(command)
        if self._store.exist:
            hook(command)
        return value

    def _hasten(self, name: str, rule: str = "") -> None:
        """Allows a probe now, and ends the own delays of the events that have failed at the destination."""
        if (one := self._store.get(name)) != Destination(name):
            self._store.put(one._replace(retry_ms=0, changed=self._state.index, rule=rule))
        if one.failures or (not rule and (name == CLUSTER_MAIL or self._settings.level >= RELEASE_0_6)):
            self._store.rows(
                f"UPDATE events SET due_ms = 0 WHERE id IN (SELECT id FROM {WAITING_FOR} ? AND "
                "attempts > 0 ORDER BY attempts, id LIMIT ?)",
                name,
                MAX_RETRIED,
            )

    def _connection_set(self, command: ConnectionSet) -> None:
        self._hasten(CONNECTION + command.name)
        if partner := self._store.as2_partner(CONNECTION + command.name):  # its MDNs may use this login
            self._hasten(MDN_URL + partner)
        if not command.spec:
            self._store.rows("DELETE FROM destinations WHERE name = ?", CONNECTION + command.name)

    def _connection_tested(self, command: ConnectionUsed) -> None:
        if command.error:
            return
        self._hasten(name := CONNECTION + command.name)
        if self._settings.level >= RELEASE_0_6:
            if partner := self._store.as2_partner(name):
                self._hasten(MDN_URL + partner)
            # The partner may accept logins only from the member that has tested it.
            for (member,) in self._store.rows("SELECT id FROM members WHERE name = ?", command.member):
                self._store.rows("UPDATE destinations SET member = ? WHERE name = ? AND failures > 0", member, name)

    def _rule_set(self, command: RuleSet) -> None:
        spec = self._registry.spec_of(self._state.index) if command.spec else {}
        for action in (*spec.get("actions", ()), *spec.get("on_failure", ())):
            target = self._store.resolve(action)
            has_the_password = target.has_login and not target.own_name
            if has_the_password or self._store.get(target.name).result != REFUSED:
                self._hasten(target.name, command.name)

    def _retried(self, command: EventRetry) -> None:
        now_ms = self._state.stamp_ms
        events = [event for event in map(self._events.get, command.events) if event and event.state == WAITING]
        for name, rule in {event.destination: event.rule for event in events}.items():
            if (one := self._store.get(name)).failures:
                if len(command.events) < MAX_RETRIED or abs(now_ms - one.counted_ms) > SAME_RETRY_MS:
                    one = one._replace(retry_ms=0, changed=self._state.index, rule=rule)
                self._store.put(one._replace(counted_ms=now_ms))

    def _taken(self, command: EventsTake) -> None:
        rows = self._store.rows(
            "SELECT name FROM destinations WHERE member = ? ORDER BY name LIMIT ?", command.member, AT_ONCE
        )
        for at, (name,) in enumerate(rows if command.heirs else ()):
            self._store.hand_over(name, command.member, command.heirs[at % len(command.heirs)])

    def _handed_over(self, command: PushHandOver) -> None:
        if (event := self._events.get(command.event)) is None:
            return
        one = self._store.get(event.destination)
        if (
            one.member in ("", command.member)
            and not one.failures
            and self._store.rows(
                "SELECT 1 FROM local_failures WHERE service = ? AND member = ?", one.name, command.member
            )
        ):
            self._store.put(one._replace(member=command.heir, failed_ms=self._state.stamp_ms))  # for KEEP_MEMBER_MS
        else:
            self._store.hand_over(one.name, command.member, command.heir)

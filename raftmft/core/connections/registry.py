"""Adds, changes and removes connections, and keeps those that are needed."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from raftmft.core.command import PULL_JOBS, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6, Handlers, TypedHandlers
from raftmft.core.connections import rule_references
from raftmft.core.connections.commands import ConnectionSet, ConnectionUsed, PushHandOver
from raftmft.core.connections.store import (
    ConnectionReference,
    ConnectionStore,
    StoredConnection,
    leads_elsewhere,
    missing,
    only_sends,
)
from raftmft.core.identity.access.fields import MAX_TEXT
from raftmft.core.lookups import Lookup, scope_of
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.rules.commands import EventAttempt, RuleSet
from raftmft.core.rules.events import WAITING
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_CONNECTIONS = 100_000
MAX_CONNECTIONS_BELOW_13 = 5000
MAX_ERROR_CHARS = 500
MAX_NAMED_REFERENCES = 5
MAX_VALUE_CHARS = 1000
"""Certificates and longer values are audited as their length and hash."""


class Connections(ConnectionStore):
    """The domain of connections."""

    def __init__(self, context: Context, rules: RulesDomain) -> None:
        super().__init__(context.state, context.settings)
        self._audit = context.audit
        self._rules = rules
        self.lookup = Lookup(context.state, context.settings, "push", partial(rule_references.indexed_versions, self))
        self.jobs_using: Callable[[str], list[str]] = lambda name: []
        """Returns the sorted names of the pull jobs that need a connection."""
        self.on_redirect: Callable[[StoredConnection], None] = lambda before: None
        """Called with the previous version of a connection that gets another server, user or directory."""
        self.on_success: Callable[[str], None] = lambda name: None
        self.handlers: Handlers = {ConnectionSet: self._set, ConnectionUsed: self._used, PushHandOver: self._hand_over}

    def references(self, name: str) -> list[ConnectionReference]:
        """Returns what needs a connection."""
        versions = list(map(int, self.lookup.names(scope_of(name))))
        return [
            *rule_references.of_versions(self, name, versions),
            *(ConnectionReference(name, "job", job) for job in self.jobs_using(name)),
        ]

    def require(self, name: str) -> StoredConnection:
        """Returns a connection. Raises Refuse if it does not exist."""
        if (connection := self.get(name)) is None:
            raise Refuse(Code.NOT_FOUND, missing(name))
        return connection

    # --- apply ---------------------------------------------------------------------------------------------------
    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers of rules, to refuse a rule whose connection is missing, and to record each attempt at a
        push as a use, which therefore costs no entry of its own.
        """
        rules = self._rules
        set_rule = inner[RuleSet]
        record_attempt = inner[EventAttempt]

        def checked(command: RuleSet) -> dict[str, Any]:
            value = set_rule(command)  # first, because it refuses a malformed rule
            if command.spec and self._settings.level >= PULL_JOBS:
                for name in rule_references.connections_of(json.loads(command.spec)):
                    self.require(name)
                self.lookup.put(str(self._state.index), rule_references.keys_of(command.spec))
            return value

        def noted(command: EventAttempt) -> dict[str, Any]:
            is_push = self._settings.level >= PULL_JOBS and command.action.startswith("push")
            if is_push and (event := rules.events.get(command.event)) is not None and event.state == WAITING:
                action = rules.registry.spec_of(event.version)["actions"][event.step]
                if name := rule_references.connection_of(action):
                    error = command.error and (command.answer or "the push failed")  # `answer` has no secrets
                    self.note_use(name, f"rule {event.rule}", event.member, error)
            return record_attempt(command)  # if this refuses, the use is rolled back

        rules.waits.report = noted
        return {RuleSet: checked, EventAttempt: noted}

    def _hand_over(self, command: PushHandOver) -> dict[str, Any]:
        events = self._rules.events
        event = events.in_turn(command.event, command.turn)
        if event.member != command.member or not self.rows("SELECT 1 FROM members WHERE id = ?", command.heir):
            raise Refuse(Code.STALE_COMMAND, "the event has another owner, or the member was removed")
        self._state.db.execute("UPDATE events SET member = ? WHERE id = ?", (command.heir, event.id))
        events.stirred.add((command.heir, event.rule))
        return {}

    def note_use(self, name: str, purpose: str, member: str, error: str = "") -> None:
        """Records the latest use of a connection, if it exists. `error` must not contain secrets."""
        self._state.db.execute(
            "INSERT OR REPLACE INTO connection_uses SELECT name, ?, ?, ?, ? FROM connections WHERE name = ?",
            (self._state.now_ms, clipped(purpose), clipped(member), clipped(error, MAX_ERROR_CHARS), name),
        )

    def _used(self, command: ConnectionUsed) -> dict[str, Any]:
        if self.rows("SELECT 1 FROM connections WHERE name = ? AND version = ?", command.name, command.version):
            self.note_use(command.name, command.purpose, command.member, command.error)
            if not command.error and self._settings.level >= RELEASE_0_6:
                self.on_success(command.name)
        return {}

    def _set(self, command: ConnectionSet) -> dict[str, Any]:
        name = command.name
        limit = MAX_CONNECTIONS if self._settings.level >= RELEASE_0_4 else MAX_CONNECTIONS_BELOW_13
        before = self.require(name) if command.version or not command.spec else self.get(name)
        if before is not None and before.version != command.version:
            raise (
                Refuse(Code.CONFLICT, f"the connection {name} was changed concurrently; try again")
                if command.version
                else Refuse(Code.EXISTS, f"the connection {name} already exists")
            )
        if before is not None and not command.spec:
            self._remove(before, command.actor)
        elif user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"a connection's name must have {NAME_RULE}")
        elif before is None and self.rows("SELECT count(*) FROM connections")[0][0] >= limit:
            raise Refuse(Code.LIMIT, f"there are already {limit} connections; remove some")
        elif self._settings.level >= RELEASE_0_5 and _parsed(command.spec).get("as2_partner") and self.jobs_using(name):
            raise Refuse(Code.CONFLICT, f"job {self.jobs_using(name)[0]}: {only_sends(name)}")
        else:
            self._audit.admin(_audit_text(command, before), actor=command.actor)
            self._state.db.execute(
                "INSERT OR REPLACE INTO connections VALUES (?,?,?,?,?)",
                (name, self._state.index, self._state.stamp_ms, command.spec, command.sealed),
            )
            if before is not None and leads_elsewhere(before.spec, _parsed(command.spec)):
                self.on_redirect(before)
        self._state.db.execute("DELETE FROM connection_uses WHERE name = ?", (name,))
        return {}

    def _remove(self, connection: StoredConnection, actor: str) -> None:
        if references := self.references(connection.name):
            raise Refuse(Code.CONFLICT, in_use(connection.name, references))
        self._state.db.execute("DELETE FROM connections WHERE name = ?", (connection.name,))
        self._audit.admin(clipped(f"connection remove {connection.name}: {connection.url}", MAX_TEXT), actor=actor)


def in_use(name: str, references: Sequence[ConnectionReference]) -> str:
    """Returns the error message for the removal of a connection that is needed."""
    named = ", ".join(map(str, references[:MAX_NAMED_REFERENCES]))
    more = f" and {len(references) - MAX_NAMED_REFERENCES} more" if len(references) > MAX_NAMED_REFERENCES else ""
    only_events = all(one.kind == rule_references.WAITING_EVENTS for one in references)
    advice = (
        "wait until they are done, or drop them with raftmft event drop"
        if only_events
        else "change or remove what uses it first"
    )
    return f"the connection {name} is used by {named}{more}; {advice}"


def _parsed(text: str) -> dict[str, Any]:
    try:
        spec = json.loads(text)
        json.dumps(spec, ensure_ascii=False).encode()
        if isinstance(spec["url"], str):
            return dict(spec)
    except ValueError, TypeError, KeyError, RecursionError:
        pass
    raise Refuse(Code.INVALID, "the definition of the connection is malformed")


def changes_of(before: dict[str, Any] | None, new: dict[str, Any]) -> list[str]:
    """Describes each changed field for the audit log. `before` is None for a new item."""
    old = before or {}
    # The note comes last, because it may be clipped.
    changed = sorted(
        (field for field in old.keys() | new.keys() if (old.get(field) or "") != (new.get(field) or "")),
        key=lambda field: (field != "url", field == "note", field),
    )
    return [
        f"{field}: {_value(old.get(field))} -> {_value(new.get(field))}" if before else f"{field}={_value(new[field])}"
        for field in changed
    ]


def _audit_text(command: ConnectionSet, before: StoredConnection | None) -> str:
    details = changes_of(before.spec if before else None, _parsed(command.spec))
    if before is not None and before.sealed != command.sealed:
        details.append("secrets replaced")
    verb = "set" if before else "add"
    return clipped(f"connection {verb} {command.name}: {'; '.join(details) or 'nothing changed'}", MAX_TEXT)


def _value(value: Any) -> str:
    text = json.dumps(value, ensure_ascii=False) if value else "none"
    if len(text) <= MAX_VALUE_CHARS and "-----BEGIN" not in text:
        return text
    return f"({len(str(value))} characters, SHA-256 {hashlib.sha256(str(value).encode()).hexdigest()})"

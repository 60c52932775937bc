"""Delegated administration. An administrator with the role `manager` can only manage users in the groups that name it.

Those groups are the manager's *part*. A user belongs to the part only if all of the user's groups do and the user has
no direct grants. Otherwise, the manager could gain access to other folders by setting the user's password.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import WEB_ACCESS, Handler
from raftmft.core.identity.access.catalog import Catalog, missing
from raftmft.core.identity.access.fields import GROUP, USER, Change
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.identity.admins.tokens import MANAGER
from raftmft.core.identity.commands import SessionKill
from raftmft.core.lookups import Key, Lookup, key_of, scope_of
from raftmft.core.outcome import Code
from raftmft.core.settings import Settings
from raftmft.core.state import Refuse, State

_ACTORS = (("admin:", "admins", ""), ("admin token ", "admin_tokens", "token:"))
"""For each kind of actor: its prefix in commands, the table with its role, and its prefix in a group's managers."""


class Managers:
    """Restricts commands according to the actor that they name."""

    def __init__(self, state: State, settings: Settings, catalog: Catalog) -> None:
        self._state, self._catalog = state, catalog
        self.lookup = Lookup(state, settings, GROUP, self._indexed)

    def part_of(self, actor: str) -> set[str] | None:
        """Returns a manager's groups, or None if the actor has another role. A removed actor gets an empty set."""
        for prefix, table, called in _ACTORS:
            if actor.startswith(prefix):
                name = actor.removeprefix(prefix)
                for role, in self._catalog.rows(f"SELECT (SELECT role FROM {table} WHERE name = ?)", name):
                    if role in (MANAGER, None):
                        return self._groups_of(called + name) if role else set()
        return None

    def has(self, part: set[str] | None, user: str) -> bool:
        """Returns whether the user belongs to the part. If `part` is None, every user does."""
        return part is None or (_within(part, self._catalog.groups_of(user)) and not self._catalog.grants(USER, user))

    def guarded(self, handler: Handler) -> Handler:
        """Wraps the handler of a command about one user or session, so that a manager cannot see other parts' users."""
        def guard(command: Any) -> dict[str, Any]:
            if (part := self.part_of(command.actor)) is not None:
                if not isinstance(command, SessionKill):
                    self._require(part, command.name)
                elif not self.has(part, session_of(self._state, command.session).user):
                    raise Refuse(Code.NO_SESSION, "there is no such session")
            return handler(command)
        return guard

    def check(self, part: set[str], change: Change) -> None:
        """Raises Refuse unless a manager of the part may make the change."""
        verb, kind, name, fields = change
        if kind != USER or verb not in ("add", "set", "remove") or fields.keys() & {"grants", "directory"}:
            raise Refuse(Code.PERMISSION, "this needs the role operator: a manager adds, changes and removes users")
        if verb != "add":
            self._require(part, name)
        if fields.get("links") and fields["links"] != self._catalog.terms(USER, name).get("links") and (
                self._catalog.level >= WEB_ACCESS):
            raise Refuse(Code.PERMISSION, "this needs the role operator: a manager cannot allow links")
        if (verb == "add" or "groups" in fields) and not _within(part, fields.get("groups", [])):
            raise Refuse(Code.PERMISSION, "a manager's users are in its groups, and in no others: give some of "
                                          f"{', '.join(sorted(part)) or 'yours, once a group names you'}")

    def index(self, group: str) -> None:
        """Updates the index after a group was changed or removed."""
        if self.lookup.is_replicated:
            self.lookup.put(group, map(key_of, self._catalog.terms(GROUP, group).get("managers", ())))

    def _groups_of(self, manager: str) -> set[str]:
        if self.lookup.is_replicated:
            return set(self.lookup.names(scope_of(manager)))
        return {group for group, keys in self._indexed() if key_of(manager) in keys}

    def _indexed(self) -> list[tuple[str, list[Key]]]:
        rows = self._catalog.rows("SELECT name, fields FROM terms WHERE kind = ? AND instr(fields, 'managers')", GROUP)
        return [(group, list(map(key_of, json.loads(fields).get("managers", ())))) for group, fields in rows]

    def _require(self, part: set[str], user: str) -> None:
        if not self.has(part, user):
            raise Refuse(Code.NO_USER, missing(USER, user))


def _within(part: set[str], groups: list[str]) -> bool:
    return bool(groups) and part.issuperset(groups)

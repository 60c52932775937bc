"""Arrange: changes of users, groups, folders, directories and options, all or none, each with an audit record."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from raftmft.core.audit import AuditWriter
from raftmft.core.commands import ConfigSet, UserRemove
from raftmft.core.names import NAME_RULE, clipped, counted, user_name_problem
from raftmft.core.namespace import Namespace
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.tenant_commands import Arrange, PasswordChange
from raftmft.core.tenants.catalog import COLUMNS
from raftmft.core.tenants.managers import Managers
from raftmft.core.tenants.staging import Staging
from raftmft.core.tenants.terms import (
    DEFAULTS,
    DIRECTORY,
    FOLDER,
    GRANT,
    GROUP,
    MAX_TEXT,
    OPTION,
    SECTIONS,
    USER,
    Change,
    Fields,
    check,
    told,
)
from raftmft.core.users import Users

_OF_ACCOUNT = {*COLUMNS, "keys"}


class Arranging:
    """Applies Arrange and PasswordChange. `set_option` applies ConfigSet."""

    def __init__(self, state: State, namespace: Namespace, users: Users, managers: Managers, staging: Staging,
                 set_option: Callable[[ConfigSet], object], audit: AuditWriter) -> None:
        self._state, self._namespace, self._users, self._managers = state, namespace, users, managers
        self._staging, self._set_option, self._audit = staging, set_option, audit
        self._catalog = namespace.profiles.catalog
        self._ended: list[int] = []

    def arrange(self, command: Arrange) -> dict[str, Any]:
        """Of several changes, a refusal names the one that it is about."""
        changes, part = self._staging.take(command), self._managers.part_of(command.actor)
        self._ended = []
        for change in changes:
            try:
                if part is not None:
                    self._managers.check(part, change)
                self._make(change, command.actor)
            except Refuse as refusal:
                about = f"{clipped(f'{change.kind} {change.name}')}: " if len(changes) > 1 else ""
                raise type(refusal)(refusal.rejection.code, f"{about}{refusal}") from None
            finally:
                self._namespace.profiles.forget()
        return {"sessions": self._ended}

    def change_password(self, command: PasswordChange) -> dict[str, Any]:
        """Of two logins that choose one at once, the second is refused."""
        user = self._users.get(command.user)
        if user is None or user.credential != command.credential:
            raise Refuse(Code.STALE_CREDENTIAL, "the user's password or keys changed meanwhile; log in again")
        self._set(USER, user.name, {"password_hash": command.password_hash, "must_change_password": False})
        self._namespace.profiles.forget()
        self._audit.record("admin", user=user.name, target=f"user set {user.name}: password, at login",
                           address=clipped(command.address))
        return {"credential": user.credential + 1}

    def _make(self, change: Change, actor: str) -> None:
        verb, kind, name, fields = change
        if kind == OPTION:
            self._set_option(ConfigSet(name, str(fields.get("value", "")), actor))
            return
        if kind not in SECTIONS:
            raise Refuse(Code.INVALID, "nothing is of this kind")
        if verb == "add":
            self._add(kind, name)
        else:
            self._catalog.require(kind, name)
        if verb == "remove":
            self._remove(kind, name, bool(fields.get("force")), actor)
            return
        self._set(kind, name, fields if verb in ("add", "set") else self._edited(change), is_new=verb == "add")
        words = "; ".join([f"{field}={told(field, value)}" for field, value in fields.items()])
        self._audit.admin(clipped(f"{kind} {verb} {name}{words and ': '}{words}", MAX_TEXT), actor=actor)

    def _add(self, kind: str, name: str) -> None:
        if user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"a {kind} name has {NAME_RULE}")
        if self._catalog.has(kind, name):
            raise Refuse(Code.EXISTS, f"the {kind} {name} exists already")
        if kind == USER:
            self._users.add_bare(name)
        elif kind == FOLDER:
            self._state.db.execute("INSERT INTO folders VALUES (?,?,0,0,0)",
                                   (self._namespace.add_root(is_home=False), name))

    def _edited(self, change: Change) -> Fields:
        """The list of groups or grants, as it is after the change of one of them."""
        verb, kind, name, fields = change
        if verb in ("join", "leave"):
            group, groups = str(fields.get("group")), self._catalog.groups_of(name)
            self._catalog.require(GROUP, group)
            if verb == "leave" and group not in groups:
                raise Refuse(Code.NOT_FOUND, f"{name} is not in the group {group}; see raftmft group show")
            return {"groups": [one for one in groups if one != group] + [group] * (verb == "join")}
        if verb not in ("grant", "revoke"):
            raise Refuse(Code.INVALID, "there is no such change")
        grants = self._catalog.grants(kind, name)
        others = [grant for grant in grants if any(fields.get(key, grant[key]) != grant[key] for key in GRANT[:3])]
        if verb == "revoke" and others == grants:
            raise Refuse(Code.NOT_FOUND, f"the {kind} {name} has no such grant; see raftmft folder show")
        return {"grants": others + [fields] * (verb == "grant")}

    def _set(self, kind: str, name: str, fields: Fields, *, is_new: bool = False) -> None:
        db, rest = self._state.db, dict(fields)
        if kind != DIRECTORY:
            check(kind, fields)
            if "groups" in rest:
                self._set_groups(name, rest.pop("groups"))
            if "grants" in rest:
                self._set_grants(kind, name, rest.pop("grants"))
        if kind == USER:
            self._ended += self._users.write(name, fields, is_new=is_new)
            rest = {field: value for field, value in rest.items() if field not in _OF_ACCOUNT}
        if rest or kind != USER:
            terms = rest if is_new else self._catalog.terms(kind, name) | rest
            said = {field: value for field, value in terms.items() if value != DEFAULTS[kind].get(field)}
            db.execute("INSERT OR REPLACE INTO terms VALUES (?,?,?)", (kind, name, json.dumps(said, sort_keys=True)))

    def _set_groups(self, user: str, groups: list[str]) -> None:
        self._state.db.execute("DELETE FROM memberships WHERE user = ?", (user,))
        for group in groups:
            self._catalog.require(GROUP, group)
            self._state.db.execute("INSERT OR IGNORE INTO memberships VALUES (?,?)", (user, group))

    def _set_grants(self, kind: str, name: str, grants: list[Fields]) -> None:
        self._state.db.execute("DELETE FROM grants WHERE kind = ? AND name = ?", (kind, name))
        for grant in grants:
            self._catalog.require(FOLDER, grant["folder"])
            self._state.db.execute("INSERT INTO grants VALUES (?,?,?,?,?,?)", (kind, name, *map(grant.get, GRANT)))

    def _remove(self, kind: str, name: str, force: bool, actor: str) -> None:
        db = self._state.db
        if kind in (USER, FOLDER) and not force and (files := self._catalog.stored(kind, name)[0]):
            raise Refuse(Code.CONFLICT, not_empty(kind, name, files))
        if kind == USER:
            self._ended += self._users.remove(UserRemove(name, actor))["sessions"]
            return
        if kind == FOLDER:
            self._namespace.remove_tree(db.execute("SELECT id FROM folders WHERE name = ?", (name,)).fetchone()[0])
            db.execute("DELETE FROM grants WHERE folder = ?", (name,))
            db.execute("DELETE FROM folders WHERE name = ?", (name,))
        if kind == GROUP:
            db.execute("DELETE FROM memberships WHERE of_group = ?", (name,))
        for table in ("grants", "terms"):
            db.execute(f"DELETE FROM {table} WHERE kind = ? AND name = ?", (kind, name))
        self._audit.admin(f"{kind} remove {name}", actor=actor)


def not_empty(kind: str, name: str, files: int) -> str:
    """The line for a removal that would take files along."""
    return (f"the {kind} {name} has {counted(files, 'file')}; to remove it all the same: raftmft {kind} remove "
            f"{name}{' --force' if kind == FOLDER else ''}")

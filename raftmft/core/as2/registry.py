"""Adds, changes and removes identities and partners, and keeps those that are needed."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from raftmft.core.as2.commands import ANY_VERSION, As2ProfileSet
from raftmft.core.as2.profiles import (
    IDENTITY,
    PARTNER,
    TABLES,
    Identity,
    Partner,
    Profile,
    ProfileStore,
    fields_of,
    missing,
)
from raftmft.core.audit.formats import iso
from raftmft.core.command import RELEASE_0_5, Handlers, TypedHandlers
from raftmft.core.connections.commands import ConnectionSet
from raftmft.core.connections.registry import MAX_NAMED_REFERENCES, changes_of
from raftmft.core.identity.access.fields import MAX_TEXT
from raftmft.core.levels import RELEASE_0_6, not_yet
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_PROFILES = 100_000


class ProfileRegistry(ProfileStore):
    """Applies As2ProfileSet."""

    def __init__(self, context: Context) -> None:
        super().__init__(context.state, context.settings)
        self._audit = context.audit
        self.handlers: Handlers = {As2ProfileSet: self._set}

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handler of ConnectionSet, to refuse a connection whose AS2 partner is missing."""
        self._inner = inner
        return {ConnectionSet: self._set_connection}

    def require(self, kind: str, name: str) -> Profile:
        """Returns a profile. Raises Refuse if it does not exist."""
        if (profile := self.get(kind, name)) is None:
            raise Refuse(Code.NOT_FOUND, missing(kind, name))
        return profile

    def _set_connection(self, command: ConnectionSet) -> dict[str, Any]:
        value = self._inner[ConnectionSet](command)  # first, because it refuses a malformed connection
        if command.spec and self._settings.level >= RELEASE_0_5:
            if name := json.loads(command.spec).get("as2_partner"):
                self.require(PARTNER, str(name))
        return value

    def _set(self, command: As2ProfileSet) -> dict[str, Any]:
        kind = command.kind
        name = command.name
        if kind not in TABLES or user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"the name of an AS2 identity or partner must have {NAME_RULE}")
        before = self.require(kind, name) if command.version or not command.spec else self.get(kind, name)
        if before is not None and command.version not in (before.version, ANY_VERSION):
            raise (
                Refuse(Code.CONFLICT, f"the AS2 {kind} {name} was changed concurrently; try again")
                if command.version
                else Refuse(Code.EXISTS, f"the AS2 {kind} {name} already exists")
            )
        if before is not None and not command.spec:
            self._remove(before)
            text = f"remove {name}: {before.as2_id}"
        elif before is None and self.rows(f"SELECT count(*) FROM {TABLES[kind]}")[0][0] >= MAX_PROFILES:
            raise Refuse(Code.LIMIT, f"the limit of {MAX_PROFILES} is reached; remove another AS2 {kind} first")
        else:
            try:
                profile = (Identity if kind == IDENTITY else Partner)(name, 0, **fields_of(command.spec))
                details = changes_of(audited(before) if before else None, audited(profile))
            except ValueError, TypeError, AttributeError, OverflowError, RecursionError:
                raise Refuse(Code.INVALID, f"the definition of the AS2 {kind} is malformed") from None
            self._store(profile)
            text = f"{'set' if before else 'add'} {name}: {'; '.join(details) or 'nothing changed'}"
        self._audit.admin(clipped(f"as2 {kind} {text}", MAX_TEXT), actor=command.actor)
        return {}

    def _store(self, profile: Profile) -> None:
        row = (profile.name, self._state.index, profile.as2_id)
        if isinstance(profile, Partner):
            if profile.requested_mic and self._settings.level < RELEASE_0_6:
                raise Refuse(Code.CONFLICT, not_yet(RELEASE_0_6, self._settings.level))
            self.require(IDENTITY, profile.identity)
            users = self.rows("SELECT uid FROM users WHERE name = ?", profile.user)
            if profile.user and not users:
                raise Refuse(Code.NOT_FOUND, f"there is no user {clipped(profile.user, 64)}; see raftmft user list")
            old = self.partner(profile.name)
            has_same_target = old is not None and (old.user, old.directory) == (profile.user, profile.directory)
            self._state.db.execute(
                "INSERT OR REPLACE INTO as2_partners VALUES (?,?,?,?,?,?,?)",
                (
                    *row,
                    profile.identity,
                    users[0][0] if users else 0,
                    replace(profile, user="").spec(),
                    has_same_target and self._was_in_folder(profile),
                ),
            )
        else:
            self._state.db.execute("INSERT OR REPLACE INTO as2_identities VALUES (?,?,?,?)", (*row, profile.spec()))
        column = "name" if profile.kind == PARTNER else "identity"
        if clashes := self.rows(
            "SELECT p.name, q.name FROM as2_partners p CROSS JOIN as2_partners q ON q.as2_id = p.as2_id AND "
            "q.rowid != p.rowid CROSS JOIN as2_identities i ON i.name = p.identity CROSS JOIN as2_identities j ON "
            f"j.name = q.identity WHERE p.{column} = ? AND i.as2_id = j.as2_id ORDER BY 1, 2 LIMIT 1",
            row[0],
        ):
            raise Refuse(
                Code.CONFLICT,
                f"the AS2 partners {' and '.join(clashes[0])} would have the same pair of AS2 "
                "IDs; use another ID or identity",
            )

    def _remove(self, profile: Profile) -> None:
        if names := self.used_by(profile.kind, profile.name):
            raise Refuse(Code.CONFLICT, in_use(profile, names))
        self._state.db.execute(f"DELETE FROM {TABLES[profile.kind]} WHERE name = ?", (profile.name,))


def in_use(profile: Profile, names: Sequence[str]) -> str:
    """Returns the error message for the removal of a profile that these partners or connections need."""
    kind = PARTNER if profile.kind == IDENTITY else "connection"
    named = ", ".join(f"{kind} {name}" for name in names[:MAX_NAMED_REFERENCES])
    more = f" and {len(names) - MAX_NAMED_REFERENCES} more" if len(names) > MAX_NAMED_REFERENCES else ""
    return f"the AS2 {profile.kind} {profile.name} is used by {named}{more}; change or remove what uses it first"


def audited(profile: Profile) -> dict[str, Any]:
    """Returns the fields of a profile without its keys. Each certificate is a field of its own."""
    fields: dict[str, Any] = json.loads(replace(profile, certificates=()).spec())
    fields = {"id": fields.pop("as2_id"), **fields}
    for one in profile.certificates:
        state = f"active from {iso(one.active_ms)}" if one.active_ms else "active" if one.active_ms == 0 else "accepted"
        fields[f"certificate {one.fingerprint}"] = state if profile.kind == IDENTITY else f"{state}, usage {one.usage}"
    return fields

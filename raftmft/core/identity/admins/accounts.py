"""Administrator accounts for the control panel, and the identity provider that can authenticate some of them.

A local account has a password and a seed for one-time codes, which its owner sets up through an invitation. An account
from the identity provider has a `subject` instead. No account has both, so a name at the provider never gives access to
a local account.

`credential` is the Raft index at which the account's credentials last changed. A sign-in that was verified against an
older value is rejected.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import ADMIN_PANEL, SAFE_TRASH, Handlers
from raftmft.core.identity.admins import commands as c
from raftmft.core.identity.admins.tokens import check_role
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_ADMINS = 1000
MAX_INVITATION_MS = 7 * 86_400_000
GROUPS_CLAIM = "groups"


class AdminRow(NamedTuple):
    """An account. `step` and `busy_ms` are as in credentials/totp.py. `seen_ms` is the last sign-in, or 0 for never."""

    name: str
    role: str
    enabled: bool
    credential: int
    subject: str
    password_hash: str
    sealed: bytes
    step: int
    busy_ms: int
    invited_until_ms: int
    seen_ms: int


class StoredProvider(NamedTuple):
    """The identity provider, as configured by ProviderSet at the Raft index `since`."""

    since: int
    issuer: str
    client_id: str
    sealed_secret: bytes
    scope: str
    claim: str
    grants: dict[str, str]
    groups_claim: str = GROUPS_CLAIM
    group_map: tuple[str, ...] = ()
    """Only for the users' provider: entries of the form GROUP=VALUE, where VALUE is one of `groups_claim`."""


Rows = list[AdminRow]


def actor_of(name: str) -> str:
    """Returns an administrator's name in the audit log. User names cannot contain a colon, so the two never collide."""
    return f"admin:{name}"


class Admins:
    """The administrator accounts and their handlers. There are no accounts below feature level 3."""

    def __init__(self, state: State, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit
        self.handlers: Handlers = {
            c.AdminAdd: self.add,
            c.AdminSet: self.set,
            c.AdminRemove: self._remove,
            c.AdminInvite: self._invite,
            c.AdminDid: self._did,
            c.ProviderSet: self._set_provider,
        }

    def list(self) -> Rows:
        """Returns all accounts, ordered by name."""
        return self._rows("ORDER BY name")

    def get(self, name: str) -> AdminRow | None:
        """Returns the account with this name, or None."""
        return next(iter(self._rows("WHERE name = ?", name)), None)

    def invited(self, invitation: str) -> AdminRow | None:
        """Returns the account with this invitation, even if the invitation has expired, or None."""
        return next(iter(self._rows("WHERE invitation = ?", invitation)), None)

    def of_subject(self, subject: str) -> AdminRow | None:
        """Returns the account with this subject at the identity provider, or None."""
        return next(iter(self._rows("WHERE subject = ?", subject)), None)

    def provider(self) -> StoredProvider | None:
        """Returns the identity provider, or None if none is configured."""
        has_table = self._settings.level >= ADMIN_PANEL
        row = self._state.db.execute("SELECT * FROM provider").fetchone() if has_table else None
        if row is None:
            return None
        since, issuer, client_id, sealed_secret, scope, claim, grants = row
        return StoredProvider(since, issuer, client_id, sealed_secret, scope, claim, dict(json.loads(grants)))

    def _rows(self, clause: str, *values: str) -> Rows:
        if self._settings.level < ADMIN_PANEL:
            return []
        return [
            AdminRow(*row)
            for row in self._state.db.execute(f"SELECT {', '.join(AdminRow._fields)} FROM admins {clause}", values)
        ]

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, command: c.AdminAdd, subject: str = "") -> dict[str, Any]:
        """Creates an account."""
        name = command.name
        db = self._state.db
        if user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"an administrator's name has {NAME_RULE}")
        check_role(command.role, self._settings.level)
        if self.get(name) is not None:
            raise Refuse(Code.EXISTS, f"there is an administrator {name} already; see raftmft admin list")
        if db.execute("SELECT count(*) FROM admins").fetchone()[0] >= MAX_ADMINS:
            raise Refuse(Code.LIMIT, f"there are {MAX_ADMINS} administrators already; remove some")
        db.execute(
            "INSERT INTO admins (name, role, credential, subject) VALUES (?,?,?,?)",
            (name, command.role, self._state.index, subject),
        )
        self._audit.admin(f"admin add {name} {command.role}", actor=command.actor)
        return {}

    def set(self, command: c.AdminSet) -> dict[str, Any]:
        """Changes an account's role, or enables or disables it. The change also applies to existing sign-ins."""
        name = self._known(command.name).name
        db = self._state.db
        if command.role is not None:
            check_role(command.role, self._settings.level)
            db.execute("UPDATE admins SET role = ? WHERE name = ?", (command.role, name))
            self._audit.admin(f"admin set-role {name} {command.role}", actor=command.actor)
        if command.enabled is not None:
            db.execute("UPDATE admins SET enabled = ? WHERE name = ?", (int(command.enabled), name))
            if not command.enabled:
                self._revoke_access(name)
            self._audit.admin(f"admin {'enable' if command.enabled else 'disable'} {name}", actor=command.actor)
        return {}

    def _remove(self, command: c.AdminRemove) -> dict[str, Any]:
        self._revoke_access(self._known(command.name).name)
        self._state.db.execute("DELETE FROM admins WHERE name = ?", (command.name,))
        self._audit.admin(f"admin remove {command.name}", actor=command.actor)
        return {}

    def _invite(self, command: c.AdminInvite) -> dict[str, Any]:
        row = self._known(command.name)
        if row.subject:
            raise Refuse(Code.CONFLICT, f"{row.name} signs in at the identity provider, and has no password here")
        if not row.enabled:
            raise Refuse(Code.CONFLICT, f"{row.name} is disabled; first run raftmft admin enable {row.name}")
        if row.password_hash and not command.resets:
            raise Refuse(Code.CONFLICT, f"{row.name} has a password; if it is lost: raftmft admin reset {row.name}")
        if not 0 < command.ttl_ms <= MAX_INVITATION_MS:
            raise Refuse(Code.INVALID, "an invitation lasts for a week at most")
        self._revoke_access(row.name)
        until_ms = self._state.stamp_ms + command.ttl_ms
        self._state.db.execute(
            "UPDATE admins SET password_hash = '', sealed = x'', step = 0, busy_ms = 0, invitation = ?, "
            "invited_until_ms = ? WHERE name = ?",
            (command.invitation, until_ms, row.name),
        )
        self._audit.admin(f"admin {'reset' if command.resets else 'invite'} {row.name}", actor=command.actor)
        return {"until_ms": until_ms}

    def _did(self, command: c.AdminDid) -> dict[str, Any]:
        self._audit.admin(clipped(command.what), actor=command.actor)
        return {}

    def _set_provider(self, command: c.ProviderSet) -> dict[str, Any]:
        db = self._state.db
        db.execute("DELETE FROM provider")
        db.execute("DELETE FROM sign_ins WHERE name IN (SELECT name FROM admins WHERE subject <> '')")
        for _, role in command.grants:
            check_role(role, self._settings.level)
        if command.issuer:
            db.execute(
                "INSERT INTO provider VALUES (?,?,?,?,?,?,?)",
                (
                    self._state.index,
                    command.issuer,
                    command.client_id,
                    command.sealed_secret,
                    command.scope,
                    command.claim,
                    json.dumps(command.grants),
                ),
            )
        what = " ".join(["set", command.issuer, *map("=".join, command.grants)]) if command.issuer else "remove"
        if command.issuer and self._settings.level >= SAFE_TRASH:
            what += f"; client_id={command.client_id}; scope={command.scope}; claim={command.claim}"
        self._audit.admin(clipped(f"admin oidc {what}", 4096), actor=command.actor)
        return {}

    def _known(self, name: str) -> AdminRow:
        row = self.get(name)
        if row is None:
            raise Refuse(
                Code.NOT_FOUND,
                f"there is no administrator {clipped(name, 64)}; see raftmft admin list, or "
                "make one by raftmft admin add",
            )
        return row

    def _revoke_access(self, name: str) -> None:
        """Ends the account's sign-ins, including those in progress, and cancels its invitation."""
        self._state.db.execute("DELETE FROM sign_ins WHERE name = ?", (name,))
        self._state.db.execute(
            "UPDATE admins SET credential = ?, invitation = NULL, invited_until_ms = 0 WHERE name = ?",
            (self._state.index, name),
        )

"""The API keys with which programs log in to the HTTPS port as a user. Only the hash of a key's secret is stored.

A secret has 256 random bits, so reversing its SHA-256 is as hard as guessing it. A key's id is the Raft index of the
entry that created it. Like an SSH key, it is independent of the user's password and second factor.
"""

from __future__ import annotations

import re
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import WEB_ACCESS, Handlers
from raftmft.core.identity.access.permissions import Principal, reader
from raftmft.core.identity.credentials.commands import ApiKeyAdd, ApiKeyRevoke, OwnApiKeyAdd, OwnApiKeyRevoke
from raftmft.core.identity.sessions import Sessions
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

SOURCE_KIND = "api-key"
MAX_API_KEYS = 64
"""For each user, including expired ones."""
MAX_NAME_CHARS = 64
MAX_EXPIRY_MS = 253_402_300_799_999
"""The end of the year 9999."""
EXPIRED = "the API key has expired"
_MANAGING_KINDS = ("", "sign-in")
"""The sources of the sessions that may manage keys. A stolen key must not be able to create its own replacement."""
_SELECT = (
    "SELECT k.id, u.name, k.name, k.secret_hash, k.created_ms, k.created_by, k.expires_ms, k.used_ms "
    "FROM api_keys k JOIN users u USING (uid)"
)


@immutable
class ApiKeyRow:
    """A key. `expires_ms` is 0 if it never expires, and `used_ms`, the time of its last login, is 0 if it had none."""

    id: int
    user: str
    name: str
    secret_hash: str
    created_ms: int
    created_by: str
    expires_ms: int
    used_ms: int

    def is_expired(self, now_ms: int) -> bool:
        """Returns whether the key has expired at this time."""
        return 0 < self.expires_ms <= now_ms


class ApiKeys:
    """The API keys of all users, and the handlers that change them."""

    def __init__(self, state: State, settings: ClusterSettings, sessions: Sessions, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._sessions = sessions
        self._audit = audit
        sessions.source_checks[SOURCE_KIND] = self._use
        self.handlers: Handlers = {
            ApiKeyAdd: self.add,
            ApiKeyRevoke: self.revoke,
            OwnApiKeyAdd: self.add_own,
            OwnApiKeyRevoke: self.revoke_own,
        }

    def get(self, key: int) -> ApiKeyRow | None:
        """Returns the key with this id, or None."""
        return next(iter(self._rows("k.id = ?", key)), None)

    def of_user(self, user: str) -> list[ApiKeyRow]:
        """Returns a user's keys, oldest first."""
        return self._rows("u.name = ?", user)

    def of_session(self, session: int) -> list[ApiKeyRow]:
        """Returns the keys of a session's user. Raises Refuse unless the session may manage them."""
        return self.of_user(self._manager(session).user)

    def _rows(self, condition: str, value: object) -> list[ApiKeyRow]:
        if self._settings.level < WEB_ACCESS:
            return []
        return [
            ApiKeyRow(*row) for row in self._state.db.execute(f"{_SELECT} WHERE {condition} ORDER BY k.id", (value,))
        ]

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, command: ApiKeyAdd) -> dict[str, Any]:
        """Creates a key for an administrator."""
        self._audit.admin(self._insert(command.name, command, clipped(command.actor)), actor=command.actor)
        return {"id": self._state.index, "created_ms": self._state.access_ms}

    def revoke(self, command: ApiKeyRevoke) -> dict[str, Any]:
        """Revokes a key for an administrator."""
        self._audit.admin(self._delete(command.name, command.key), actor=command.actor)
        return self._end_sessions(command.key)

    def add_own(self, command: OwnApiKeyAdd) -> dict[str, Any]:
        """Creates a key for the user of a session."""
        who = self._manager(command.session)
        self._record_own(who, self._insert(who.user, command, f"user {who.user}"))
        return {"id": self._state.index, "created_ms": self._state.access_ms}

    def revoke_own(self, command: OwnApiKeyRevoke) -> dict[str, Any]:
        """Revokes a key of the user of a session."""
        who = self._manager(command.session)
        self._record_own(who, self._delete(who.user, command.key))
        return self._end_sessions(command.key)

    # --- for other handlers --------------------------------------------------------------------------------------
    def forget_user(self, uid: int) -> None:
        """Deletes the keys of a user who is being removed."""
        if self._settings.level >= WEB_ACCESS:
            self._state.db.execute("DELETE FROM api_keys WHERE uid = ?", (uid,))

    def delete_all_of(self, user: str, actor: str) -> list[str]:
        """Deletes the keys of a user whose sessions are revoked, and returns their names."""
        keys = self.of_user(user)
        for key in keys:
            self._audit.admin(self._delete(user, key.id), actor=actor)
        return [key.name for key in keys]

    def _use(self, uid: int, key_id: str) -> str:
        """Records a login with a key, and returns its description for the audit log. Raises Refuse."""
        rows = self._rows("k.id = ?", key_id)
        if not rows or self._uid_of(rows[0].user) != uid:
            raise Refuse(Code.NOT_FOUND, "the API key was revoked")
        key = rows[0]
        if key.is_expired(self._state.access_ms):
            raise Refuse(Code.INVALID, EXPIRED)
        self._state.db.execute("UPDATE api_keys SET used_ms = ? WHERE id = ?", (self._state.access_ms, key.id))
        return f"{key.id} ({key.name})"

    # --- helpers -------------------------------------------------------------------------------------------------
    def _manager(self, session: int) -> Principal:
        who = reader(self._state, session)
        protocol, source = self._state.db.execute(
            "SELECT protocol, source FROM sessions WHERE id = ?", (session,)
        ).fetchone()
        if protocol != HTTPS or source.partition(":")[0] not in _MANAGING_KINDS:
            raise Refuse(Code.PERMISSION, "an API key cannot manage API keys; use a password or the web client")
        return who

    def _uid_of(self, user: str) -> int:
        row = self._state.db.execute("SELECT uid FROM users WHERE name = ?", (user,)).fetchone()
        if row is None:
            raise Refuse(Code.NO_USER, f"there is no user {clipped(user, 64)}")
        return int(row[0])

    def _insert(self, user: str, command: ApiKeyAdd | OwnApiKeyAdd, creator: str) -> str:
        """Adds a key, and returns the text of the audit record."""
        state = self._state
        uid = self._uid_of(user)
        name = command.key_name
        keys = self.of_user(user)
        # Not `isprintable`, whose answer depends on the Unicode version of each member's Python.
        if not re.fullmatch(rf"(?! )[^\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]{{1,{MAX_NAME_CHARS}}}(?<! )", name):
            raise Refuse(
                Code.BAD_NAME,
                f"the name of an API key must have 1 to {MAX_NAME_CHARS} characters, without "
                "control characters or spaces at its ends",
            )
        if not re.fullmatch("[0-9a-f]{64}", command.secret_hash):
            raise Refuse(Code.INVALID, "the hash of an API key must have 64 hex digits")
        if command.expires_ms and not state.access_ms < command.expires_ms <= MAX_EXPIRY_MS:
            raise Refuse(Code.INVALID, "an API key must expire in the future, and before the year 10000")
        if any(key.name == name for key in keys):
            raise Refuse(Code.EXISTS, f"an API key named '{name}' already exists; revoke it or choose another name")
        if len(keys) >= MAX_API_KEYS:
            raise Refuse(Code.LIMIT, f"a user can have at most {MAX_API_KEYS} API keys; revoke one first")
        state.db.execute(
            "INSERT INTO api_keys VALUES (?,?,?,?,?,?,?,0)",
            (state.index, uid, name, command.secret_hash, state.access_ms, creator, command.expires_ms),
        )
        return f"user api-key create {user} {state.index} ({name})"

    def _delete(self, user: str, key_id: int) -> str:
        """Deletes a key, and returns the text of the audit record."""
        self._uid_of(user)
        key = next((key for key in self.of_user(user) if key.id == key_id), None)
        if key is None:
            raise Refuse(Code.NOT_FOUND, f"the user {user} has no API key with the id {key_id}")
        self._state.db.execute("DELETE FROM api_keys WHERE id = ?", (key.id,))
        return f"user api-key revoke {user} {key.id} ({key.name})"

    def _end_sessions(self, key: int) -> dict[str, Any]:
        return {"sessions": self._sessions.end_by_source(f"{SOURCE_KIND}:{key}", "API key revoked")}

    def _record_own(self, who: Principal, what: str) -> None:
        self._audit.record(
            "admin",
            user=who.user,
            target=f"{what}, by the user",
            member=who.member,
            address=who.address,
            session=who.session,
        )

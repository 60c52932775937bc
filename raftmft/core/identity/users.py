"""Users, with their credentials, limits and homes.

A user's `credential` number increases whenever the password, the keys, the one-time code seed, the LDAP directory or
the enabled flag changes. A login that was verified against an older number is rejected. A uid is never reused.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import Any

from raftmft.core.audit.kinds import USER_ADD
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.namespace import DIRECTORY, DIRECTORY_MODE, Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.tree_removal import TreeRemoval
from raftmft.core.identity.access import removed_senders
from raftmft.core.identity.access.catalog import COLUMNS
from raftmft.core.identity.access.fields import EMAIL, USER, Fields
from raftmft.core.identity.account_names import AccountNames
from raftmft.core.identity.commands import UserAdd, UserKeyAdd, UserKeyRemove, UserSet
from raftmft.core.identity.credentials.key_restrictions import KeyRestrictions, parse_key_line
from raftmft.core.identity.managers import remember_groups
from raftmft.core.identity.sessions import Ids, Sessions
from raftmft.core.identity.withdrawals import ENABLED, Withdrawals
from raftmft.core.names import user_name_problem
from raftmft.core.ordering import order_by
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

FIRST_CREDENTIAL = 1
MAX_KEYS = 64
MAX_HASH_CHARS = 1024
MAX_QUOTA_BYTES = 1 << 62
MAX_SESSIONS = 1 << 31
RENAMING = "renaming"
"""The setting that describes an unfinished rename (renaming/leftovers.py): a JSON list with the old name first."""
_COLUMNS = (
    "uid, name, home, password_hash, quota_bytes, max_sessions, read_only, enabled, credential, files, "
    "file_bytes, partial_bytes"
)
ORDERS = {
    "name": "name COLLATE NOCASE",
    "files": "files",
    "used_bytes": "file_bytes + partial_bytes",
    "quota_bytes": "quota_bytes",
    "sessions": "(SELECT count(*) FROM sessions WHERE uid = users.uid)",
    "last_login": "(SELECT time_ms FROM last_logins WHERE uid = users.uid)",
}
_PERSON_CONTAINS = (
    "EXISTS (SELECT 1 FROM terms WHERE kind = 'user' AND terms.name = users.name AND ("
    "instr(lower(json_extract(fields, '$.email')), lower(?2)) OR "
    "instr(lower(json_extract(fields, '$.display_name')), lower(?2)) OR "
    "instr(lower(json_extract(fields, '$.display_name')), lower(?3))))"
)
"""SQLite lowers only ASCII, so ?3 is the text with capital initials."""


@immutable
class UserRow:
    """A user. A limit of 0 means unlimited, `password_hash` is None without a password, and `home` is an inode."""

    uid: int
    name: str
    home: int
    password_hash: str | None
    quota_bytes: int
    max_sessions: int
    read_only: bool
    enabled: bool
    credential: int
    files: int
    file_bytes: int
    partial_bytes: int

    @property
    def used_bytes(self) -> int:
        """The number of bytes that count toward the quota."""
        return self.file_bytes + self.partial_bytes


@immutable
class KeyRow:
    """A user's public key. `sources` is () if any address is allowed, and `expires_ms` is 0 if it never expires."""

    fingerprint: str
    line: str
    added_ms: int
    sources: tuple[str, ...] = ()
    expires_ms: int = 0


KeyRows = list[KeyRow]


class Users:
    """The users and their keys, and the handlers that change them."""

    def __init__(
        self, state: State, namespace: Namespace, partials: Partials, sessions: Sessions, audit: AuditWriter
    ) -> None:
        self._partials = partials
        self._removal = TreeRemoval(state, namespace, partials)
        self.names = AccountNames(state, namespace.profiles.catalog)
        self.withdrawals = Withdrawals(state, namespace.profiles.catalog)
        self.forget_api_keys: Callable[[int], None] = lambda uid: None
        self.on_remove: Callable[[str, int], None] = lambda name, uid: None
        """Called with the name and uid of a user who is about to be removed."""
        self.end_sign_ins: Callable[[int, str], Ids] = lambda uid, why: []
        """Ends a user's sign-ins to the web client, and returns the sessions that ended."""
        self.forget_web_account: Callable[[int], None] = lambda uid: None
        self.end_password_tokens: Callable[[int], int] = lambda uid: 0
        """Ends a user's invitation and password resets, and returns their number."""
        self.on_password: Callable[[int, bool], None] = lambda uid, has_password: None
        """Called when a user gets another password hash, or loses it."""
        self._state = state
        self._namespace = namespace
        self._sessions = sessions
        self._audit = audit
        self.handlers: Handlers = {
            UserAdd: self.add,
            UserSet: self.set,
            UserKeyAdd: self.add_key,
            UserKeyRemove: self.remove_key,
        }

    def get(self, name: str) -> UserRow | None:
        """Returns the user with this name, or None."""
        row = self._state.db.execute(f"SELECT {_COLUMNS} FROM users WHERE name = ?", (name,)).fetchone()
        return None if row is None else _user(row)

    def list(self) -> list[UserRow]:
        """Returns all users, ordered by name."""
        return [_user(row) for row in self._state.db.execute(f"SELECT {_COLUMNS} FROM users ORDER BY name")]

    def keys(self, name: str) -> KeyRows:
        """Returns the user's public keys, or an empty list for an unknown user."""
        rows = self._state.db.execute(
            "SELECT k.fingerprint, k.line, k.added_ms, k.sources, k.expires_ms FROM user_keys k "
            "JOIN users u ON u.uid = k.uid WHERE u.name = ? ORDER BY k.added_ms, k.fingerprint",
            (name,),
        )
        return [
            KeyRow(fingerprint, line, added_ms, tuple(sources.split(",")) if sources else (), expires_ms)
            for fingerprint, line, added_ms, sources, expires_ms in rows
        ]

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, command: UserAdd) -> dict[str, Any]:
        """Creates a user with an empty home."""
        state = self._state
        name = command.name
        problem = user_name_problem(name)
        if problem is not None:
            raise Refuse(Code.BAD_NAME, problem)
        if self.get(name) is not None:
            raise Refuse(Code.EXISTS, f"the user {name} exists already")
        self._check_released(name)
        password_hash = _checked_hash(command.password_hash)
        _check_limits(command.quota_bytes, command.max_sessions)
        if len(command.keys) > MAX_KEYS:
            raise Refuse(Code.LIMIT, f"a user has at most {MAX_KEYS} keys")
        keys = {fingerprint: (line, limits) for line, fingerprint, limits in map(parse_key_line, command.keys)}
        uid = state.next_uid
        state.next_uid = state.next_uid + 1
        home = self._namespace.add_inode(DIRECTORY, DIRECTORY_MODE, uid, uid)
        state.db.execute(
            "INSERT INTO users VALUES (?,?,?,?,?,?,?,1,?,0,0,0)",
            (
                uid,
                name,
                home,
                password_hash,
                command.quota_bytes,
                command.max_sessions,
                int(command.read_only),
                FIRST_CREDENTIAL,
            ),
        )
        for fingerprint, (line, limits) in keys.items():
            self._insert_key(uid, fingerprint, line, limits)
        self.names.added(uid, name)
        self.on_password(uid, password_hash is not None)
        self._audit.admin(f"{USER_ADD}{name}", actor=command.actor)
        return {"uid": uid}

    def set(self, command: UserSet) -> dict[str, Any]:
        """Changes the fields that are not None. Sessions continue, except those that cache the password."""
        user = self._known(command.name)
        _check_limits(command.quota_bytes or 0, command.max_sessions or 0)
        columns: dict[str, Any] = {}
        if command.password_hash is not None:
            columns["password_hash"] = self._new_hash(user.uid, command.password_hash)
        for column in ("quota_bytes", "max_sessions"):
            if (value := getattr(command, column)) is not None:
                columns[column] = value
        for column in ("read_only", "enabled"):
            if (value := getattr(command, column)) is not None:
                columns[column] = int(value)
        words = ", ".join(
            "password" if column == "password_hash" else f"{column}={value}" for column, value in columns.items()
        )
        if "password_hash" in columns or columns.get("enabled", user.enabled) != user.enabled:
            columns["credential"] = user.credential + 1
        if columns:
            self._state.db.execute(
                f"UPDATE users SET {', '.join(f'{column}=?' for column in columns)} WHERE uid=?",
                (*columns.values(), user.uid),
            )
        if command.enabled is False:  # also if a file has disabled the user already
            self.withdrawals.note(user.name, ENABLED)
        self._audit.admin(f"user set {user.name}: {words or 'nothing'}", actor=command.actor)
        ended = self._sessions.end_by_password(user.uid, "password changed") if "password_hash" in columns else []
        if "password_hash" in columns or command.enabled is False:
            self.end_password_tokens(user.uid)
            ended += self.end_sign_ins(user.uid, "user disabled" if command.enabled is False else "password changed")
        return {"sessions": ended} if ended else {}

    def remove(self, name: str, actor: str) -> dict[str, Any]:
        """Ends the user's sessions, and removes the user and their home. Files that they uploaded to folders remain."""
        user = self._known(name)
        db = self._state.db
        sessions = self._sessions.end_all_of(user.uid, "user removed")
        self._sessions.forget_last_login(user.uid)
        self.forget_web_account(user.uid)
        self.end_password_tokens(user.uid)
        self.forget_api_keys(user.uid)
        self.on_password(user.uid, False)
        self.on_remove(user.name, user.uid)
        self.names.removed(user.uid, user.name)
        removed_senders.remember(self._state, self._namespace.profiles, user.name)
        remember_groups(self._namespace.profiles.catalog, user.name)
        self._partials.drop_all(uid=user.uid)
        self._removal.remove(user.home)
        for table in ("user_keys", "totp", "users"):
            db.execute(f"DELETE FROM {table} WHERE uid = ?", (user.uid,))
        profiles = self._namespace.profiles
        profiles.catalog.rows("DELETE FROM memberships WHERE user = ?", user.name)
        for table in ("terms", "grants"):
            profiles.catalog.rows(f"DELETE FROM {table} WHERE kind = ? AND name = ?", USER, user.name)
        profiles.forget(user.name)
        self._audit.admin(f"user remove {user.name}", actor=actor)
        return {"sessions": sessions}

    def add_key(self, command: UserKeyAdd) -> dict[str, Any]:
        """Adds a public key to a user."""
        user = self._known(command.name)
        line, fingerprint, limits = parse_key_line(command.key)
        known = self.keys(user.name)
        if any(key.fingerprint == fingerprint for key in known):
            raise Refuse(
                Code.EXISTS,
                f"the user {user.name} has this key already ({fingerprint}); to change its limits remove it first",
            )
        if len(known) >= MAX_KEYS:
            raise Refuse(Code.LIMIT, f"a user has at most {MAX_KEYS} keys")
        self._insert_key(user.uid, fingerprint, line, limits)
        self._bump(user.uid)
        self._audit.admin(f"user key add {user.name} {fingerprint}", actor=command.actor)
        return {"fingerprint": fingerprint}

    def remove_key(self, command: UserKeyRemove) -> dict[str, Any]:
        """Removes a public key from a user."""
        user = self._known(command.name)
        done = self._state.db.execute(
            "DELETE FROM user_keys WHERE uid = ? AND fingerprint = ?", (user.uid, command.fingerprint)
        )
        if not done.rowcount:
            raise Refuse(Code.NOT_FOUND, f"the user {user.name} has no key {clipped(command.fingerprint, 64)}")
        self._bump(user.uid)
        self._audit.admin(f"user key remove {user.name} {command.fingerprint}", actor=command.actor)
        return {}

    # --- for config_changes.py ----------------------------------------------------------------------------------------
    def add_bare(self, name: str) -> None:
        """Creates a user with an empty home and default settings. Writes no audit record."""
        self._check_released(name)
        home = self._namespace.add_root(is_home=True)
        self._state.db.execute(
            "INSERT INTO users VALUES (?,?,?,NULL,0,0,0,1,?,0,0,0)", (-home, name, home, FIRST_CREDENTIAL)
        )
        self.names.added(-home, name)

    def write(self, name: str, fields: Fields, *, is_new: bool) -> Ids:
        """Writes the fields that are stored in `users` and `user_keys`, and returns the sessions that this ends."""
        db = self._state.db
        uid, credential = db.execute("SELECT uid, credential FROM users WHERE name = ?", (name,)).fetchone()
        columns = {column: fields[column] for column in COLUMNS if column in fields}
        if "password_hash" in columns:
            columns["password_hash"] = self._new_hash(uid, columns["password_hash"])
        if not is_new and fields.keys() & {"password_hash", "keys", "enabled", "directory"}:
            columns["credential"] = credential + 1
        if columns:
            db.execute(f"UPDATE users SET {'=?, '.join(columns)}=? WHERE uid=?", (*columns.values(), uid))
        if "keys" in fields:
            db.execute("DELETE FROM user_keys WHERE uid = ?", (uid,))
            for line, fingerprint, limits in map(parse_key_line, fields["keys"]):  # accepts expired keys from exports
                db.execute(
                    "INSERT OR IGNORE INTO user_keys VALUES (?,?,?,?,?,?)",
                    (uid, fingerprint, line, self._state.now_ms, ",".join(limits.sources), limits.expires_ms),
                )
        if not is_new and (fields.get("enabled") is False or "password_hash" in fields or self._moves(name, fields)):
            self.end_password_tokens(uid)
        if fields.get("enabled") is False:
            return self._sessions.end_all_of(uid, "user disabled") + self.end_sign_ins(uid, "user disabled")
        has_new_password = not is_new and fields.keys() & {"password_hash", "directory"}
        if not has_new_password and not fields.get("must_change_password"):
            return []
        why = "password changed" if has_new_password else "password must be changed"
        return self._sessions.end_by_password(uid, why) + self.end_sign_ins(uid, why)

    # --- for revocation/handler.py -------------------------------------------------------------------------------
    def revoke_credentials(self, user: UserRow, password_hash: str | None, actor: str) -> None:
        """Removes all keys and password tokens, and sets the password unless it is None. Logins in progress fail, but
        no session ends.
        """
        self.end_password_tokens(user.uid)
        for key in self.keys(user.name):
            self.remove_key(UserKeyRemove(user.name, key.fingerprint, actor))
        if password_hash is not None:
            self._state.db.execute(
                "UPDATE users SET password_hash = ? WHERE uid = ?", (self._new_hash(user.uid, password_hash), user.uid)
            )
        self._bump(user.uid)

    def _new_hash(self, uid: int, text: str) -> str | None:
        """Returns the hash that the caller must store. Setting the same one again does not renew the password."""
        password_hash = _checked_hash(text)
        if (password_hash,) != self._state.db.execute(
            "SELECT password_hash FROM users WHERE uid = ?", (uid,)
        ).fetchone():
            self.on_password(uid, password_hash is not None)
        return password_hash

    def _check_released(self, name: str) -> None:
        row = self._state.db.execute("SELECT json_extract(value, '$[0]') FROM settings WHERE key = ?", (RENAMING,))
        if row.fetchone() == (name,):
            raise Refuse(Code.CONFLICT, f"the previous user {name} is still being renamed; try again in a moment")

    def _moves(self, name: str, fields: Fields) -> bool:
        """Returns whether the fields give the user another address or LDAP directory."""
        terms = self._namespace.profiles.catalog.terms
        return any(fields[key] != terms(USER, name).get(key, "") for key in fields.keys() & {EMAIL, "directory"})

    def _insert_key(self, uid: int, fingerprint: str, line: str, limits: KeyRestrictions) -> None:
        now_ms = self._state.access_ms
        if limits.expires_ms and limits.expires_ms <= now_ms:
            raise Refuse(Code.INVALID, f"the key {fingerprint} has expired already; it must expire in the future")
        self._state.db.execute(
            "INSERT INTO user_keys VALUES (?,?,?,?,?,?)",
            (uid, fingerprint, line, now_ms, ",".join(limits.sources), limits.expires_ms),
        )

    def _known(self, name: str) -> UserRow:
        user = self.get(name)
        if user is None:
            raise Refuse(Code.NO_USER, f"there is no user {clipped(name, 64)}")
        return user

    def _bump(self, uid: int) -> None:
        self._state.db.execute("UPDATE users SET credential = credential + 1 WHERE uid = ?", (uid,))


def search_users(
    db: sqlite3.Connection,
    *,
    contains: str = "",
    after: str = "",
    limit: int = -1,
    sort: str = "",
    offset: int = 0,
) -> list[str]:
    """Returns the users whose name, display name or address includes `contains`, or a page of them.

    They are ordered by name or by a key of ORDERS. This may read all users, so call it in a thread.
    """
    order = order_by(sort, ORDERS, "name")
    return [
        name
        for (name,) in db.execute(
            f"SELECT name FROM users WHERE name > ?1 AND (instr(lower(name), lower(?2)) OR {_PERSON_CONTAINS}) "
            f"{order} LIMIT ?4 OFFSET ?5",
            (after, contains, contains.title(), limit, offset),
        )
    ]


def _user(row: tuple[Any, ...]) -> UserRow:
    values = list(row)
    values[6:8] = bool(row[6]), bool(row[7])
    return UserRow(*values)


def _checked_hash(password_hash: str | None) -> str | None:
    if password_hash is not None and len(password_hash) > MAX_HASH_CHARS:
        raise Refuse(Code.INVALID, f"a password hash has at most {MAX_HASH_CHARS} characters")
    return password_hash or None


def _check_limits(quota_bytes: int, max_sessions: int) -> None:
    if not 0 <= quota_bytes <= MAX_QUOTA_BYTES:
        raise Refuse(Code.INVALID, f"a quota is 0 (unlimited) to {MAX_QUOTA_BYTES} bytes")
    if not 0 <= max_sessions <= MAX_SESSIONS:
        raise Refuse(Code.INVALID, f"max_sessions is 0 (unlimited) to {MAX_SESSIONS}")

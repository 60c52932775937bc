"""Reads users, groups, folders and LDAP directories as dictionaries of the fields that fields.py defines.

This module never writes on its own, so a thread can use it with a read-only connection.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from raftmft.core.command import RELEASE_0_4, RELEASE_0_7, SAFE_TRASH, SHARING
from raftmft.core.identity.access.fields import DEFAULTS, GRANT, GROUP, SEES_OTHERS, SUBDIRECTORY, USER, Fields
from raftmft.core.identity.credentials.key_restrictions import with_limits
from raftmft.core.names import TEMPORARY_NAMES_SQL
from raftmft.core.outcome import Code
from raftmft.core.paging import paged
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped
from raftmft.text.mail_addresses import folded_address, is_address, lowered

COLUMNS = ("enabled", "read_only", "quota_bytes", "max_sessions", "password_hash")
"""The fields that have their own column in the `users` table."""


class Catalog:
    """Looks up the configuration. Below feature level 4, only users exist, and newer fields have their defaults."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a statement that needs the tables of feature level 4. Below that level, returns no rows."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= SHARING else []

    @property
    def level(self) -> int:
        """The current feature level."""
        return self._settings.level

    @property
    def subdirectory_column(self) -> str:
        """The SQL expression for the subdirectory of a row in `grants`."""
        return SUBDIRECTORY if self.level >= SAFE_TRASH else "''"

    def names(self, kind: str) -> list[str]:
        """Returns the sorted names of all objects of a kind. Temporary users are not part of the configuration."""
        if kind == USER:
            query = f"SELECT name FROM users WHERE name NOT {TEMPORARY_NAMES_SQL} ORDER BY name"
            return [name for (name,) in self._state.db.execute(query)]
        return [name for (name,) in self.rows("SELECT name FROM terms WHERE kind = ? ORDER BY name", kind)]

    def has(self, kind: str, name: str) -> bool:
        """Returns whether an object of this kind and name exists."""
        if kind == USER:
            return self._state.db.execute("SELECT 1 FROM users WHERE name = ?", (name,)).fetchone() is not None
        return bool(self.rows("SELECT 1 FROM terms WHERE kind = ? AND name = ?", kind, name))

    def require(self, kind: str, name: str) -> None:
        """Raises Refuse (NO_USER, NOT_FOUND) unless the object exists."""
        if not self.has(kind, name):
            raise Refuse(Code.NO_USER if kind == USER else Code.NOT_FOUND, missing(kind, name))

    def terms(self, kind: str, name: str) -> Fields:
        """Returns the explicitly set fields that are stored as JSON, rather than in their own table or column."""
        rows = self.rows("SELECT fields FROM terms WHERE kind = ? AND name = ?", kind, name)
        return json.loads(rows[0][0]) if rows else {}

    def show(self, kind: str, name: str) -> Fields | None:
        """Returns all fields of an object, including secrets, or None if it does not exist."""
        if not self.has(kind, name):
            return None
        fields = DEFAULTS[kind] | self.terms(kind, name)
        if kind in (USER, GROUP):
            fields["grants"] = self.grants(kind, name)
        if kind == USER:
            db = self._state.db
            uid, *values = db.execute(f"SELECT uid, {', '.join(COLUMNS)} FROM users WHERE name = ?", (name,)).fetchone()
            for column, value in zip(COLUMNS, values, strict=True):
                fields[column] = "" if value is None else type(fields[column])(value)
            keys = db.execute("SELECT line, sources, expires_ms FROM user_keys WHERE uid = ?", (uid,))
            fields["keys"] = sorted(with_limits(line, sources or None, until or None) for line, sources, until in keys)
            fields["groups"] = self.groups_of(name)
        return fields

    def users_with_email(self, address: str, limit: int = 10) -> list[str]:
        """Returns the first users who have this address, in any letter case. Several can share one."""
        if self.level < RELEASE_0_4 or not is_address(address):
            return []
        return [
            name
            for (name,) in self.rows(
                "SELECT name FROM terms INDEXED BY terms_by_email WHERE lower(json_extract(fields, '$.email')) = ? AND "
                "+kind = ? ORDER BY name LIMIT ?",
                lowered(address),
                USER,
                limit,
            )
        ]

    def user_for_sign_in(self, text: str, *, by_email: bool = True) -> str | None:
        """Returns the user whom a name or address means on the web, or None if there is none or it is ambiguous.

        An exact name wins. Then come names that are this address in any letter case, and then, with `by_email`, the
        users' `email`. Do not call this in `apply`, because the ASCII form of a domain may depend on Python's version.
        """
        if self.has(USER, text):
            return text
        if self.level < RELEASE_0_4 or not (address := folded_address(text)):
            return None
        names = [
            name
            for (name,) in self.rows(
                "SELECT name FROM users INDEXED BY users_by_lower_name WHERE lower(name) IN (?, ?) LIMIT 2",
                address,
                text.lower(),
            )
        ]
        if by_email and not names:
            names = self.users_with_email(address, 2)
        return names[0] if len(names) == 1 else None

    def grants(self, kind: str, name: str) -> list[Fields]:
        """Returns the grants of a group, or those given directly to a user."""
        rows = self.rows(
            f"SELECT {', '.join(GRANT)}, {self.subdirectory_column} FROM grants WHERE kind = ? AND "
            "name = ? ORDER BY at, path",
            kind,
            name,
        )
        return [_grant(GRANT, row) for row in rows]

    def grants_of(self, folder: str) -> list[Fields]:
        """Returns all grants for a folder, each with the kind and name of its recipient."""
        return list(self.each_grant_of(folder))

    def each_grant_of(self, folder: str) -> Iterator[Fields]:
        """Like `grants_of`, but the caller may pause between the grants."""
        key = "kind, name, at, path"
        mark = SEES_OTHERS if self.level >= RELEASE_0_7 else "0"
        rows = paged(
            self.rows,
            f"SELECT {key}, rights, {self.subdirectory_column}, {mark} FROM grants WHERE "
            f"({key}) > (?,?,?,?) AND folder = ? ORDER BY {key}",
            folder,
            after=("",) * 4,
        )
        for row in rows:
            yield _grant(("kind", "name", *GRANT[1:]), row[:-1]) | ({SEES_OTHERS: True} if row[-1] else {})

    def groups_of(self, user: str) -> list[str]:
        """Returns the sorted names of the user's groups."""
        query = "SELECT of_group FROM memberships WHERE user = ? ORDER BY 1"
        rows = self._state.cache.select("memberships", query, user) if self.level >= SHARING else ()
        return [name for (name,) in rows]

    def members(self, group: str) -> list[str]:
        """Returns the sorted names of the users in a group."""
        return [name for (name,) in self.rows("SELECT user FROM memberships WHERE of_group = ? ORDER BY 1", group)]

    def each_member(self, group: str) -> Iterator[str]:
        """Like `members`, but the caller may pause between the names."""
        query = "SELECT user FROM memberships WHERE user > ? AND of_group = ? ORDER BY user"
        return (name for (name,) in paged(self.rows, query, group))

    def stored(self, kind: str, name: str) -> tuple[int, int]:
        """Returns (files, bytes) for a user's home or a folder. The bytes include partial uploads."""
        files, size = self._state.db.execute(
            f"SELECT files, file_bytes + partial_bytes FROM {'users' if kind == USER else 'folders'} WHERE name = ?",
            (name,),
        ).fetchone()
        return files, size

    def partial_bytes(self, kind: str, name: str) -> int:
        """Returns how many of the bytes that `stored` counts are in partial uploads."""
        table = "users" if kind == USER else "folders"
        return int(self._state.db.execute(f"SELECT partial_bytes FROM {table} WHERE name = ?", (name,)).fetchone()[0])

    def total_partial_bytes(self) -> int:
        """Returns the total size of the partial uploads in all homes and folders."""
        return self._total("partial_bytes")

    def totals(self) -> tuple[int, int]:
        """Returns (files, bytes) for the published files in all homes and folders."""
        return self._total("files"), self._total("file_bytes")

    def _total(self, column: str) -> int:
        tables = (
            ["clock"] if self.level >= RELEASE_0_4 else ["users", "folders"] if self.level >= SHARING else ["users"]
        )
        return sum(self._state.db.execute(f"SELECT sum({column}) FROM {table}").fetchone()[0] or 0 for table in tables)


def _grant(columns: tuple[str, ...], row: tuple[str, ...]) -> Fields:
    *values, subdirectory = row
    return dict(zip(columns, values, strict=True)) | ({SUBDIRECTORY: subdirectory} if subdirectory else {})


def missing(kind: str, name: str) -> str:
    """Returns the error message for an object that does not exist."""
    return f"there is no {kind} {clipped(name, 64)}; see raftmft {kind} list"

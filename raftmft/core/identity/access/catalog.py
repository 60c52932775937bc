"""Users, groups, folders and directories as the fields of terms.py. Reads only; over a reader it serves a thread."""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import FOURTH, SEVENTH
from raftmft.core.identity.access.fields import DEFAULTS, GRANT, GROUP, SUBDIRECTORY, USER, Fields
from raftmft.core.identity.credentials.key_restrictions import with_limits
from raftmft.core.outcome import Code
from raftmft.core.settings import Settings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

COLUMNS = ("enabled", "read_only", "quota_bytes", "max_sessions", "password_hash")
"""The fields that stand in the table of users."""


class Catalog:
    """Below the fourth feature level there are users only, with the defaults of all that it brings."""

    def __init__(self, state: State, settings: Settings) -> None:
        self._state, self._settings = state, settings

    def rows(self, query: str, *values: Any) -> list[Any]:
        """The answer to a query that needs the level's tables."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= FOURTH else []

    @property
    def level(self) -> int:
        """The feature level in force."""
        return self._settings.level

    @property
    def subdirectory_column(self) -> str:
        """SQL for the subdirectory of a row in `grants`."""
        return SUBDIRECTORY if self.level >= SEVENTH else "''"

    def names(self, kind: str) -> list[str]:
        """All of a kind, in order."""
        if kind == USER:
            return [name for name, in self._state.db.execute("SELECT name FROM users ORDER BY name")]
        return [name for name, in self.rows("SELECT name FROM terms WHERE kind = ? ORDER BY name", kind)]

    def has(self, kind: str, name: str) -> bool:
        """Whether there is such a one."""
        if kind == USER:
            return self._state.db.execute("SELECT 1 FROM users WHERE name = ?", (name,)).fetchone() is not None
        return bool(self.rows("SELECT 1 FROM terms WHERE kind = ? AND name = ?", kind, name))

    def require(self, kind: str, name: str) -> None:
        """Raises Refuse if there is not."""
        if not self.has(kind, name):
            raise Refuse(Code.NO_USER if kind == USER else Code.NOT_FOUND, missing(kind, name))

    def terms(self, kind: str, name: str) -> Fields:
        """The fields that were set, of those without a table or column of their own."""
        rows = self.rows("SELECT fields FROM terms WHERE kind = ? AND name = ?", kind, name)
        return json.loads(rows[0][0]) if rows else {}

    def show(self, kind: str, name: str) -> Fields | None:
        """All fields, secrets too; None if there is no such one."""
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

    def grants(self, kind: str, name: str) -> list[Fields]:
        """A user's own, or a group's."""
        return self._grants(GRANT, "kind = ? AND name = ?", kind, name)

    def grants_of(self, folder: str) -> list[Fields]:
        """To whom a folder is granted."""
        return self._grants(("kind", "name", *GRANT[1:]), "folder = ?", folder)

    def _grants(self, columns: tuple[str, ...], where: str, *values: str) -> list[Fields]:
        rows = self.rows(f"SELECT {self.subdirectory_column}, {', '.join(columns)} FROM grants WHERE {where} "
                         "ORDER BY kind, name, at, path", *values)
        return [dict(zip(columns, row, strict=True)) | ({SUBDIRECTORY: subdirectory} if subdirectory else {})
                for subdirectory, *row in rows]

    def groups_of(self, user: str) -> list[str]:
        """By name."""
        return [name for name, in self.rows("SELECT of_group FROM memberships WHERE user = ? ORDER BY 1", user)]

    def members(self, group: str) -> list[str]:
        """By name."""
        return [name for name, in self.rows("SELECT user FROM memberships WHERE of_group = ? ORDER BY 1", group)]

    def stored(self, kind: str, name: str) -> tuple[int, int]:
        """(files, bytes) in a user's home or in a folder; unfinished uploads count in the bytes."""
        files, size = self._state.db.execute(
            f"SELECT files, file_bytes + partial_bytes FROM {'users' if kind == USER else 'folders'} WHERE name = ?",
            (name,)).fetchone()
        return files, size

    def partial_bytes(self, kind: str, name: str) -> int:
        """Returns how many of the bytes that `stored` counts are in partials."""
        table = "users" if kind == USER else "folders"
        return int(self._state.db.execute(f"SELECT partial_bytes FROM {table} WHERE name = ?", (name,)).fetchone()[0])

    def total_partial_bytes(self) -> int:
        """Returns the size of all partials in all homes and folders."""
        query = "SELECT coalesce(sum(partial_bytes), 0) FROM "
        return sum(size for size, in [*self._state.db.execute(query + "users"), *self.rows(query + "folders")])

    def totals(self) -> tuple[int, int]:
        """(files, bytes) that are published in all homes and folders."""
        query = "SELECT coalesce(sum(files), 0), coalesce(sum(file_bytes), 0) FROM "
        rows = [*self._state.db.execute(query + "users"), *self.rows(query + "folders")]
        return sum(files for files, _ in rows), sum(size for _, size in rows)


def missing(kind: str, name: str) -> str:
    """The line for a name that nothing has."""
    return f"there is no {kind} {clipped(name, 64)}; see raftmft {kind} list"

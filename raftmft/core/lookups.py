"""Indexes configuration that is stored as JSON, so that an operation reads only the items that can apply to it.

An item is stored under *keys*. A key consists of a *scope*, such as a trigger with a user and a folder, and of a prefix
that the name of a file must have. From feature level 13, the keys are in the replicated table `lookups`, and how they
are derived is part of the format. Below that level, where the limits are lower, the same table is built in memory.
"""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Callable, Iterable
from typing import Any

from raftmft.core.command import RELEASE_0_4
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State

MAX_PREFIX_BYTES = 48
MAX_KEYS = 64
"""An item that would have more keys gets fewer and less selective ones."""
MAX_CACHED_SCOPES = 4096
MAX_CACHED_ROWS = 8
Key = tuple[bytes, bytes]
Items = Callable[[], Iterable[tuple[str, Iterable[Key]]]]
_ANY = b""


def scope_of(*parts: object) -> bytes:
    """Joins the parts of a scope, which may be any values from JSON."""
    return "\0".join([part if isinstance(part, str) else "?" for part in parts]).encode(errors="surrogatepass")


def key_of(*parts: object) -> Key:
    """Returns the key of a scope that does not depend on the name of a file."""
    return scope_of(*parts), _ANY


class Lookup:
    """The index of one kind of item. `items` returns the name and the keys of each stored item."""

    def __init__(self, state: State, settings: ClusterSettings, kind: str, items: Items) -> None:
        self._state = state
        self._settings = settings
        self._kind = kind
        self._items = items
        self._cached: dict[bytes, list[tuple[bytes, str]]] = {}
        self._in_memory: sqlite3.Connection | None = None
        self._is_built = False

    @property
    def is_replicated(self) -> bool:
        """Whether the state contains the index. Otherwise, the first query after `forget` reads all items."""
        return self._settings.level >= RELEASE_0_4

    def names(self, scope: bytes) -> list[str]:
        """Returns the sorted names of the items in a scope, whatever their prefixes."""
        return sorted({name for (name,) in self._select("name", "scope = ?", scope)})

    def first(self, scope: bytes) -> str | None:
        """Returns the name of one item in a scope, or None if it is empty."""
        return next((name for (name,) in self._select("name", "scope = ? ORDER BY prefix, name LIMIT 1", scope)), None)

    def scopes_below(self, beginning: bytes) -> list[bytes]:
        """Returns the scopes that begin with these bytes and are not empty."""
        return [
            scope
            for (scope,) in self._select("DISTINCT scope", "scope >= ? AND scope < ?", beginning, beginning + b"\xff")
        ]

    def matching(self, scope: bytes, file_name: bytes | None) -> list[str]:
        """Returns the items in a scope whose prefix a lowercase name has, in any order. None stands for any name.

        Only this method caches rows. A handler must not call it between a `put` and a refusal.
        """
        if (rows := self._cached.get(scope)) is None:
            if len(self._cached) >= MAX_CACHED_SCOPES:
                self._cached.clear()
            rows = self._cached[scope] = self._select("prefix, name", "scope = ? LIMIT ?", scope, MAX_CACHED_ROWS + 1)
        if len(rows) <= MAX_CACHED_ROWS:
            return [name for prefix, name in rows if file_name is None or file_name.startswith(prefix)]
        if file_name is None:
            return self.names(scope)
        prefixes = [file_name[:length] for length in range(MAX_PREFIX_BYTES + 1)]
        return [
            name
            for (name,) in self._select(
                "name", f"scope = ? AND prefix IN ({','.join('?' * len(prefixes))})", scope, *prefixes
            )
        ]

    def is_crowded(self, keys: Iterable[Key], limit: int) -> bool:
        """Returns whether more than `limit` items have one of these keys. It is False below feature level 13."""
        return self.is_replicated and any(
            self._select("1", "scope = ? AND prefix = ? LIMIT 1 OFFSET ?", scope, prefix[:MAX_PREFIX_BYTES], limit)
            for scope, prefix in keys
        )

    def forget(self) -> None:
        """Drops everything that is kept in memory."""
        self._cached.clear()
        self._is_built = False

    # --- apply ---------------------------------------------------------------------------------------------------
    def put(self, name: str, keys: Iterable[Key] = ()) -> None:
        """Replaces the keys of an item. Without keys, it removes the item."""
        self.forget()
        if self.is_replicated:
            self._state.db.execute(
                "DELETE FROM lookups INDEXED BY lookups_by_name WHERE name = ? AND kind = ?", (name, self._kind)
            )
            self._insert(self._state.db, [(name, keys)])

    def fill(self) -> None:
        """Indexes the existing items, in the entry that raises the feature level to 13."""
        self._insert(self._state.db, self._items())

    def _insert(self, db: sqlite3.Connection, items: Iterable[tuple[str, Iterable[Key]]]) -> None:
        db.executemany(
            "INSERT OR IGNORE INTO lookups VALUES (?,?,?,?)",
            sorted(
                (self._kind, scope, prefix[:MAX_PREFIX_BYTES], name) for name, keys in items for scope, prefix in keys
            ),
        )

    def _select(self, columns: str, condition: str, *values: object) -> list[Any]:
        db = self._state.db if self.is_replicated else self._built()
        return db.execute(
            f"SELECT {columns} FROM lookups WHERE kind = ? AND {condition}", (self._kind, *values)
        ).fetchall()

    def _built(self) -> sqlite3.Connection:
        if (db := self._in_memory) is None:
            db = self._in_memory = sqlite3.connect(":memory:", check_same_thread=False)
            weakref.finalize(self, db.close)
            db.execute(
                "CREATE TABLE lookups (kind, scope, prefix, name, PRIMARY KEY (kind, scope, prefix, name)) "
                "WITHOUT ROWID"
            )
        if not self._is_built:
            with db:
                db.execute("DELETE FROM lookups")
                self._insert(db, self._items())
            self._is_built = True
        return db

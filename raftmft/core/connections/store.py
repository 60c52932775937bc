"""Reads connections and their latest uses."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftmft.core.command import PULL_JOBS
from raftmft.core.paging import names_in
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.text.display import clipped


class StoredConnection(NamedTuple):
    """A connection. `version` is the Raft index at which it was last set, and `since_ms` is the time of that change.

    `spec` has no secrets, only their names in "secrets". `sealed` has their values, or is empty if `apply` lacked them.
    """

    name: str
    version: int
    since_ms: int
    spec: dict[str, Any]
    sealed: bytes

    @property
    def url(self) -> str:
        """The server and the directory on it."""
        return str(self.spec["url"])


class Use(NamedTuple):
    """The latest use of a connection since it was last changed. `error` is "" if it succeeded."""

    time_ms: int
    purpose: str
    member: str
    error: str


class ConnectionReference(NamedTuple):
    """Something that needs a connection, such as the `kind` "rule" with its `name`."""

    connection: str
    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


class ConnectionStore:
    """The stored connections. Below feature level 12, there are none."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a query. Returns no rows if the tables of this package do not exist yet."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= PULL_JOBS else []

    def all(self) -> list[StoredConnection]:
        """Returns all connections, sorted by name."""
        return [_connection(*row) for row in self.rows("SELECT * FROM connections ORDER BY name")]

    def names(self) -> Iterator[str]:
        """Yields the names of all connections, sorted. The caller may pause between them."""
        return names_in(self.rows, "connections")

    def get(self, name: str) -> StoredConnection | None:
        """Returns a connection, or None if it does not exist."""
        if self._settings.level < PULL_JOBS:
            return None
        rows = self._state.cache.select("connections", "SELECT * FROM connections WHERE name = ?", name)
        return _connection(*rows[0]) if rows else None

    def last_use(self, name: str) -> Use | None:
        """Returns the latest use, or None if there was none since the connection was last changed."""
        rows = self.rows("SELECT time_ms, purpose, member, error FROM connection_uses WHERE name = ?", name)
        return Use(*rows[0]) if rows else None


def leads_elsewhere(old: dict[str, Any], new: dict[str, Any]) -> bool:
    """Returns whether a remote path may name another file with the new spec of a connection than with the old one."""
    return any(old.get(field) != new.get(field) for field in ("url", "s3_endpoint"))


def missing(name: str) -> str:
    """Returns the error message for a connection that does not exist."""
    return f"there is no connection {clipped(name, 64)}; see raftmft connection list"


def only_sends(name: str) -> str:
    """Returns the error message for a pull job with an AS2 connection."""
    return f"a job cannot fetch files through the AS2 connection {name}, since AS2 only sends; use another connection"


def _connection(name: str, version: int, since_ms: int, spec: str, sealed: bytes) -> StoredConnection:
    return StoredConnection(name, version, since_ms, json.loads(spec), sealed)

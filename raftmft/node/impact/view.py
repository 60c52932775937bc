"""A consistent read-only view of the state, for previews that scan many rows in a thread."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from raftmft.core.command import FIRST
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.machine import database
from raftmft.core.pulls.store import PullStore
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.settings import Settings
from raftmft.core.state import State
from raftmft.node.impact.report import Amount


class StateView:
    """The state at one Raft index."""

    def __init__(self, db: sqlite3.Connection) -> None:
        state = State(db)
        settings = Settings(state)
        self.db = db
        self.level = settings.level
        self.catalog = Catalog(state, settings)
        self.pulls = PullStore(state, settings)
        self.policies = Policies(state, settings)

    def rows(self, query: str, *values: Any, level: int = FIRST) -> list[Any]:
        """Runs a query. Returns no rows if the cluster is below `level`, which has the query's tables."""
        return self.db.execute(query, values).fetchall() if self.level >= level else []

    def total(self, source: str, *values: Any, size: str = "0", level: int = FIRST) -> Amount:
        """Counts the rows of `source`, the part of a query after FROM, and sums their column `size`."""
        rows = self.rows(f"SELECT count(*), coalesce(sum({size}), 0) FROM {source}", *values, level=level)
        return Amount(*rows[0]) if rows else Amount(0)


@contextmanager
def open_view(path: str) -> Iterator[StateView]:
    """Opens the state database at `path` in a read transaction."""
    with closing(database.open_reader(path)) as db:
        db.execute("BEGIN")
        yield StateView(db)

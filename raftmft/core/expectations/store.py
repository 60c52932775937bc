"""Reads expectations and their progress, and finds the expectations that select a file."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import cached_property
from typing import Any, NamedTuple

from raftmft.core.command import TENTH
from raftmft.core.expectations.records import Expectation, Progress, Terms, name_of
from raftmft.core.identity.access.patterns import Patterns, compiled
from raftmft.core.settings import Settings
from raftmft.core.state import State

_WILDCARD = re.compile(rb"[*?\[]")


class Watch(NamedTuple):
    """An enabled expectation, as it is kept in memory. `patterns` match the names of any date."""

    name: str
    terms: Terms
    patterns: Patterns

    @classmethod
    def of(cls, name: str, terms: Terms) -> Watch:
        """Compiles the patterns of an expectation."""
        return cls(name, terms, compiled(terms.names_of_any_date))

    def selects(self, location: str, user: str) -> bool:
        """Returns whether a file has the expectation's folder, sender and name. The size is not checked."""
        return self.terms.user in ("", user) and self.terms.covers(location) and self.patterns.fits(name_of(location))


class WatchGroup:
    """The watches of one sender and folder. They are indexed by the literal beginnings of their patterns, so that a
    folder with a pattern for each of a thousand partners does not try all of them on every upload.
    """

    def __init__(self) -> None:
        self.watches: list[Watch] = []
        self._by_prefix: dict[bytes, list[Watch]] = {}
        self._lengths: set[int] = set()

    def add(self, watch: Watch) -> None:
        """Adds a watch."""
        self.watches.append(watch)
        allowed = [one for one in watch.terms.names_of_any_date.encode().lower().split(b",") if one[:1] != b"!"]
        for prefix in {_WILDCARD.split(one)[0] for one in allowed or [b""]}:
            self._by_prefix.setdefault(prefix, []).append(watch)
            self._lengths.add(len(prefix))

    def fitting(self, name: bytes) -> list[Watch]:
        """Returns the watches whose patterns match a file's name, sorted by their own names."""
        lowered = name.lower()
        candidates = {watch.name: watch for length in self._lengths
                      for watch in self._by_prefix.get(lowered[:length], ())}
        return [watch for _, watch in sorted(candidates.items()) if watch.patterns.fits(name)]


class ExpectationStore:
    """The stored expectations. Below feature level 10, there are none."""

    def __init__(self, state: State, settings: Settings) -> None:
        self._state, self._settings = state, settings

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a query on the tables of this package. Returns no rows if they do not exist yet."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= TENTH else []

    def all(self) -> list[Expectation]:
        """Returns all expectations, sorted by name."""
        return [expectation_of(row) for row in self.rows("SELECT * FROM expectations ORDER BY name")]

    def names(self) -> list[str]:
        """Returns the names of all expectations, sorted."""
        return [name for name, in self.rows("SELECT name FROM expectations ORDER BY name")]

    def get(self, name: str) -> Expectation | None:
        """Returns an expectation, or None if it does not exist."""
        return next(map(expectation_of, self.rows("SELECT * FROM expectations WHERE name = ?", name)), None)

    def progress(self, name: str) -> Progress:
        """Returns the progress of an expectation that exists."""
        return Progress(*self.rows("SELECT * FROM expectation_progress WHERE name = ?", name)[0])

    @cached_property
    def watches(self) -> dict[tuple[str, str], WatchGroup]:
        """The enabled expectations by (sender, folder), so that an upload is matched only against its own."""
        found: dict[tuple[str, str], WatchGroup] = {}
        for name, _, _, _, terms in self.all():
            if terms.enabled:
                found.setdefault((terms.user, terms.folder), WatchGroup()).add(Watch.of(name, terms))
        return found

    def selecting(self, location: str, user: str) -> Iterator[Watch]:
        """Yields the enabled expectations that select a file of this sender, whatever its size."""
        folder, name = location, name_of(location)
        while folder:
            folder = folder.rpartition("/")[0]
            for sender in dict.fromkeys((user, "")):
                if (group := self.watches.get((sender, folder))) is not None:
                    yield from group.fitting(name)

    def forget(self) -> None:
        """Clears the cache of `watches`."""
        vars(self).pop("watches", None)

    # --- apply ---------------------------------------------------------------------------------------------------
    def update(self, name: str, **columns: int | str) -> None:
        """Sets fields of an expectation's progress."""
        self._state.db.execute(f"UPDATE expectation_progress SET {'=?, '.join(columns)}=? WHERE name = ?",
                               (*columns.values(), name))

    def add_to(self, name: str, column: str, amount: int) -> None:
        """Adds to a counter of an expectation's progress."""
        self._state.db.execute(f"UPDATE expectation_progress SET {column} = {column} + ? WHERE name = ?",
                               (amount, name))


def expectation_of(row: tuple[str, int, int, str]) -> Expectation:
    """Converts a row of the table `expectations`."""
    spec = json.loads(row[3])
    return Expectation(*row[:3], spec, Terms.of(spec))

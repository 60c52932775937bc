"""Reads expectations and their progress, and finds the expectations that select a file."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from functools import cache, cached_property, lru_cache
from typing import Any, NamedTuple

from raftmft.core.command import EXPECTED_FILES
from raftmft.core.expectations.records import ExpectationProgress, StoredExpectation, Terms, name_of
from raftmft.core.fs.sent_names import SentNames
from raftmft.core.identity.access.patterns import compiled, literal_prefixes
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.lookups import MAX_KEYS, Key, Lookup, key_of, scope_of
from raftmft.core.names import is_temporary_user
from raftmft.core.outcome import Code
from raftmft.core.paging import names_in
from raftmft.core.rules.selection import RELATIVE, SCOPED, DirectoryLocation, FileSelection, compiled_selection
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State

MAX_ALIKE = 5000
"""The most expectations with the same key (core/lookups.py), because one upload is matched against all of them."""
_ENABLED = "enabled"


class Watch(NamedTuple):
    """An enabled expectation, as it is kept in memory. `selection` matches the names of any date."""

    name: str
    terms: Terms
    selection: FileSelection
    prefixes: tuple[bytes, ...]

    @classmethod
    def of(cls, name: str, terms: Terms) -> Watch:
        """Compiles the patterns of an expectation."""
        path = terms.path or (terms.folder if terms.exclude else "")
        return cls(
            name,
            terms,
            compiled_selection(path, terms.names_of_any_date, terms.exclude),
            literal_prefixes(terms.names_of_any_date),
        )


class ExpectationStore:
    """The stored expectations. Below feature level 10, there are none."""

    def __init__(self, state: State, settings: ClusterSettings, profiles: Profiles | None = None) -> None:
        self._state = state
        self._settings = settings
        self._profiles = profiles
        self._has = cache(lambda kind: self.lookup.first(scope_of(kind)) is not None)
        self._sent_names = SentNames(state, settings)
        self.lookup = Lookup(
            state, settings, "expectation", lambda: ((one.name, _keys(one.terms)) for one in self.all())
        )
        self._watch = lru_cache(MAX_ALIKE + MAX_ALIKE // 10)(self._read_watch)

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a query on the tables of this package. Returns no rows if they do not exist yet."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= EXPECTED_FILES else []

    def all(self) -> list[StoredExpectation]:
        """Returns all expectations, sorted by name."""
        return [expectation_of(row) for row in self.rows("SELECT * FROM expectations ORDER BY name")]

    def names(self) -> Iterator[str]:
        """Yields the names of all expectations, sorted. The caller may pause between them."""
        return names_in(self.rows, "expectations")

    def get(self, name: str) -> StoredExpectation | None:
        """Returns an expectation, or None if it does not exist."""
        return next(map(expectation_of, self.rows("SELECT * FROM expectations WHERE name = ?", name)), None)

    def progress(self, name: str) -> ExpectationProgress:
        """Returns the progress of an expectation that exists."""
        return ExpectationProgress(*self.rows("SELECT * FROM expectation_progress WHERE name = ?", name)[0])

    @cached_property
    def is_any_enabled(self) -> bool:
        """Whether an expectation is enabled."""
        return bool(self.rows("SELECT 1 FROM expectations LIMIT 1") and self.lookup.first(scope_of(_ENABLED)))

    def has_name(self, location: str, patterns: str) -> bool:
        """Returns whether the name or a sent name of the file at a location matches a list of patterns."""
        return compiled(patterns).fits_renamed(name_of(location), self._sent_names.of_location(location))

    def selects(self, watch: Watch, location: str, user: str, sent: Sequence[bytes] | None = None) -> bool:
        """Returns whether a file has the expectation's directory, sender and name. The size is not checked."""
        if watch.terms.user not in ("", user) or not watch.terms.covers(location):
            return False
        if is_temporary_user(user) or (self._profiles and self._profiles.is_private(location)):
            return False
        directory = (
            DirectoryLocation(location.rpartition("/")[0], user, self._profiles) if watch.selection.is_scoped else None
        )
        return not watch.selection.unmet(
            directory, name_of(location), self._sent_names.of_location(location) if sent is None else sent
        )

    def selecting(self, location: str, user: str) -> Iterator[Watch]:
        """Yields the enabled expectations that select a file of this sender, whatever its size."""
        name = name_of(location)
        sent = self._sent_names.of_location(location)
        lowered = [one.lower() for one in (name, *sent)]
        for scope in (*_scopes_above(location, user), *self._path_scopes(location.rpartition("/")[0], user)):
            candidates = {found for one in lowered for found in self.lookup.matching(scope, one)}
            for watch in map(self._watch, sorted(candidates)):
                if (sent or lowered[0].startswith(watch.prefixes)) and self.selects(watch, location, user, sent):
                    yield watch

    def entered(self, user: str, before: str, after: str) -> list[Watch]:
        """Returns the expectations whose folder a directory enters, or brings along, when a user moves it.

        Those with the same sender and folder are adjacent, and such groups are in the order of their first names.
        """
        scopes = set(_scopes_above(f"{after}/", user))
        for sender in {user, ""}:
            scopes.update(self.lookup.scopes_below(scope_of(sender, f"{after}/")))
        if not (is_new := self._profiles and self._profiles.is_private(before)):
            scopes.difference_update(_scopes_above(f"{before}/", user))
        scopes.update(self._path_scopes(after, user, below=True))
        watches = [self._watch(name) for names in sorted(map(self.lookup.names, scopes)) for name in names]
        source, target = (DirectoryLocation(location, user, self._profiles) for location in (before, after))
        return [
            watch
            for watch in watches
            if not watch.selection.is_scoped
            or watch.selection.reaches(target, source if watch.terms.covers(before) and not is_new else None)
        ]

    def _path_scopes(self, directory: str, user: str, *, below: bool = False) -> list[bytes]:
        if not self._has(SCOPED):
            return []
        bases = [(sender, tree) for sender in (user, "") for tree in (_tree_of(directory), "")]
        return sorted(
            DirectoryLocation(directory, user, self._profiles).scopes(
                self.lookup, bases, relative=self._has(RELATIVE), below=below
            )
        )

    def forget(self) -> None:
        """Clears the caches."""
        vars(self).pop("is_any_enabled", None)
        self._watch.cache_clear()
        self._has.cache_clear()
        self.lookup.forget()

    def _read_watch(self, name: str) -> Watch:
        expectation = self.get(name)
        assert expectation is not None, "the index contains only stored expectations"
        return Watch.of(name, expectation.terms)

    # --- apply ---------------------------------------------------------------------------------------------------
    def index(self, name: str, terms: Terms) -> None:
        """Replaces the keys of an expectation. Raises Refuse(LIMIT)."""
        keys = _keys(terms)
        self.lookup.put(name, keys and keys + Watch.of(name, terms).selection.kind_keys)
        if self.lookup.is_crowded(keys[1:], MAX_ALIKE):
            raise Refuse(
                Code.LIMIT,
                f"{MAX_ALIKE} other expectations are already checked for the same uploads; limit "
                "this one to a user, a subdirectory, or names with a fixed beginning",
            )

    def update(self, name: str, **columns: int | str) -> None:
        """Sets fields of an expectation's progress."""
        self._state.db.execute(
            f"UPDATE expectation_progress SET {'=?, '.join(columns)}=? WHERE name = ?", (*columns.values(), name)
        )

    def add_to(self, name: str, column: str, amount: int) -> None:
        """Adds to a counter of an expectation's progress."""
        self._state.db.execute(
            f"UPDATE expectation_progress SET {column} = {column} + ? WHERE name = ?", (amount, name)
        )


def expectation_of(row: tuple[str, int, int, str]) -> StoredExpectation:
    """Converts a row of the table `expectations`."""
    spec = json.loads(row[3])
    return StoredExpectation(*row[:3], spec, Terms.of(spec))


def _keys(terms: Terms) -> list[Key]:
    if not terms.enabled:
        return []
    _, _, selection, prefixes = Watch.of("", terms)
    scope = scope_of(terms.user, _tree_of(terms.folder) if selection.is_scoped else terms.folder, *selection.key_parts)
    return [key_of(_ENABLED), *((scope, prefix) for prefix in (prefixes if len(prefixes) <= MAX_KEYS else [b""]))]


def _tree_of(location: str) -> str:
    return location[1:].partition("/")[0]


def _scopes_above(location: str, user: str) -> Iterator[bytes]:
    while location:
        location = location.rpartition("/")[0]
        for sender in dict.fromkeys((user, "")):
            yield scope_of(sender, location)

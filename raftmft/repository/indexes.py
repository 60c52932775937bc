"""Index objects, which repeat the trailers of many packs so that an empty cache can be filled with few requests.

    name    <sequence>-<first>-<random>; both numbers have 10 hexadecimal digits
    value   [[pack name, pack size, trailer], ...]

An index *replaces* all indexes whose sequence is at least its `first` and less than its own. A new index absorbs the
newest ones while they are at most twice as large as what it has collected, so that the number of current indexes grows
with the logarithm of the number of runs, until they reach INDEX_BYTES. A reader goes from the newest to the oldest and
skips those that have been replaced, which matters where they cannot be deleted. Nothing depends on an index being
there: a pack that is in none is read from its own trailer.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from raftmft.repository.cache import Cache, number_of
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.packs import Pack, is_consistent
from raftmft.repository.records import INDEX, Records, typed
from raftmft.repository.storage.base import ObjectMissing

INDEX_BYTES = 4 << 20
_PACK_OVERHEAD_BYTES = 48
_MAX_SEQUENCE = (1 << 40) - 1


def sequence_of(name: str) -> int:
    """Returns the position of an index in the order of writing."""
    return int(name[:10], 16)


def decode(value: Any) -> list[Pack]:
    """Checks the value of an index record and returns its packs."""
    packs = [Pack(typed(name, str), typed(size, int), typed(trailer, bytes)) for name, size, trailer in value]
    if not all(map(is_consistent, packs)):
        raise ValueError("a trailer does not match its pack")
    return packs


class Indexes:
    """One listing of the indexes, and the operations that depend on it."""

    def __init__(self, records: Records, cache: Cache) -> None:
        self._records = records
        self._cache = cache
        self.names = sorted(records.names(INDEX), reverse=True)
        self.current: dict[str, int] = {}
        """The sizes of the loaded indexes that have not been replaced, newest first."""
        self.damaged: dict[str, str] = {}
        """One line for each index that could not be loaded."""

    def load(self, is_enough: Callable[[], bool] = lambda: False) -> None:
        """Loads the current indexes into the cache, newest first, until `is_enough`."""
        replaced = range(0)
        for name in self.names:
            if sequence_of(name) in replaced:
                continue
            row = self._cache.db.execute("SELECT bytes FROM indexes WHERE name = ?", (name,)).fetchone()
            if self._cache.db.execute("SELECT 1 FROM retired WHERE name = ?", (name,)).fetchone():
                continue
            if row is None and is_enough():
                return
            size = self._fetch(name) if row is None else row[0]
            if isinstance(size, int):
                self.current[name] = size
                replaced = range(_first_of(name), sequence_of(name))

    def write(self) -> list[str]:
        """Writes indexes for the listed packs that are in no current one. Returns the indexes that this replaces.

        `load` must have run to its end.
        """
        size = sum(self._uncovered(self.current).values())
        if not size:
            return []
        sequence = first = self._next_sequence()
        absorbed = []
        for name, other in self.current.items():
            if sequence_of(name) < first and (other > 2 * size or size + other >= INDEX_BYTES):
                break
            absorbed.append(name)
            size += other
            first = min(first, _first_of(name))
        self._store(self._uncovered(self.current.keys() - absorbed), sequence, first)
        return absorbed

    def clean(self) -> list[str]:
        """Writes indexes that make those with missing packs unnecessary. Returns all unnecessary indexes.

        `load` must have run to its end.
        """
        kept = {
            name
            for name in self.current
            if not self._cache.db.execute(
                "SELECT 1 FROM indexes i, json_each(i.numbers) WHERE i.name = ? "
                "AND value NOT IN (SELECT number FROM listed)",
                (name,),
            ).fetchone()
        }
        self._store(self._uncovered(kept), self._next_sequence(), self._next_sequence())
        return [name for name in self.names if name not in kept]

    def _uncovered(self, names: Collection[str]) -> dict[int, int]:
        """Returns the numbers of the listed packs that are in none of these indexes, and the space that each needs.

        Retired packs are included: if a trailer is damaged, only an index leads to the intact blobs before it.
        """
        return dict(
            self._cache.db.execute(
                f"""SELECT number, length(trailer) + {_PACK_OVERHEAD_BYTES} FROM listed JOIN trailers USING (number)
                WHERE number NOT IN (SELECT n.value FROM json_each(?) AS given
                                     CROSS JOIN indexes i ON i.name = given.value, json_each(i.numbers) AS n)""",
                (json.dumps(list(names)),),
            )
        )

    def _next_sequence(self) -> int:
        return next((sequence_of(name) + 1 for name in self.names if sequence_of(name) < _MAX_SEQUENCE // 2), 0)

    def _store(self, numbers: Iterable[int], sequence: int, first: int) -> None:
        for packs in _groups(map(self._cache.pack, numbers)):
            name = f"{sequence:010x}-{first:010x}-{os.urandom(8).hex()}"
            self._records.write(INDEX, name, packs)
            self._remember(name, packs)
            sequence = first = sequence + 1

    def _fetch(self, name: str) -> int | None:
        try:
            return self._remember(name, self._records.read(INDEX, name, decode))
        except ObjectDamaged as error:
            self.damaged[name] = str(error)
        except ObjectMissing:
            pass  # replaced since the listing
        return None

    def _remember(self, name: str, packs: list[Pack]) -> int:
        size = sum(len(pack.trailer) + _PACK_OVERHEAD_BYTES for pack in packs)
        with self._cache.transaction():
            self._cache.add(packs, is_indexed=True)
            self._cache.db.execute("DELETE FROM indexes WHERE name >= ? AND name < ?", (name[11:21], name[:10]))
            self._cache.db.execute(
                "INSERT OR REPLACE INTO indexes VALUES (?, ?, ?)",
                (name, size, json.dumps([number_of(pack.name) for pack in packs])),
            )
        return size


def _first_of(name: str) -> int:
    return int(name[11:21], 16)


def _groups(packs: Iterable[Pack]) -> Iterator[list[Pack]]:
    group: list[Pack] = []
    size = 0
    for pack in packs:
        group.append(pack)
        size += len(pack.trailer) + _PACK_OVERHEAD_BYTES
        if size >= INDEX_BYTES:
            yield group
            group = []
            size = 0
    if group:
        yield group

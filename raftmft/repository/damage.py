"""Finds damaged packs by reading them, and retires them.

Retiring cannot be undone, and makes the next run send a pack's blobs again. A failed read of a blob is therefore only a
suspicion, since the cache may be at fault, and the verdict comes from reading the whole pack.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping

from blake3 import blake3

from raftmft.repository import packs
from raftmft.repository.cache import Cache, number_of
from raftmft.repository.indexes import Indexes
from raftmft.repository.objects import read_object
from raftmft.repository.parallel import in_parallel
from raftmft.repository.repository import Repository
from raftmft.repository.storage.base import ObjectMissing, ObjectUnreadable, StorageError

# How the description of a pack's damage begins.
MISSING = "is missing"
DAMAGED = "is damaged"
REFUSED = "cannot be read"

PACKS_READ_AHEAD = 2
_PROBE_BYTES = 16


def examine(repository: Repository, names: Iterable[str]) -> Iterator[tuple[packs.Pack, str]]:
    """Reads usable packs completely. Yields each in order, with its damage or "". An outage is raised."""

    def read(name: str) -> tuple[packs.Pack, str]:
        pack = repository.catalog.use(lambda cache: cache.pack(number_of(name)))
        found = _read(repository, name, pack.size)
        if isinstance(found, str):
            return pack, found
        return pack, "" if packs.is_intact(repository.keys, pack, found) else DAMAGED

    return in_parallel(read, names, PACKS_READ_AHEAD)


def refusal_of(repository: Repository, name: str) -> str:
    """Returns why the first byte of a pack cannot be read, or "" if it can."""
    found = _read(repository, name, 1)
    return found if isinstance(found, str) else ""


def refused_packs(repository: Repository) -> dict[str, str]:
    """Returns the damage of the usable packs that the listing shows as doubtful and that cannot be read."""
    doubtful = _usable(
        repository, (path.rpartition("/")[2] for path in set(repository.storage.doubtful) if packs.is_pack(path))
    )
    return {
        name: damage
        for name, damage in in_parallel(lambda name: (name, refusal_of(repository, name)), doubtful)
        if damage
    }


def suspected_packs(repository: Repository) -> dict[str, str]:
    """Returns the damage of the usable packs from which the repository's reader has failed to read a blob."""
    suspects = _usable(repository, repository.reader.take_suspects())
    return {pack.name: damage for pack, damage in examine(repository, suspects) if damage}


def has_missing_packs(repository: Repository) -> bool:
    """Returns whether a current index names a pack that is gone although nothing has retired it."""

    def find(cache: Cache) -> bool:
        indexes = Indexes(repository.records, cache)
        indexes.load()
        gone = {
            number
            for (number,) in cache.db.execute(
                """SELECT n.value FROM json_each(?) AS given CROSS JOIN indexes i ON i.name = given.value,
               json_each(i.numbers) AS n WHERE n.value NOT IN (SELECT number FROM listed)""",
                (json.dumps(list(indexes.current)),),
            )
        }
        retired = cache.db.execute("SELECT name FROM retired WHERE name NOT LIKE '%-%'").fetchall()
        return bool(gone.difference(number_of(name) for (name,) in retired))

    return repository.catalog.use(find)


def retire_damaged(repository: Repository, found: Mapping[str, str]) -> list[str]:
    """Retires packs, given the damage of each, and lists the target again. Returns a line for each.

    Raises StorageError instead if a pack was refused and a new one is too, because sending it again would not help.
    """
    if not found:
        return []
    repository.check_identity()
    if any(damage.startswith(REFUSED) for damage in found.values()):
        _probe(repository)
    repository.retire(found, "damaged")
    repository.refresh()
    return [f"{packs.path_of(name)} in {repository} {damage}" for name, damage in found.items()]


def retire_suspects(repository: Repository) -> list[str]:
    """Retires those of the reader's suspects that are damaged. See `retire_damaged`."""
    return retire_damaged(repository, suspected_packs(repository))


def _read(repository: Repository, name: str, length: int) -> bytes | str:
    try:
        return read_object(repository.storage, repository.keys, packs.path_of(name), 0, length)
    except ObjectMissing:
        repository.check_identity()
        return MISSING
    except ObjectUnreadable as error:
        return f"{REFUSED} ({error.reason})"


def _usable(repository: Repository, names: Iterable[str]) -> list[str]:
    if not (wanted := sorted(names)):
        return []
    usable = repository.catalog.use(Cache.usable)
    return [name for name in wanted if number_of(name) in usable]


def _probe(repository: Repository) -> None:
    """Stores a tiny pack that nothing needs, and raises StorageError unless it can be read."""
    content = os.urandom(_PROBE_BYTES)
    pack, data = packs.build(repository.keys, [(blake3(content).digest(), content)], compress=False)
    repository.storage.put(packs.path_of(pack.name), data)
    if damage := refusal_of(repository, pack.name):
        raise StorageError(f"even a new pack in {repository} {damage}")

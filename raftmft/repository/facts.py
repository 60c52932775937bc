"""What a run or a prune leaves in the cache so that the next one can skip work.

Each *fact* is a statement that stays true, such as "these packs contain these blobs", and has its own hash. Any
selection of facts is therefore valid, however old it is, and one that is missing or damaged only costs time.
"""

from __future__ import annotations

import struct
from collections.abc import Collection

from blake3 import blake3

from raftmft.repository.cache import Cache
from raftmft.repository.catalog import Catalog


class Facts:
    """The facts of one kind of job, by key. They are held in memory; there are one or two per thousand chunks."""

    def __init__(self, catalog: Catalog, kind: str) -> None:
        self._catalog = catalog
        self._kind = kind.encode()
        rows = catalog.use(
            lambda cache: cache.db.execute(
                "SELECT number, CAST(key AS BLOB), CAST(value AS BLOB), CAST(hash AS BLOB) FROM facts WHERE kind = ?",
                (self._kind,),
            ).fetchall()
        )
        self._unused = {row[0] for row in rows}
        self._stored: dict[bytes, tuple[int, bytes]] = {
            key: (number, value)
            for number, key, value, digest in rows
            if key and value and digest == self._hash(key, value)
        }
        self._new: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        """Returns the value that an earlier job has saved, and keeps it for the next one."""
        number, value = self._stored.get(key, (None, None))
        self._unused.discard(number)
        return value

    def all(self) -> dict[bytes, bytes]:
        """Returns all saved facts, without keeping them."""
        return {key: value for key, (_, value) in self._stored.items()}

    def keep(self, key: bytes) -> None:
        """Keeps a saved fact for the next job."""
        self._unused.discard(self._stored[key][0])

    def put(self, key: bytes, value: bytes) -> None:
        """Adds or replaces a fact for the next job."""
        self._new[key] = value

    def save(self) -> None:
        """Writes the new facts, and removes those that were not kept."""
        obsolete = self._unused | {self._stored[key][0] for key in self._new if key in self._stored}

        def write(cache: Cache) -> None:
            with cache.transaction():
                cache.db.executemany("DELETE FROM facts WHERE number = ?", zip(obsolete))
                cache.db.executemany(
                    "INSERT INTO facts VALUES (NULL, ?, ?, ?, ?)",
                    ((self._kind, key, value, self._hash(key, value)) for key, value in self._new.items()),
                )

        self._catalog.use(write)

    def _hash(self, key: bytes, value: bytes) -> bytes:
        return blake3(b"%b %d %b%b" % (self._kind, len(key), key, value)).digest()


def forget_facts(catalog: Catalog) -> None:
    """Makes the next run and the next prune look at everything."""
    catalog.use(lambda cache: cache.db.execute("DELETE FROM facts").close(), needs_listing=False)


def encode_packs(numbers: Collection[int]) -> bytes:
    """Returns the value of a fact that lists packs."""
    return struct.pack(f">{len(numbers)}q", *numbers)


def decode_packs(value: bytes) -> tuple[int, ...]:
    """Reverses `encode_packs`."""
    return struct.unpack(f">{len(value) // 8}q", value)

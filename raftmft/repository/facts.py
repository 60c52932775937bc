"""What one run leaves in the cache so that the next one can skip work.

Each *fact* is a statement that stays true, such as "these packs contain these blobs", and has its own hash. Any
selection of facts is therefore valid, however old it is, and one that is missing or damaged only costs time.
"""

from __future__ import annotations

from blake3 import blake3

from raftmft.repository.cache import Cache
from raftmft.repository.catalog import Catalog


class Facts:
    """The facts in a cache, by key. They are held in memory, and there are about two per thousand chunks."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        rows = catalog.use(lambda cache: cache.db.execute(
            "SELECT number, CAST(key AS BLOB), CAST(value AS BLOB), CAST(hash AS BLOB) FROM facts").fetchall())
        self._unused = {row[0] for row in rows}
        self._stored: dict[bytes, tuple[int, bytes]] = {
            key: (number, value) for number, key, value, digest in rows
            if key and value and digest == _hash(key, value)}
        self._new: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        """Returns the value that an earlier run has saved, and keeps it for the next one."""
        number, value = self._stored.get(key, (None, None))
        self._unused.discard(number)
        return value

    def put(self, key: bytes, value: bytes) -> None:
        """Adds or replaces a fact for the next run."""
        self._new[key] = value

    def save(self) -> None:
        """Writes the new facts, and removes those that `get` was not asked for."""
        obsolete = self._unused | {self._stored[key][0] for key in self._new if key in self._stored}

        def write(cache: Cache) -> None:
            with cache.transaction():
                cache.db.executemany("DELETE FROM facts WHERE number = ?", zip(obsolete))
                cache.db.executemany("INSERT INTO facts VALUES (NULL, ?, ?, ?)",
                                     ((key, value, _hash(key, value)) for key, value in self._new.items()))

        self._catalog.use(write)


def forget_facts(catalog: Catalog) -> None:
    """Makes the next run read every reference and look up every blob."""
    catalog.use(lambda cache: cache.db.execute("DELETE FROM facts").close(), needs_listing=False)


def _hash(key: bytes, value: bytes) -> bytes:
    return blake3(b"%d %b%b" % (len(key), key, value)).digest()

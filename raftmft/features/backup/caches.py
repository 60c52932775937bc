"""Names the directories in which a node caches what the packs of its backup locations contain."""

from __future__ import annotations

import hashlib
from pathlib import Path

from raftmft.repository.keys import identity_of
from raftmft.repository.storage.locations import StorageLocation


def caches_in(data_dir: Path) -> Path:
    """Returns the directory that contains all caches."""
    return data_dir / "backup" / "cache"


def cache_of(data_dir: Path, location: StorageLocation, keys: bytes) -> Path:
    """Returns the cache of a location. Copies of a repository have the same keys, but can have different packs."""
    name = hashlib.sha256(identity_of(keys) + repr((location.url, location.endpoint)).encode()).hexdigest()[:24]
    return caches_in(data_dir) / name

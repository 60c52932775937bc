"""Reads an object in a way that distinguishes its own faults from those of the location."""

from __future__ import annotations

from raftmft.repository.keys import RepositoryKeys, check_id
from raftmft.repository.storage.base import ObjectUnreadable, Storage


def read_object(storage: Storage, keys: RepositoryKeys, path: str, offset: int, length: int) -> bytes:
    """Like `Storage.get`, but raises ObjectUnreadable only if the object is refused twice while the config is not.

    A mount that times out and a key that has lost its rights cause the same errors as a fault of one object.
    """
    try:
        return storage.get(path, offset, length)
    except ObjectUnreadable:
        check_id(storage, keys)
    try:
        return storage.get(path, offset, length)
    except ObjectUnreadable:
        check_id(storage, keys)
        raise

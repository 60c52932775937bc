"""Reads and writes records: the objects that consist of one encrypted msgpack value.

record   8 B magic | u32 version | 12 B nonce | AES-256-GCM of the value, with magic and version as associated data
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from typing import Any

import msgpack
from cryptography.exceptions import InvalidTag

from raftmft.immutable import immutable
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.keys import HEADER, NONCE_SIZE, TAG_SIZE, VERSION, RepositoryKeys
from raftmft.repository.objects import read_object
from raftmft.repository.storage.base import ObjectUnreadable, Storage
from raftmft.wire.frames import NONSENSE, unpack

_BODY_AT = HEADER.size + NONCE_SIZE


@immutable
class RecordKind:
    """A kind of record. `pattern` matches the part of its name after `prefix`."""

    prefix: str
    pattern: str
    magic: bytes
    max_bytes: int


INDEX = RecordKind("index/", r"[0-9a-f]{10}-[0-9a-f]{10}-[0-9a-f]{16}", b"RMFTINDX", 8 << 20)
OWNER = RecordKind("owners/", r"[0-9]{10}-[0-9a-f]{16}", b"RMFTOWNR", 1 << 12)
RETIRED = RecordKind("retired/", rf"[0-9a-f]{{32}}|{INDEX.pattern}", b"RMFTRETD", 1 << 12)
SUCCESSION = RecordKind("successions/", r"[0-9a-f]{64}-[0-9a-f]{8}", b"RMFTSUCC", 1 << 16)
SNAPSHOT = RecordKind("snapshots/", r"[0-9]{8}T[0-9]{9}Z-[0-9a-f]{8}", b"RMFTBSNP", 1 << 16)


class Records:
    """The records of one repository. A record's name is given without the prefix of its kind."""

    def __init__(self, storage: Storage, keys: RepositoryKeys) -> None:
        self._storage = storage
        self._keys = keys

    def names(self, kind: RecordKind) -> Iterator[str]:
        """Lists the records of a kind, in any order. Objects with other names are ignored."""
        matches = re.compile(kind.pattern).fullmatch
        for path, _ in self._storage.list(kind.prefix):
            if matches(name := path.removeprefix(kind.prefix)):
                yield name

    def write(self, kind: RecordKind, name: str, value: object) -> None:
        """Stores a record durably."""
        header = HEADER.pack(kind.magic, VERSION)
        nonce = os.urandom(NONCE_SIZE)
        body = self._keys.cipher(kind.prefix + name).encrypt(nonce, msgpack.packb(value), header)
        assert _BODY_AT + len(body) <= kind.max_bytes
        self._storage.put(kind.prefix + name, header + nonce + body)

    def read[T](self, kind: RecordKind, name: str, decode: Callable[[Any], T]) -> T:
        """Returns `decode` of a record's value. Raises ObjectMissing, or ObjectDamaged, also if `decode` fails."""
        path = kind.prefix + name
        try:
            data = read_object(self._storage, self._keys, path, 0, kind.max_bytes)
        except ObjectUnreadable as error:
            raise ObjectDamaged(f"{path} in {self._storage} cannot be read ({error.reason})") from None
        if len(data) >= _BODY_AT + TAG_SIZE:
            magic, version = HEADER.unpack_from(data)
            if magic == kind.magic and version != VERSION:
                raise ObjectDamaged(
                    f"{path} in {self._storage} is damaged or has format {version}, but this version "
                    f"supports format {VERSION}"
                )
            try:
                body = self._keys.cipher(path).decrypt(
                    data[HEADER.size : _BODY_AT], data[_BODY_AT:], data[: HEADER.size]
                )
                if magic == kind.magic:
                    return decode(unpack(body))
            except (InvalidTag, *NONSENSE):
                pass
        raise ObjectDamaged(f"{path} in {self._storage} is damaged")


def typed[T](value: object, expected: type[T]) -> T:
    """Returns a decoded value, or raises TypeError unless it has exactly the expected type."""
    if type(value) is not expected:
        raise TypeError(f"expected {expected.__name__}")
    return value

"""A member's cluster keys: the current key, and the keys that have been offered to replace it.

Each key records its *base*, the key that it is meant to replace. The current key is therefore the one whose base is not
in the ring. A rotation erases the base and the other keys offered for it. This makes rotations idempotent: repeating
one, for example while the journal is replayed, erases only keys that are already gone.

    file   "RMFTKEYS" | u32 version | u32 crc32 of the body | msgpack body: [[name, base, key], ...]

The ring is empty if the current key was replaced while this member was offline. The member must then fetch the new key.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable
from pathlib import Path

import msgpack
from blake3 import blake3

from raftmft.cluster.certificates import CLUSTER_KEY_SIZE, write_key_file
from raftmft.cluster.wrapping import read_key_file
from raftmft.errors import ConfigError, CorruptFile, RaftmftError
from raftmft.immutable import immutable
from raftmft.wire.frames import FrameError, unpack

MAGIC = b"RMFTKEYS"
VERSION = 1
FIRST = ""
"""The name of the key that the cluster was created with. Later keys are named by `name_of`."""
NO_BASE = "-"
MAX_KEYS = 8
"""Covers the current key and the offers of leaders that failed during a rotation. The oldest offer is dropped first."""
_HEAD = struct.Struct(">8sII")
_NAME_CONTEXT = "raftmft 2026-01 cluster key name v1"
_NAME_CHARS = 16


class KeysLost(CorruptFile):
    """The cluster key file is damaged."""


class KeyMissing(RaftmftError):
    """This member does not have the current cluster key yet. A retry is safe."""


@immutable
class RingKey:
    """A key, its name, and the name of the key that it replaces (NO_BASE if there is none or it is unknown)."""

    name: str
    base: str
    key: bytes

    def __repr__(self) -> str:
        return f"RingKey({self.name!r}, {self.base!r}, ...)"  # keeps the key out of logs and tracebacks


def name_of(key: bytes) -> str:
    """Derives the name of any key but the first. The name reveals nothing about the key."""
    return blake3(key, derive_key_context=_NAME_CONTEXT).hexdigest()[:_NAME_CHARS]


class KeyRing:
    """The keys, in one file with mode 0600. A change is durable when its method returns. OSError changes nothing."""

    def __init__(self, path: Path, keys: Iterable[RingKey]) -> None:
        self._path = path
        self._keys = {key.name: key for key in keys}

    @classmethod
    def make(cls, path: Path, key: bytes, name: str = FIRST) -> KeyRing:
        """Writes a ring that contains only the current key. Raises ValueError if the key does not match the name."""
        check_key(name, key)
        ring = cls(path, ())
        ring._replace([RingKey(name, NO_BASE, key)])
        return ring

    @classmethod
    def make_empty(cls, path: Path) -> KeyRing:
        """Writes an empty ring. The current key must then be fetched from the other members."""
        ring = cls(path, ())
        ring._replace([])
        return ring

    @classmethod
    def load(cls, path: Path) -> KeyRing:
        """Reads the ring from its file.

        Raises KeysLost if the file is damaged, CorruptFile if it has another format version, and ConfigError if other
        users can access it.
        """
        mode = path.stat().st_mode
        if mode & 0o077:
            raise ConfigError(f"{path} can be read by others (mode {mode & 0o777:o}): chmod 600 it")
        return cls(path, _decode(path, read_key_file(path)))

    def current(self, name: str) -> RingKey | None:
        """Returns the current key, or None if it must be fetched. `name` is its name in the replicated state.

        While the state is being rebuilt from the journal, it may name a key that has already been erased. The ring's
        own current key is returned in that case.
        """
        if name in self._keys:
            return self._keys[name]
        return next((key for key in self._keys.values() if key.base not in self._keys), None)

    def present(self, name: str) -> bytes:
        """Returns the key with this name, or raises KeyMissing."""
        key = self._keys.get(name)
        if key is None:
            raise KeyMissing(
                f"this node does not have the cluster key {name or '(the first)'} yet; it is requesting "
                "the key from the other members"
            )
        return key.key

    def __contains__(self, name: str) -> bool:
        return name in self._keys

    def names(self) -> list[str]:
        """Returns the names of all keys in the ring."""
        return list(self._keys)

    def keys(self) -> tuple[RingKey, ...]:
        """Returns all keys in the ring, oldest first."""
        return tuple(self._keys.values())

    def offer(self, name: str, base: str, key: bytes) -> None:
        """Stores a key that is offered to replace `base`. Raises ValueError if the key or its base is invalid."""
        check_key(name, key)
        if name == FIRST or base not in self._keys:
            raise ValueError("the key that this key replaces is not in use on this node")
        if name in self._keys:
            return
        offers = [held for held in self._keys.values() if held.base in self._keys]
        dropped = offers[: max(0, len(self._keys) + 1 - MAX_KEYS)]
        kept = [held for held in self._keys.values() if held not in dropped]
        self._replace([*kept, RingKey(name, base, key)])

    def rotated(self, base: str, name: str) -> None:
        """Records that `name` has replaced `base`, and erases `base` and the other keys offered for it."""
        kept = [key for key in self._keys.values() if key.name == name or (key.name != base and key.base != base)]
        if len(kept) != len(self._keys):
            self._replace(kept)

    def only(self, name: str) -> None:
        """Erases all keys except the current key `name` and those offered for it. Used when its base is unknown."""
        kept = [key for key in self._keys.values() if name in (key.name, key.base)]
        if len(kept) != len(self._keys):
            self._replace(kept)

    def fetched(self, name: str, key: bytes) -> None:
        """Stores the current key, fetched from another member. Raises ValueError if it does not match the name."""
        check_key(name, key)
        if name not in self._keys:
            self._replace([*self._keys.values(), RingKey(name, NO_BASE, key)])

    def _replace(self, keys: list[RingKey]) -> None:
        body = msgpack.packb([[key.name, key.base, key.key] for key in keys])
        write_key_file(self._path, _HEAD.pack(MAGIC, VERSION, zlib.crc32(body)) + body)
        self._keys = {key.name: key for key in keys}


def check_key(name: str, key: bytes) -> None:
    """Raises ValueError unless `key` is a cluster key that matches `name`."""
    if len(key) != CLUSTER_KEY_SIZE or (name != FIRST and name != name_of(key)):
        raise ValueError("the cluster key does not match its name")


def _decode(path: Path, data: bytes) -> list[RingKey]:
    if len(data) < _HEAD.size or data[: len(MAGIC)] != MAGIC:
        raise KeysLost(f"{path} is not a cluster key file: restore a copy, or rejoin with raftmft join --replace")
    _, version, checksum = _HEAD.unpack_from(data)
    body = data[_HEAD.size :]
    damaged = KeysLost(f"{path} is damaged: restore a copy, or rejoin with raftmft join --replace")
    if zlib.crc32(body) != checksum:
        raise damaged
    if version != VERSION:
        raise CorruptFile(
            f"{path} has key file format {version}, but this version supports format {VERSION}: run the "
            "version that wrote it"
        )
    try:
        keys = [RingKey(name, base, key) for name, base, key in unpack(body)]
        for key in keys:
            check_key(key.name, key.key)
    except FrameError, ValueError, TypeError:
        raise damaged from None
    return keys

"""Checksums that a sender states for its content, and the hashes that verify them."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Protocol

from blake3 import blake3

from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.immutable import immutable


class _Hash(Protocol):
    def update(self, data: memoryview, /) -> object: ...

    def digest(self) -> bytes: ...

    def copy(self) -> _Hash: ...


@dataclass(slots=True)
class _Sum:
    """Gives one of zlib's checksums the interface of a hash."""

    function: Callable[[memoryview, int], int]
    value: int

    def update(self, data: memoryview) -> None:
        self.value = self.function(data, self.value)

    def digest(self) -> bytes:
        return self.value.to_bytes(4)

    def copy(self) -> _Sum:
        return _Sum(self.function, self.value)


ALGORITHMS: dict[str, Callable[[], _Hash]] = {
    "sha256": hashlib.sha256,
    "sha512": hashlib.sha512,
    "blake3": blake3,
    "sha1": lambda: hashlib.sha1(usedforsecurity=False),
    "md5": lambda: hashlib.md5(usedforsecurity=False),
    "crc32": lambda: _Sum(zlib.crc32, 0),
    "adler32": lambda: _Sum(zlib.adler32, 1),
}
"""They detect accidents and authenticate nothing, so weak ones are useful too."""


@immutable
class Checksum:
    """A value of one of ALGORITHMS. `source` says where the sender has stated it."""

    algorithm: str
    value: bytes
    source: str = field(compare=False)


class Mismatch(Refused):
    """The content does not have the checksum that its sender has stated."""

    def __init__(self, stated: Checksum, actual: bytes) -> None:
        super().__init__(
            Code.INVALID,
            f"the content does not match {stated.source}: its {stated.algorithm} is "
            f"{actual.hex()}, not {stated.value.hex()}; it was discarded, so send it again",
        )


class Hashes:
    """Hashes one stream of bytes with several algorithms. `size` counts the bytes."""

    def __init__(self, algorithms: Iterable[str]) -> None:
        self._hashes = {name: ALGORITHMS[name]() for name in algorithms}
        self.size = 0

    def update(self, data: memoryview) -> None:
        """Adds the next bytes."""
        self.size += len(data)
        for running in self._hashes.values():
            running.update(data)

    def copy(self) -> Hashes:
        """Returns hashes that continue independently of these."""
        other = Hashes(())
        other._hashes = {name: running.copy() for name, running in self._hashes.items()}
        other.size = self.size
        return other

    def digest(self, algorithm: str) -> bytes:
        """Returns the digest of the bytes so far."""
        return self._hashes[algorithm].digest()

    def unmatched(self, checksums: Iterable[Checksum]) -> list[Checksum]:
        """Returns those checksums that the bytes so far do not have."""
        return [one for one in checksums if self.digest(one.algorithm) != one.value]

    def verify(self, checksums: Iterable[Checksum]) -> None:
        """Raises Mismatch unless the bytes so far have all these checksums."""
        if wrong := self.unmatched(checksums):
            raise Mismatch(wrong[0], self.digest(wrong[0].algorithm))

"""The chunks that a worker keeps in memory in order to send them to other members (worker/copy_sender.py).

A chunk that is also in a local segment is kept under its location, which merely saves reading it back. A chunk that
this member does not store is *held* under a number, until the node has no further copy of it to make.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import NamedTuple

from blake3 import blake3

from raftmft.files.write.buffers import SMALL_SLOT_BYTES
from raftmft.store.format import MAX_CHUNK, Location

MAX_OUTBOX_BYTES = 32 << 20
"""Further chunks are appended to a local segment, and read back from there."""


class Encoded(NamedTuple):
    """A chunk that is ready to be appended or sent: its id and its stored form."""

    id: bytes
    stored: bytes | bytearray | memoryview
    is_encrypted: bool

    def is_intact(self) -> bool:
        """Hashes the stored form and returns whether it matches the id."""
        return blake3(self.stored).digest() == self.id

    @property
    def memory_bytes(self) -> int:
        """The size of the buffer that it occupies."""
        return MAX_CHUNK if len(self.stored) > SMALL_SLOT_BYTES else len(self.stored)


class Outbox:
    """The outbox of one worker. It accepts chunks only while `is_open()`, that is, while there are other members."""

    def __init__(self) -> None:
        self.is_open: Callable[[], bool] = lambda: False
        self.is_stored_here: Callable[[bytes], bool] = lambda chunk_id: True
        """Returns whether a data chunk should be appended locally. It is a hint, and any thread may call it."""
        self._chunks: dict[Location | int, Encoded] = {}
        self._numbers = count(1)
        self.used_bytes = 0

    def add(self, key: Location | int, chunk: Encoded) -> bool:
        """Keeps the chunk if there is space, and returns whether there was."""
        if not self.is_open() or self.used_bytes + chunk.memory_bytes > MAX_OUTBOX_BYTES:
            return False
        self._chunks[key] = chunk
        self.used_bytes += chunk.memory_bytes
        return True

    def hold(self, chunk: Encoded) -> int | None:
        """Keeps a chunk that has no location. Returns its number, or None if there is no space."""
        number = next(self._numbers)
        return number if self.add(number, chunk) else None

    def get(self, key: Location | int) -> Encoded | None:
        """Returns the chunk, if it is here."""
        return self._chunks.get(key)

    def discard(self, key: Location | int) -> None:
        """Removes the chunk, if it is here."""
        if (chunk := self._chunks.pop(key, None)) is not None:
            self.used_bytes -= chunk.memory_bytes

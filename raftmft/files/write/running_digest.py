"""The BLAKE3 of a resumable upload, whose bytes arrive in several requests and possibly at several workers.

The state of a hash cannot be stored, so each worker keeps the state that it had at the end of a request. A client that
stays on one connection is therefore hashed once, as its bytes arrive. Bytes that another worker has received are read
back from the store: before a request if that is no more work than the request itself, and otherwise at the end.

A kept state only ever covers checkpointed bytes. Those never change, so it stays valid whoever continues the upload.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, chunk_count
from raftmft.files.write.upload import Upload

MAX_KEPT = 1024
"""How many states a worker keeps. Each takes 2 KiB."""
MAX_READ_BACK_S = 45.0
"""Limits the reading back during one request, because proxies do not wait much longer for a reply."""
READ_AHEAD_CHUNKS = 4

_kept: OrderedDict[int, tuple[int, blake3]] = OrderedDict()


class RunningDigest:
    """The hash of the first `size` bytes of an upload. `identity` is the upload's number in the cluster."""

    def __init__(self, identity: int) -> None:
        self._identity = identity
        self.size, kept = _kept.get(identity) or (0, blake3())
        self._hash = kept.copy()
        self._read_back_s = 0.0

    def update(self, offset: int, data: memoryview) -> None:
        """Adds bytes that were written at `offset`, unless earlier ones are still missing."""
        if offset == self.size:
            self._hash.update(data)
            self.size += len(data)

    async def catch_up(self, upload: Upload) -> None:
        """Reads back the upload's missing bytes until the time limit is reached. Raises RaftmftError."""
        while self.size < upload.size and self._read_back_s < MAX_READ_BACK_S:
            began_s, first = time.monotonic(), self.size // CHUNK_SIZE
            numbers = range(first, min(first + READ_AHEAD_CHUNKS, chunk_count(upload.size)))
            for number, chunk in zip(numbers, await asyncio.gather(*map(upload.bytes_of, numbers)), strict=True):
                self.update(self.size, memoryview(chunk)[self.size - number * CHUNK_SIZE:])
            self._read_back_s += time.monotonic() - began_s

    def hex(self, size: int) -> str:
        """Returns the digest if it covers exactly `size` bytes, and otherwise ""."""
        return self._hash.hexdigest() if self.size == size else ""

    def keep(self, checkpointed: int) -> None:
        """Keeps the state for the next request, if it covers only checkpointed bytes."""
        if 0 < self.size <= checkpointed:
            _kept[self._identity] = self.size, self._hash
            _kept.move_to_end(self._identity)
            if len(_kept) > MAX_KEPT:
                _kept.popitem(last=False)

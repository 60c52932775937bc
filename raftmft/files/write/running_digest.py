"""The digests of a resumable upload, whose bytes arrive in several requests and possibly at several workers.

The state of a hash cannot be stored, so each worker keeps the state that it had at the end of a request. A client that
stays on one connection is therefore hashed once, as its bytes arrive. Bytes that another worker has received are read
back from the store: before a request if that is no more work than the request itself, and otherwise at the end.

A kept state only ever covers checkpointed bytes. Those never change, so it stays valid whoever continues the upload.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import Sequence

from raftmft.core.manifest import CHUNK_SIZE, chunk_count
from raftmft.errors import NotApplied
from raftmft.files.checksums import Checksum, Hashes
from raftmft.files.write.upload import Upload

MAX_KEPT = 1024
"""How many states a worker keeps. Each takes 2 KiB."""
MAX_READ_BACK_S = 45.0
"""Limits the reading back during one request, because proxies do not wait much longer for a reply."""
READ_AHEAD_CHUNKS = 4

_kept: OrderedDict[tuple[int, frozenset[str]], Hashes] = OrderedDict()


class RunningDigest:
    """The hashes of the first `size` bytes of an upload: BLAKE3, and those that verify `checksums`.

    `number` identifies the upload in the cluster.
    """

    def __init__(self, number: int, checksums: Sequence[Checksum] = ()) -> None:
        algorithms = frozenset({"blake3", *(checksum.algorithm for checksum in checksums)})
        self._identity = (number, algorithms)
        self._checksums = checksums
        self._hashes = (_kept.get(self._identity) or Hashes(algorithms)).copy()
        self._read_back_s = 0.0

    @property
    def size(self) -> int:
        """The number of bytes that are hashed."""
        return self._hashes.size

    def update(self, offset: int, data: memoryview) -> None:
        """Adds bytes that were written at `offset`, unless earlier ones are still missing."""
        if offset == self.size:
            self._hashes.update(data)

    async def catch_up(self, upload: Upload) -> None:
        """Reads back the upload's missing bytes until the time limit is reached. Raises RaftmftError."""
        while self.size < upload.size and self._read_back_s < MAX_READ_BACK_S:
            began_s = time.monotonic()
            first = self.size // CHUNK_SIZE
            numbers = range(first, min(first + READ_AHEAD_CHUNKS, chunk_count(upload.size)))
            for number, chunk in zip(numbers, await asyncio.gather(*map(upload.bytes_of, numbers)), strict=True):
                self.update(self.size, memoryview(chunk)[self.size - number * CHUNK_SIZE :])
            self._read_back_s += time.monotonic() - began_s

    def verify(self, size: int) -> None:
        """Verifies the checksums of a file of this size. Raises Mismatch, or NotApplied if it is not all hashed yet."""
        if self._checksums and self.size != size:
            raise NotApplied(f"the checksum is verified for {self.size} of {size} bytes so far; try again to continue")
        self._hashes.verify(self._checksums)

    def hex(self, size: int) -> str:
        """Returns the digest if it covers exactly `size` bytes, and otherwise ""."""
        return self._hashes.digest("blake3").hex() if self.size == size else ""

    def keep(self, checkpointed: int) -> None:
        """Keeps the state for the next request, if it covers only checkpointed bytes."""
        if 0 < self.size <= checkpointed:
            _kept[self._identity] = self._hashes
            _kept.move_to_end(self._identity)
            if len(_kept) > MAX_KEPT:
                _kept.popitem(last=False)

"""What fsx (the file system exerciser of xfstests) does to a file, done to one on a mount and to a local model."""

from __future__ import annotations

import mmap
import os
import random
from pathlib import Path

MAX_BYTES = 3 << 20
BLOCK_BYTES = 200_000
KINDS = ("write", "write", "read", "read", "cut", "append", "sync", "map", "read map", "reopen", "rename")


class Twins:
    """A file of the mounted directory and one of a local directory; both begin empty."""

    def __init__(self, mounted: Path, local: Path, seed: int) -> None:
        self.paths = [mounted / "twin0", local / "twin0"]
        self._chance = random.Random(seed)
        self._files = [os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC) for path in self.paths]
        self._names = 0

    def close(self) -> None:
        """Closes both."""
        for file in self._files:
            os.close(file)

    def step(self, number: int) -> None:
        """The same random operation on both; AssertionError if they then differ in what it gave, or in size."""
        kind = self._chance.choice(KINDS)
        offset = self._chance.randrange(MAX_BYTES)
        size = self._chance.randrange(1, BLOCK_BYTES)
        data = self._chance.randbytes(size)
        gave = [self._do(which, kind, offset, data) for which in (0, 1)]
        assert gave[0] == gave[1], f"step {number}: {kind} at {offset} of {size} bytes"
        self._names += kind == "rename"

    def _do(self, which: int, kind: str, offset: int, data: bytes) -> object:
        file = self._files[which]
        path = self.paths[which]
        length = os.fstat(file).st_size
        given = None
        if kind == "write":
            given = os.pwrite(file, data, offset)
        elif kind == "append":
            given = os.pwrite(file, data, length)
        elif kind == "read":
            given = os.pread(file, len(data), offset)
        elif kind == "cut":
            os.truncate(path, offset) if offset % 2 else os.ftruncate(file, offset)
        elif kind == "sync":
            os.fsync(file)
        elif kind in ("map", "read map") and length:
            start = offset % length
            end = min(offset % length + len(data), length)
            with mmap.mmap(file, length) as view:
                given = view[start:end]
                if kind == "map":
                    view[start:end] = data[: end - start]
                    view.flush()
        elif kind == "reopen":
            os.close(file)
            self._files[which] = os.open(path, os.O_RDWR)
        elif kind == "rename":
            self.paths[which] = path.replace(path.with_name(f"twin{self._names + 1}"))
        return given, os.fstat(self._files[which]).st_size

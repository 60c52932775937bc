"""A pool of buffers for the whole chunks that clients read.

The kernel clears each page of new memory when it is first touched. For a megabyte, that takes longer than decrypting
it, so unused buffers are kept for later chunks. They need not be returned explicitly: a bytearray cannot be resized
while a view of it exists, so an attempt to resize it shows whether it is in use.
"""

from __future__ import annotations

import threading
from collections import deque

from raftmft.store.reader import LARGEST_RECORD

MAX_UNUSED = 8
"""The pool size above which taking a buffer also frees an unused one."""


class ChunkMemory:
    """A thread-safe pool of chunk buffers."""

    def __init__(self) -> None:
        self._buffers: deque[bytearray] = deque()
        self._lock = threading.Lock()

    def __len__(self) -> int:
        """Returns the number of buffers, whether used or not."""
        return len(self._buffers)

    def take(self) -> memoryview:
        """Returns a buffer of LARGEST_RECORD uninitialized bytes, which is in use while any view of it exists."""
        with self._lock:
            buffers = self._buffers
            for _ in range(len(buffers)):  # the one taken longest ago comes first
                buffers.rotate(-1)
                if _is_unused(buffers[-1]):
                    if len(buffers) > MAX_UNUSED and _is_unused(buffers[0]):
                        buffers.popleft()
                    return memoryview(buffers[-1])
            buffers.append(bytearray(LARGEST_RECORD))
            return memoryview(buffers[-1])


def _is_unused(buffer: bytearray) -> bool:
    try:
        buffer.append(0)
    except BufferError:
        return False
    buffer.pop()
    return True

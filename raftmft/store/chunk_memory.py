"""A pool of reusable buffers for whole chunks. Each process has one, `CHUNK_MEMORY`.

The kernel clears each page of new memory when it is first touched. For a megabyte, that takes longer than encrypting
and hashing it, so unused buffers are kept for later chunks.

A buffer is never returned explicitly. `take` hands it out through a wrapper object that every view of it keeps alive,
and the buffer returns to the pool when that object is freed. Memory that is still visible to anyone, such as a thread
whose caller was cancelled, therefore cannot be given to someone else.

A buffer still contains the bytes of its previous use, which may belong to another user. Whoever takes one must pass on
only the part that it has written.
"""

from __future__ import annotations

import ctypes
import mmap
import threading
import weakref
from collections import deque

from raftmft.store.format import MAX_CHUNK, RECORD_HEADER

BUFFER_BYTES = RECORD_HEADER + MAX_CHUNK
"""Enough for a chunk in any form, including the header of its record in a segment."""
MAX_UNUSED = 16
"""The most buffers that are kept while unused. Further ones are returned to the kernel immediately."""
IDLE_S = 2.0
"""A buffer that was not needed during a whole period of this length is returned to the kernel."""

_Wrapper = ctypes.c_ubyte * BUFFER_BYTES


class ChunkMemory:
    """A thread-safe pool of chunk buffers. It grows only when all of its buffers are in use."""

    def __init__(self, idle_s: float = IDLE_S) -> None:
        self._idle_s = idle_s
        # A buffer can return in any thread and inside the garbage collector, so that must not need the lock.
        self._unused: deque[mmap.mmap] = deque(maxlen=MAX_UNUSED)
        self._existing: weakref.WeakSet[mmap.mmap] = weakref.WeakSet()
        self._lock = threading.Lock()
        self._fewest_unused = 0
        self._is_timer_set = False

    def __len__(self) -> int:
        """Returns the number of buffers, whether used or not."""
        return len(self._existing)

    def take(self) -> memoryview:
        """Returns a buffer of BUFFER_BYTES with arbitrary content. It is in use while any view of it exists."""
        with self._lock:
            if self._unused:
                buffer = self._unused.pop()  # the most recently used one is the most likely to be in the CPU's cache
            else:
                buffer = mmap.mmap(-1, BUFFER_BYTES, flags=mmap.MAP_PRIVATE)
                self._existing.add(buffer)
            self._fewest_unused = min(self._fewest_unused, len(self._unused))
            if not self._is_timer_set:
                self._set_timer()
        wrapper = _Wrapper.from_buffer(buffer)
        weakref.finalize(wrapper, self._unused.append, buffer).atexit = False
        return memoryview(wrapper).cast("B")

    def _set_timer(self) -> None:
        # A thread serves both kinds of event loop. It exists only while the pool has buffers.
        timer = threading.Timer(self._idle_s, self._free_idle)
        timer.daemon = True
        timer.start()
        self._is_timer_set = True

    def _free_idle(self) -> None:
        """Frees the buffers that stayed unused since the previous call."""
        with self._lock:
            self._is_timer_set = False
            for _ in range(self._fewest_unused):
                self._unused.popleft()
            self._fewest_unused = len(self._unused)
            if self._existing:
                self._set_timer()


CHUNK_MEMORY = ChunkMemory()

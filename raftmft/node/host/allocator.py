"""Returns freed memory to the operating system. With another C library than glibc, these functions do nothing."""

from __future__ import annotations

import ctypes
import os

TRIM_INTERVAL_S = 30
"""The heap only shrinks at its end, so one cached page would otherwise retain all the freed buffers below it."""
_M_ARENA_MAX = -8
_LIBC = ctypes.CDLL(None)
_IS_GLIBC = hasattr(_LIBC, "malloc_trim")


def share_heap() -> None:
    """Makes all threads use one heap, unless the environment sets their number. Call it before any thread starts.

    By default, glibc creates up to eight heaps per core. Each grows to the peak of the threads that have used it, other
    threads cannot reuse its free space, and `trim_heap` does not release the space at its end.
    """
    if _IS_GLIBC and "MALLOC_ARENA_MAX" not in os.environ:
        _LIBC.mallopt(_M_ARENA_MAX, 1)


def trim_heap() -> None:
    """Releases the heap's free pages. Call it in a thread, periodically and after work that needed much memory."""
    if _IS_GLIBC:
        _LIBC.malloc_trim(ctypes.c_size_t(0))

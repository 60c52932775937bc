"""Returns freed memory to the operating system."""

from __future__ import annotations

import ctypes

_MALLOC_TRIM = getattr(ctypes.CDLL(None), "malloc_trim", None)


def trim_heap() -> None:
    """Releases the free pages of glibc's heaps. Call it in a thread, after work that needed much memory.

    glibc keeps what one thread has freed, and other threads cannot reuse it. With another C library, this does nothing.
    """
    if _MALLOC_TRIM is not None:
        _MALLOC_TRIM(ctypes.c_size_t(0))

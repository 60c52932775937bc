"""Anonymous files in memory. One gives a private key a path, since `ssl` reads keys only from files."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager

_MFD_CLOEXEC = 1


@contextmanager
def memory_file(content: bytes) -> Iterator[str]:
    """Yields the path of an anonymous file in memory that has this content. Raises OSError."""
    with open(create_memory_file("key"), "wb", buffering=0) as file:
        file.write(content)
        yield f"/proc/self/fd/{file.fileno()}"


def create_memory_file(name: str) -> int:
    """Returns the descriptor of an empty file in memory. `name` only appears in /proc. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    # A Python that was built against an old C library, like conda-forge's, lacks the function.
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor

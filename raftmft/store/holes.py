"""Punches holes in files with fallocate(2), which `os` does not expose. This frees space but keeps the file's size."""

from __future__ import annotations

import ctypes
import os

KEEP_SIZE = 1
PUNCH_HOLE = 2

_LIBC = ctypes.CDLL(None, use_errno=True)
_FALLOCATE = getattr(_LIBC, "fallocate64", None) or _LIBC.fallocate
_FALLOCATE.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)


def punch(fd: int, start: int, end: int) -> None:
    """Zeroes the bytes from `start` to `end` and frees the whole pages among them.

    Raises OSError, with EOPNOTSUPP if the file system does not support holes.
    """
    if _FALLOCATE(fd, PUNCH_HOLE | KEEP_SIZE, start, end - start):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))

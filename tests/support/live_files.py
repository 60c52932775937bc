"""Inspects the files of a running node, which may delete one between the listing and the access."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path


def read_existing[T](paths: Iterable[Path], read: Callable[[Path], T]) -> Iterator[tuple[Path, T]]:
    """Yields each path that still exists, with the result of `read`."""
    for path in paths:
        try:
            result = read(path)
        except FileNotFoundError:
            continue
        yield path, result

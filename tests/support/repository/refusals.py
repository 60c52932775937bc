"""Checks the errors of storage backends."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftmft.repository.storage.base import ObjectMissing, Storage, StorageError


def failure(storage: Storage, operation: Callable[[], object]) -> str:
    """Returns the error of an operation. It must be one line, name the location, and not claim a missing object."""
    with pytest.raises(StorageError) as caught:
        operation()
    text = str(caught.value)
    assert text.startswith(str(storage)) and "\n" not in text and not isinstance(caught.value, ObjectMissing)
    return text


def failures(storage: Storage) -> list[str]:
    """Returns the errors of all four operations."""
    return [
        failure(storage, operation)
        for operation in (
            lambda: storage.put("packs/ab/new", b"x"),
            lambda: storage.get("config"),
            lambda: list(storage.list("packs/")),
            lambda: storage.delete("config"),
        )
    ]

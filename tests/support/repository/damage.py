"""Damages the objects of a repository in memory."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.repository.packs import path_of
from raftmft.repository.repository import Repository
from tests.support.repository.memory import blobs, flipped

DAMAGE: dict[str, Callable[[bytes], bytes | None]] = {
    "missing": lambda data: None,
    "empty": lambda data: b"",
    "truncated": lambda data: data[: len(data) // 2],
    "flipped magic": lambda data: flipped(data, 0),
    "flipped version": lambda data: flipped(data, 11),
    "flipped middle": lambda data: flipped(data, len(data) // 2),
    "flipped end": lambda data: flipped(data, -1),
}


def damage(objects: dict[str, bytes], name: str, how: str) -> None:
    if (changed := DAMAGE[how](objects.pop(name))) is not None:
        objects[name] = changed


def pack_with(repository: Repository, number: int) -> str:
    return path_of(repository.catalog.use(lambda cache: cache.places(list(blobs([number]))))[0].pack)

"""A file that only occupies space, and that the node deletes when its disk is completely full."""

from __future__ import annotations

import logging
import os
from contextlib import suppress
from pathlib import Path

from raftmft.logs.lines import fields
from raftmft.store.reserve import BALLAST_FLOORS, TIGHT_FLOORS, free_and_floor

log = logging.getLogger(__name__)

NAME = "ballast"
NEEDED_BELOW_BYTES = 4 << 30
"""A disk with more free space gets no ballast, and one with twice as much loses it."""


class Ballast:
    """The ballast in a directory. Any thread may use it. After an error, the ballast is missing until the next call."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._path = folder / NAME

    def is_due(self, free: int, floor: int) -> bool:
        """Returns whether `adjust` has work to do, given the disk's free space and floor in bytes."""
        if free <= floor or free > 2 * NEEDED_BELOW_BYTES:
            return os.access(self._path, os.F_OK)
        return (BALLAST_FLOORS + TIGHT_FLOORS) * floor < free < NEEDED_BELOW_BYTES and not self._is_complete(floor)

    def adjust(self) -> None:
        """Creates or deletes the file, as the free space requires. It blocks."""
        with suppress(OSError):
            free, floor = free_and_floor(self._folder)
            if not self.is_due(free, floor):
                return
            if floor < free < NEEDED_BELOW_BYTES:
                with open(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600), "wb") as file:
                    os.posix_fallocate(file.fileno(), 0, BALLAST_FLOORS * floor)
                return
            self._path.unlink()
            if free <= floor:
                log.error(
                    "the disk is completely full, so %s was deleted to let clients delete files; free some space",
                    self._path,
                    extra=fields(file=self._path),
                )

    def _is_complete(self, floor: int) -> bool:
        try:
            return self._path.stat().st_size >= BALLAST_FLOORS * floor
        except OSError:
            return False

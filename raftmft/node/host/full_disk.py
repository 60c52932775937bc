"""Waiting while the disk is full to the last: something else than this node has filled it (store/reserve.py).

What cannot be put off, the journal and the start of a node, waits here for room in place of failing. So a full disk is
to the cluster what a disk that does not answer is: nothing is promised that is not on it, the others go on, and so does
this member once somebody made room.
"""

from __future__ import annotations

import errno
import logging
import os
import threading
from collections.abc import Callable
from pathlib import Path

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.store.reserve import floor_bytes

log = logging.getLogger(__name__)

LOOK_EVERY_S = 0.25


def is_full(folder: str | os.PathLike[str]) -> bool:
    """Whether the disk of this folder has no room but for what cannot wait."""
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize <= floor_bytes(disk.f_blocks * disk.f_frsize)


class FullDiskWait:
    """For threads: `wait` blocks while the disk is full, until `give_up`, or until `is_over()`."""

    def __init__(self, folder: Path, is_over: Callable[[], bool] = lambda: False) -> None:
        self._folder, self._is_over = folder, is_over
        self._over = threading.Event()

    def wait(self, is_refused: bool = False) -> bool:
        """True: try to write (again). False: it is not waited for any more. `is_refused`: the disk has just said that
        it is full, whatever it tells of its room.
        """
        if not is_refused and not is_full(self._folder):
            return True
        log.error("%s: the disk is completely full, so this node is paused; free some space", self._folder,
                  extra=fields(file=self._folder))
        while not self._over.wait(LOOK_EVERY_S) and not self._is_over():
            if not is_full(self._folder):
                log.warning("%s: the disk has free space again; this node is resuming", self._folder,
                            extra=fields(file=self._folder))
                return True
        return False

    def give_up(self) -> None:
        """The node ends: nobody waits any more."""
        self._over.set()


def explained(error: BaseException, folder: Path) -> BaseException:
    """An error that ends the node, as people are told of it: of a full disk the system says not even which it is."""
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return RaftmftError(f"{folder}: the disk is full; free some space, then start the node again")
    return error

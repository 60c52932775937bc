"""Keeps a replaced cluster key until the checkpoint no longer needs it.

The secrets in the checkpoint are sealed with the key of its time, so `raftmft restore` needs that key. It is kept
outside the key ring, where nothing can sign or verify with it.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import trio

from raftmft.cluster.keyring import KeyRing, KeysLost, RingKey
from raftmft.errors import RaftmftError
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.store.files import fsync_directory
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LOOK_EVERY_S = 0.25
RETRY_S = 30.0


class RetiredKeys:
    """The keys in the file `path`, which has the format of a key ring. `current()` names the state's key."""

    def __init__(self, path: Path, current: Callable[[], str], save_checkpoint: Callable[[], Awaitable[None]]) -> None:
        self._path = path
        self._current = current
        self._save_checkpoint = save_checkpoint
        self._ring = KeyRing(path, read_retired(path))
        self._due = trio.Event()
        if path.exists():
            self._due.set()

    def __contains__(self, name: str) -> bool:
        return name in self._ring

    def add(self, keys: Sequence[RingKey]) -> None:
        """Durably stores keys, and requests a checkpoint even if there are none. Raises OSError."""
        for key in keys:
            self._ring.fetched(key.name, key.key)
        self._due.set()

    async def run(self) -> None:
        """Saves a checkpoint after each change of the key and then erases the file, until it is cancelled."""
        while True:
            await self._due.wait()
            while self._current() in self._ring:  # after a crash, the change must first be applied again
                await beat(LOOK_EVERY_S)
            self._due = trio.Event()
            try:
                await self._save_checkpoint()
                if not self._due.is_set():
                    self._path.unlink(missing_ok=True)
                    self._ring = KeyRing(self._path, ())
                    await trio.to_thread.run_sync(fsync_directory, self._path.parent)
            except (RaftmftError, OSError) as error:
                note_error(error)
                log.warning("the previous cluster key stays in %s until the state is saved: %s", self._path, error)
                self._due.set()
                await trio.sleep(RETRY_S)
            note_run()


def read_retired(path: Path) -> tuple[RingKey, ...]:
    """Returns the keys in the file, or none if it is missing or damaged. Raises OSError or RaftmftError."""
    try:
        return KeyRing.load(path).keys()
    except FileNotFoundError, KeysLost:
        return ()

"""Counts the blocked symbolic links in the background, so that a request for the status does not have to.

One rename or change of a grant can affect any number of links, so all links are examined again after such changes. The
pauses between these passes grow with their duration.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run

MIN_PAUSE_S = 1.0
MAX_PAUSE_S = 3600.0
PAUSE_FACTOR = 50
SCAN_PAUSE_S = 1.0
RECOUNT_EVERY_S = 600.0
"""The interval while links are blocked, because an upload or a rule can also replace one."""
_CHANGES = (
    c.Symlink,
    c.Link,
    c.Rename,
    c.ScreenedRename,
    c.Remove,
    c.Mkdir,
    c.RestorePut,
    c.CheckedRestorePut,
    c.RestoreRemove,
    c.Arrange,
    c.UserRename,
    c.FeatureRaise,
    c.ImportEntry,
)


class SymlinkMonitor:
    """Keeps `blocked` up to date while `run` is running."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._changed = trio.Event()
        self.blocked = 0
        state.subscribe(self._wake, _CHANGES)
        state.on_installed(self._wake)

    def _wake(self, *_: object) -> None:
        self._changed.set()

    async def run(self) -> None:
        """Counts until cancelled."""
        while True:
            await self._finish_scan()
            self._changed = trio.Event()
            began_s = trio.current_time()
            count = 0
            for _, finding in self._machine.blocked_symlinks.examine():
                count += finding is not None
                await trio.lowlevel.checkpoint()
            self.blocked = count
            note_run()
            await trio.sleep(min(MAX_PAUSE_S, max(MIN_PAUSE_S, PAUSE_FACTOR * (trio.current_time() - began_s))))
            with trio.move_on_after(RECOUNT_EVERY_S if count else float("inf")):
                await self._changed.wait()

    async def _finish_scan(self) -> None:
        """The scan after an upgrade advances with log entries, of which an idle cluster has none."""
        while self._machine.namespace.symlinks.is_scanning:
            with suppress(RaftmftError):
                await self._epoch.execute(c.NoOp())
            await trio.sleep(SCAN_PAUSE_S)

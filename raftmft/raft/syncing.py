"""A dedicated thread for the journal's syncs, with minimal overhead between it and the event loop.

Every commit waits for a sync on a majority, so each one pays for the handoff to the thread. Using trio's thread pool
takes half a dozen steps to start and two event loop iterations to return. Here, each direction is one write to an
eventfd. The thread runs one step at a time and touches only what that step touches.

The eventfds are accessed with os.read and os.write, which retry after a signal (PEP 475). os.eventfd_read and
os.eventfd_write would raise InterruptedError.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable

import trio

from raftmft.errors import RaftmftError

ONE = (1).to_bytes(8, sys.byteorder)
"""What an eventfd takes to wake its reader."""


class SyncThread:
    """Runs blocking steps, one at a time. `close` it at the end."""

    def __init__(self) -> None:
        self._begin, self._done = os.eventfd(0, os.EFD_CLOEXEC), os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._step: Callable[[], object] | None = None
        self._error: BaseException | None = None
        self._running = False
        # A daemon: a disk that never answers must not hold up the end of the process.
        self._thread = threading.Thread(target=self._serve, name="raft sync", daemon=True)
        self._thread.start()

    def begin(self, step: Callable[[], object]) -> None:
        """The thread runs `step`, which cannot be called back. The one before must have been waited for."""
        assert not self._running, "one step at a time"
        self._step, self._running = step, True
        os.write(self._begin, ONE)

    def check(self) -> None:
        """RaftmftError if the thread has died: whether its step was done is unknown, and `wait` never returns."""
        if not self._thread.is_alive():
            self._running = False
            raise RaftmftError("the journal's sync thread has died")

    async def wait(self) -> None:
        """Returns once the present step has, or else the next one; raises what it raised. Cancelled: the step is still
        to be waited for.
        """
        await trio.lowlevel.wait_readable(self._done)
        os.read(self._done, len(ONE))
        self._running = False
        error, self._error = self._error, None
        if error is not None:
            raise error

    def close(self) -> None:
        """Ends the thread and frees what it held. Harmless twice. If a step was not waited for, all is left to
        the end of the process: the step may be stuck in the disk.
        """
        if self._begin < 0 or self._running:
            return
        self._step = None
        os.write(self._begin, ONE)
        self._thread.join()
        os.close(self._begin)
        os.close(self._done)
        self._begin = self._done = -1

    def _serve(self) -> None:
        while True:
            os.read(self._begin, len(ONE))
            step = self._step
            if step is None:
                return
            try:
                step()
            except BaseException as error:
                self._error = error
            del step
            os.write(self._done, ONE)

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

from raftmft.errors import RaftmftError

ONE = (1).to_bytes(8, sys.byteorder)
"""The value that is written to an eventfd to wake its reader."""


class SyncThread:
    """Runs blocking steps, one at a time. Call `close` when done."""

    def __init__(self) -> None:
        self._begin = os.eventfd(0, os.EFD_CLOEXEC)
        self._done = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._step: Callable[[], object] | None = None
        self._error: BaseException | None = None
        self._running = False
        # A daemon thread, so that a hung disk does not prevent the process from exiting.
        self._thread = threading.Thread(target=self._serve, name="raft sync", daemon=True)
        self._thread.start()

    def begin(self, step: Callable[[], object]) -> None:
        """Starts `step` in the thread. It cannot be cancelled. `finish` must have been called for the previous step."""
        assert not self._running, "one step at a time"
        self._step = step
        self._running = True
        os.write(self._begin, ONE)

    def check(self) -> None:
        """Raises RaftmftError if the thread has died. The end of its step would then never be reported."""
        if not self._thread.is_alive():
            self._running = False
            raise RaftmftError("the journal's sync thread has died")

    def fileno(self) -> int:
        """Returns the descriptor that is readable once the step has ended."""
        return self._done

    def finish(self) -> None:
        """Takes the step's result after `fileno` has become readable, and raises the step's exception, if any."""
        os.read(self._done, len(ONE))
        self._running = False
        error = self._error
        self._error = None
        if error is not None:
            raise error

    def close(self) -> None:
        """Stops the thread and closes its descriptors. Idempotent. Does nothing if a step is not finished,
        because that step may be blocked on the disk. The exit of the process then cleans up.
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

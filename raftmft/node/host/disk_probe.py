"""Times a small synced write, so that a node notices a slow or hung disk, and its recovery, without other work."""

from __future__ import annotations

import errno
import logging
import math
import os
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path

from raftmft.logs.lines import fields

log = logging.getLogger(__name__)

BLOCK_BYTES = 4096
DISK_ERRORS = (errno.EIO, errno.EROFS, errno.ESTALE)
"""Other errors, such as a lack of space or descriptors, do not show that the disk has failed."""


class DiskProbe:
    """Overwrites one block of an unnamed file in `directory`. No method blocks. Call `close` when done."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.last_sync = (-math.inf, 0.0)
        """When the last probe ended, on the monotonic clock, and how many seconds it took."""
        self._began_s = math.inf
        self._is_closed = False
        self._due = threading.Event()
        # A daemon thread, so that a hung disk does not prevent the process from exiting.
        threading.Thread(target=self._serve, name="disk probe", daemon=True).start()

    @property
    def pending_s(self) -> float:
        """The age of the probe in progress, or 0.0. One that the disk has failed counts until another succeeds."""
        return max(0.0, time.monotonic() - self._began_s)

    def begin(self) -> None:
        """Starts a probe, unless one is running."""
        self._due.set()

    def close(self) -> None:
        """Lets the thread close the file and end, without waiting for that."""
        self._is_closed = True
        self._due.set()

    def _serve(self) -> None:
        file = None
        has_failed = False
        with ExitStack() as stack:
            while not self._is_closed and self._due.wait() and not self._is_closed:
                block = os.urandom(BLOCK_BYTES)  # a file system may skip unchanged data
                began_s = time.monotonic()
                self._began_s = min(self._began_s, began_s)
                try:
                    file = file or stack.enter_context(tempfile.TemporaryFile(dir=self._directory, buffering=0))
                    os.pwrite(file.fileno(), block, 0)
                    os.fdatasync(file.fileno())
                    has_failed = False
                except OSError as error:
                    if error.errno in DISK_ERRORS and not has_failed:
                        log.error(
                            "a test write in %s failed (%s); check the disk and the kernel log",
                            self._directory,
                            error.strerror,
                            extra=fields(file=str(self._directory)),
                        )
                    has_failed = error.errno in DISK_ERRORS
                ended_s = time.monotonic()
                self.last_sync = (ended_s, ended_s - began_s)
                if not has_failed:
                    self._began_s = math.inf
                self._due.clear()

"""The index of the chunks in a directory of segments. The node process owns it.

Opening the index reads the hint file of every finished segment. A segment without a hint file was left by a process
that died. It is fdatasynced, scanned (scan.py) and finished, so every chunk in the newly opened index is durable. Later
chunks are added when their writers report them, before they are durable. See SegmentReader.sync.
"""

from __future__ import annotations

import logging
import os
import threading
import time
from collections.abc import Callable

from raftmft.store import files, format
from raftmft.store.errors import SegmentBusy
from raftmft.store.scan import Scan, scan
from raftmft.store.table import ChunkTable

log = logging.getLogger(__name__)

LOCK_WAIT_S = 2.0
"""How long opening waits for processes that are exiting. Workers exit within 1 s of their node."""
LOCK_POLL_S = 0.02


class ChunkIndex(ChunkTable):
    """The table of the chunks in a directory. All methods may be called from any thread. Opening and adopting block,
    whereas lookups and updates take microseconds.

    `problems` has one line for each case of damage to durable data, which is also logged. `busy` lists the segments
    that a running process was still writing when the index was opened. Call `adopt` for them after it has exited.

    `on_lost` is called, in the thread that finds the damage, if chunks may have been lost. It must durably record that
    copies are missing, because the segment is finished afterward and the next start will find no damage.

    The lock `changing` must be held to modify a finished segment or its hint file.
    """

    def __init__(self, directory: str | os.PathLike[str], *, lock_wait_s: float = LOCK_WAIT_S,
                 on_lost: Callable[[], None] = lambda: None) -> None:
        """Opens the directory, and creates it if necessary. Raises OSError, or CorruptFile for another format version.
        """
        super().__init__()
        self._directory = os.fspath(directory)
        self.problems: list[str] = []
        self._on_lost = on_lost
        self.busy: list[str] = []
        self.changing = threading.Lock()
        os.makedirs(self._directory, files.DIRECTORY_MODE, exist_ok=True)
        files.clear_orphans(self._directory)
        give_up = time.monotonic() + lock_wait_s
        for segment in files.list_segments(self._directory):
            while True:
                try:
                    self.adopt(segment)
                except SegmentBusy:
                    if time.monotonic() < give_up:
                        time.sleep(LOCK_POLL_S)
                        continue
                    self.busy.append(segment)
                break

    def adopt(self, segment: str) -> None:
        """Syncs and finishes a segment whose writer has died, and indexes exactly its intact chunks.

        For a finished segment, it only adds the chunks that are neither indexed nor given up. It blocks, so call it in
        a thread. Raises SegmentBusy if the writer is running, CorruptFile for another format version, or OSError.
        """
        path = os.path.join(self._directory, segment)
        with self.changing:
            fd = os.open(path, os.O_RDWR)
            try:
                salt = format.parse_segment_header(files.pread_readable(fd, format.SEGMENT_HEADER, 0), path)
                if not self._load_finished(segment, os.fstat(fd).st_size, salt):
                    if not files.try_lock(fd):
                        raise SegmentBusy(f"{path} is still being written by another process")
                    # The writer may have finished the segment between the first check and the lock.
                    if not self._load_finished(segment, os.fstat(fd).st_size, salt):
                        self._scan_and_finish(segment, fd, salt)
            finally:
                os.close(fd)

    def adopt_all(self, writer: str) -> list[str]:
        """Adopts every segment of a writer that has died, and returns their names. Raises the errors of `adopt`."""
        segments = [name for name in files.list_segments(self._directory)
                    if (format.parse_segment_name(name) or ("",))[0] == writer]
        for segment in segments:
            try:
                self.adopt(segment)
            except FileNotFoundError:
                pass  # it had no live chunks and was deleted
        return segments

    def _load_finished(self, segment: str, size: int, salt: bytes | None) -> bool:
        """Loads the segment's chunks from its hint file. Returns False if there is no matching hint file."""
        hint = files.read_hint(self._directory, segment)
        if hint is None or hint.end > size or salt not in (None, hint.salt):
            return False
        if salt is None:
            self._found(segment, ["its header is damaged; its chunks are located through the hint file"])
        self.load(segment, hint.entries)
        return True

    def _scan_and_finish(self, segment: str, fd: int, salt: bytes | None) -> None:
        """Scans, finishes and indexes the segment. The caller must have the segment's lock."""
        os.fdatasync(fd)
        hinted = os.path.exists(os.path.join(self._directory, format.hint_name(segment)))
        if salt is None:
            if hinted or any(files.pread_readable(fd, format.SEGMENT_HEADER, 0)):
                self._found(segment, ["its header is damaged; its chunks are lost on this node"])
                self.drop(segment)
                self._on_lost()
                return
            self.drop(segment)
            os.unlink(os.path.join(self._directory, segment))
            return
        found: Scan = scan(fd, salt)
        if hinted:
            self._found(segment, ["its hint file was damaged and is being rebuilt"])
        self._found(segment, found.problems)
        if found.torn or found.problems:
            self._on_lost()
            self.drop(segment)  # chunks that its writer reported but did not make durable
        if found.hint.entries:
            files.finish(self._directory, segment, fd, found.hint)
            self.load(segment, found.hint.entries)
        elif not found.problems:
            os.unlink(os.path.join(self._directory, segment))

    def _found(self, segment: str, problems: list[str]) -> None:
        for problem in problems:
            self.problems.append(f"{segment}: {problem}")
            log.error("%s: %s", segment, problem)

"""The index of the chunks in a directory of segments. The node process owns it.

Opening the index compares it with the directory, and reads the segments that do not match their seals (DESIGN.md). A
segment without a hint file was left by a process that died. It is fdatasynced, scanned (scan.py) and finished, so every
chunk in the newly opened index is durable. Later chunks are added when their writers report them, before they are
durable. See SegmentReader.sync.
"""

from __future__ import annotations

import logging
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from zlib import crc32

from raftmft.store import file_system, files, format
from raftmft.store.checkpoints import UNLOGGED_BYTES, StoredTable
from raftmft.store.errors import IndexDamaged, SegmentBusy, StoreFull
from raftmft.store.format import Hint, Location, digest_of, fingerprint
from raftmft.store.index_files import IndexFiles
from raftmft.store.scan import scan

log = logging.getLogger(__name__)

LOCK_WAIT_S = 2.0
"""How long opening waits for processes that are exiting. Workers exit within 1 s of their node."""
LOCK_POLL_S = 0.02
PROGRESS_EVERY_S = 5.0
_STAT_BLOCK_BYTES = 512
"""The unit of `st_blocks`."""


class ChunkIndex(StoredTable):
    """The table of the chunks in a directory. All methods may be called from any thread. Opening and adopting block,
    whereas lookups and updates take microseconds.

    `problems` has one line for each case of damage to durable data, which is also logged. `busy` lists the segments
    that a running process was still writing when the index was opened. Call `adopt` for them after it has exited.

    `on_lost` is called, in the thread that finds the damage, if chunks may have been lost. It must durably record that
    copies are missing, because the segment is finished afterward and the next start will find no damage.

    The lock `changing` must be held to modify a finished segment or its hint file.
    """

    def __init__(
        self,
        directory: str | os.PathLike[str],
        *,
        lock_wait_s: float = LOCK_WAIT_S,
        on_lost: Callable[[], None] = lambda: None,
        persistent: bool = False,
    ) -> None:
        """Opens the directory, and creates it if necessary. Raises OSError, StoreFull if there is no space to build the
        index, or CorruptFile for a segment of another format version.

        Only the directory's owner may set `persistent`. Without it, the index's files are ignored and all hint files
        are read into memory, which shows what the segments themselves contain.
        """
        os.makedirs(directory, files.DIRECTORY_MODE, exist_ok=True)
        super().__init__(IndexFiles(os.fspath(directory)) if persistent else None)
        self._directory = os.fspath(directory)
        self.holes_free_space = file_system.holes_free_space(self._directory)
        self.problems: list[str] = []
        self._on_lost = on_lost
        self.busy: list[str] = []
        self.changing = threading.Lock()
        self._is_opening = True
        if self._files is None:
            self._compare(lock_wait_s)
        else:
            try:
                self._open_and_compare(self._files, lock_wait_s)
            except IndexDamaged as error:
                log.warning("%s is damaged or has another format: rebuilding the chunk index", error.path)
                self._files.invalidate()
                self._open_and_compare(self._files, lock_wait_s)
        self._is_opening = False

    def _open_and_compare(self, stored: IndexFiles, lock_wait_s: float) -> None:
        self._open(stored)
        self._compare(lock_wait_s)
        with suppress(StoreFull), self._writer(stored):
            if len(self._unlogged) > 2 * UNLOGGED_BYTES:
                self._checkpoint(stored)  # spares the next start a long replay
            else:
                self._write_log(stored)

    def _compare(self, lock_wait_s: float) -> None:
        """Makes the index agree with the directory."""
        present = files.list_segments(self._directory)
        files.clear_orphans(self._directory, set(present))
        missing = set(self.segments.names).difference(present)
        # A power failure may remove a segment that was never synced, but not one that was finished.
        if lost := [name for name in missing if self.copy_count(name) and self._value(self.segments.seal, name)]:
            log.error(
                "%d segments are missing from %s, such as %s; their chunks are fetched from other members",
                len(lost),
                self._directory,
                min(lost),
            )
            self._on_lost()
        for segment in missing:
            self.gone(segment)
        unsealed = [segment for segment in present if not self._is_sealed(segment)]
        self.busy = []
        deadline = time.monotonic() + lock_wait_s
        reported = time.monotonic()
        for done, segment in enumerate(unsealed):
            if time.monotonic() - reported >= PROGRESS_EVERY_S:
                reported = time.monotonic()
                log.info("building the chunk index: %d of %d segments read", done, len(unsealed))
            if not self._adopt_before(segment, deadline):
                self.busy.append(segment)
            if self.stored_since(self.checked, limit=0) is None:
                self._arrivals.clear()  # all chunks will be checked anyway
        self.changed = {segment for segment in unsealed if not self._value(self.segments.disk_bytes, segment)}

    def _adopt_before(self, segment: str, deadline: float) -> bool:
        """Like `adopt`, but waits for the segment's writer to exit. Returns False if it still runs at the deadline."""
        while True:
            try:
                self.adopt(segment)
            except SegmentBusy:
                if time.monotonic() >= deadline:
                    return False
                time.sleep(LOCK_POLL_S)
            else:
                return True

    def seal(self, segment: str) -> bool:
        """Records the seal and disk usage of a finished segment. Returns False if it has no hint file. It blocks."""
        measured = self._stamp(segment)
        if measured is None:
            return False
        stamp, status = measured
        hint = files.read_hint(self._directory, segment)
        is_usable = hint is not None and hint.end <= status.st_size
        digest = digest_of(format.unpack_entries(hint.entries)) if hint else 0
        self._record_seal(segment, (stamp ^ digest) if is_usable else 0, status)
        return True

    def disk_bytes(self, status: os.stat_result) -> int:
        """Returns the disk usage of a segment. Its holes count as used, unless they are known to free space."""
        return status.st_blocks * _STAT_BLOCK_BYTES if self.holes_free_space else status.st_size

    def unclean_segments(self) -> set[str]:
        """Returns the segments that are open, or have garbage or chunks that are not indexed. It blocks."""
        present = files.list_segments(self._directory)
        return {segment for segment in present if self.garbage_bytes(segment) or not self._is_sealed(segment)}

    def _is_sealed(self, segment: str) -> bool:
        """Whether the segment's files are unchanged and fully indexed. If so, records its disk usage."""
        measured = self._stamp(segment)
        if measured is None:
            return False
        stamp, status = measured
        with self.lock:
            row = self.segments.row(segment)
            if row < 0 or self.segments.seal[row] != stamp ^ self.segments.digest[row]:
                return False
            self.segments.set_disk_bytes(row, max(1, self.disk_bytes(status)))  # 0 would mean "not measured"
            return True

    def _record_seal(self, segment: str, seal: int, status: os.stat_result) -> None:
        with self.lock:
            self._set_seal(segment, seal)
            self.segments.set_disk_bytes(self.segments.row(segment), max(1, self.disk_bytes(status)))
            self.changed.add(segment)

    def _stamp(self, segment: str) -> tuple[int, os.stat_result] | None:
        """Returns a number that changes with the segment or its hint file, and the segment's status, if both exist."""
        try:
            hint = os.stat(f"{self._directory}/{format.hint_name(segment)}")
            status = os.stat(f"{self._directory}/{segment}")
        except FileNotFoundError:
            return None
        crc = crc32(b"%d %d %d" % (hint.st_mtime_ns, status.st_size, status.st_mtime_ns))
        return hint.st_size << 32 | crc, status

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
        segments = files.list_segments(self._directory, writer)
        for segment in segments:
            try:
                if not self._is_sealed(segment):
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
            self._report(segment, ["its header is damaged; its chunks are located through the hint file"])
        digest = self._match(segment, hint)
        if (measured := self._stamp(segment)) is not None:
            stamp, status = measured
            self._record_seal(segment, stamp ^ digest, status)
        return True

    def _match(self, segment: str, hint: Hint) -> int:
        """Makes the index list exactly the hint's chunks, except those that were given up. Returns its digest."""
        digest = digest_of(format.unpack_entries(hint.entries))
        if self.digest(segment) != digest:
            self.load(segment, hint.entries)
        if self.digest(segment) != digest:  # some garbage has been reclaimed, or is indexed too
            garbage = self.garbage(segment)
            remaining = {
                fingerprint(*entry)
                for entry in format.unpack_entries(hint.entries)
                if fingerprint(*entry) in garbage and not self._has(segment, entry)
            }
            self.reclaimed(segment, garbage - remaining)
            if garbage - remaining:  # a crash may have come between the new hint file and the holes
                self.note_remains(segment)
        if self.digest(segment) != digest:  # some indexed copies never became durable, or have been reclaimed
            if self._is_opening:
                self.drop(segment)
                self.load(segment, hint.entries)
            else:  # this is slower, but the other copies never appear to be missing
                stale = set(self.entries_in(segment)).difference(format.unpack_entries(hint.entries))
                for chunk_id, offset, length in stale:
                    self.discard(chunk_id, Location(segment, offset, length))
        return digest

    def _scan_and_finish(self, segment: str, fd: int, salt: bytes | None) -> None:
        """Scans, finishes and indexes the segment. The caller must have the segment's lock."""
        os.fdatasync(fd)
        hinted = os.path.exists(os.path.join(self._directory, format.hint_name(segment)))
        if salt is None:
            if hinted or any(files.pread_readable(fd, format.SEGMENT_HEADER, 0)):
                self._report(segment, ["its header is damaged; its chunks are lost on this node"])
                self.drop(segment)
                self._on_lost()
                return
            self.gone(segment)
            os.unlink(os.path.join(self._directory, segment))
            return
        found = scan(fd, salt)
        if hinted:
            self._report(segment, ["its hint file was damaged and is being rebuilt"])
        self._report(segment, found.problems)
        if found.torn or found.problems:
            self._on_lost()  # before finishing the segment, after which no start would notice the loss
        if found.hint.entries:
            self._match(segment, found.hint)  # first, because there may be no space for the hint file
            if found.torn or found.problems:
                self.note_remains(segment)
            files.finish(self._directory, segment, fd, found.hint)
            self.seal(segment)
        elif found.problems:
            self.drop(segment)
        else:
            self.gone(segment)
            os.unlink(os.path.join(self._directory, segment))

    def _report(self, segment: str, problems: list[str]) -> None:
        for problem in problems:
            self.problems.append(f"{segment}: {problem}")
            log.error("%s: %s", segment, problem)

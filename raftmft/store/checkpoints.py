"""Keeps a ChunkTable on disk: writes its log, makes checkpoints and merges runs (DESIGN.md)."""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from raftmft.store import runs
from raftmft.store.errors import IndexDamaged, StoreBroken, StoreFull
from raftmft.store.format import pack_numbers, unpack_numbers
from raftmft.store.index_files import IndexFiles, RootState
from raftmft.store.reserve import reserve_bytes
from raftmft.store.runs import PREFIXES, IndexRun, RunWriter
from raftmft.store.table import NO_SEARCH, ChunkTable
from raftmft.store.writer import NO_ROOM

BUFFERED = 1 << 16
"""The number of changes after which a checkpoint is due. They take about 13 MiB of memory."""
MAX_BUFFERS_ADDING = 2
"""At this multiple of BUFFERED, new copies are refused."""
MAX_BUFFERS_FREEING = 3
"""At this multiple of BUFFERED, changes that free space are refused too."""
RETRY_SHARE = 8
"""After a caller's own attempt to write has failed, the next one waits for BUFFERED / RETRY_SHARE further changes."""
UNLOGGED_BYTES = 256 << 10
"""The amount of changes after which the log is written."""
MAX_LOG_BYTES = 16 << 20
FAN_IN = 4
"""The number of runs of one size class that are merged, and the factor between size classes."""
INLINE_STEPS = 512
"""Without a keeper, each checkpoint is followed by at most this many steps of merging."""
_TEMPORARY = {*NO_ROOM, errno.EMFILE, errno.ENFILE, errno.ENOMEM}


@dataclass(slots=True)
class _Merge:
    """A merge in progress, which continues at the prefix `low`."""

    inputs: list[IndexRun]
    writer: RunWriter
    low: int = 0


class StoredTable(ChunkTable):
    """A ChunkTable that is kept in `files`, or only in memory if that is None.

    A *keeper* sets `on_due`, and calls `maintain` in a thread whenever it has been called. Without one, the methods
    that change the table do that work themselves. Methods that write raise StoreFull if they may be retried, and
    otherwise StoreBroken, which is permanent.
    """

    def __init__(self, files: IndexFiles | None) -> None:
        super().__init__()
        self._files = files
        self.on_due: Callable[[], None] | None = None
        """Called in any thread. It must not use the table."""
        self._is_announced = False
        self._buffered_at_failure = 0
        self._broken: StoreBroken | None = None
        self._merges: list[_Merge] = []
        self._saved: tuple[IndexRun, ...] = ()
        """The runs that the root names."""
        self._replaced: tuple[IndexRun, ...] = ()
        """Deleted runs. Closing a large one takes long, so a concurrent lookup must not have the last reference."""
        self._writing = threading.Lock()

    def require_space(self, *, frees_space: bool = False, may_write: bool = False) -> None:
        """Raises StoreFull if too many changes are waiting to be written. With `may_write`, the caller can block."""
        if self._files is None or (self._buffered < BUFFERED and len(self._unlogged) < UNLOGGED_BYTES):
            return
        has_keeper = self.on_due is not None
        if self._buffered >= BUFFERED and (may_write or not has_keeper) and not self._has_just_failed():
            try:
                for _ in range(1 if has_keeper else INLINE_STEPS):
                    if not self.maintain():
                        break
            except StoreFull:
                self._buffered_at_failure = self._buffered
        self._announce()
        if self._buffered >= BUFFERED * (MAX_BUFFERS_FREEING if frees_space else MAX_BUFFERS_ADDING):
            self._buffered_at_failure = 0
            raise StoreFull(
                f"{self._files.directory}: the chunk index cannot be written because the disk is full or "
                "too slow; free space or check the disk"
            )

    def maintain(self) -> bool:
        """Does the most urgent step of the pending work, and returns False if there was none. It blocks."""
        if self._files is None:
            return False
        with self._writer(self._files):
            self._is_announced = False
            self._replaced = ()
            if self._buffered >= BUFFERED or self._runs != self._saved:
                self._checkpoint(self._files)
            elif len(self._unlogged) >= UNLOGGED_BYTES:
                self._write_log(self._files)
            else:
                return self._merge_step(self._files)
            return True

    def sync(self) -> None:
        """Makes all earlier changes durable. It blocks."""
        if self._files is not None:
            with self._writer(self._files):
                self._write_log(self._files)

    def close(self) -> None:
        """Abandons the merges in progress, and writes the log unless the disk is full."""
        if self._files is not None:
            with suppress(StoreFull), self._writer(self._files):
                self._merges.clear()
                self._delete_unused(self._files)
                self._write_log(self._files)

    def _open(self, files: IndexFiles) -> None:
        """Replaces the table with what the files contain. Raises IndexDamaged or OSError."""
        self._clear()
        self._broken = None
        self._merges = []
        if (state := files.read_root()) is not None:
            self._runs = tuple(IndexRun(files.path(name), count) for name, count in state["runs"])
            self.segments.restore(state["segments"])
            self._count = sum(self.segments.copies)
            self._live_bytes = sum(self.segments.live_bytes)
            self._garbage = {name: unpack_numbers("Q", content) for name, content in state["garbage"].items()}
            self.garbage_count = sum(map(len, self._garbage.values()))
            self.position = state["position"]
            self.checked = state["checked"]
            self._arrivals = bytearray(state["arrivals"])
            for kind, *arguments in files.read_log():
                self._APPLY[kind](self, *arguments)
        self._saved = self._runs
        self._delete_unused(files)

    def _has_just_failed(self) -> bool:
        """Whether a caller's own attempt to write has failed, and few changes have been made since."""
        return 0 <= self._buffered - self._buffered_at_failure < BUFFERED // RETRY_SHARE

    def _announce(self) -> None:
        if not self._is_announced and (on_due := self.on_due) is not None:
            self._is_announced = True
            on_due()

    def _fail(self, error: IndexDamaged) -> None:
        """Deletes the root at once, because the error may end the process before the keeper runs."""
        self._broken = error
        if self._files is not None:
            self._files.unlink_root()
        self._announce()

    @contextmanager
    def _writer(self, files: IndexFiles) -> Iterator[None]:
        """Serializes writing, and translates its errors."""
        with self._writing:
            try:
                if self._broken is not None:
                    raise self._broken
                yield
            except StoreBroken as error:
                self._broken = error
                raise
            except OSError as error:
                cause = f"{files.directory}: the chunk index cannot be written ({error.strerror})"
                if error.errno not in _TEMPORARY:
                    self._broken = StoreBroken(f"{cause}; check the disk, then restart the node")
                    raise self._broken from error
                self._merges.clear()
                with suppress(OSError):
                    self._delete_unused(files)
                raise StoreFull(f"{cause}; free space or check the node's limits") from error
            finally:
                if isinstance(self._broken, IndexDamaged):
                    files.unlink_root()  # a checkpoint in progress may have written it again
                if self._broken is not None:
                    self._announce()

    def _write_log(self, files: IndexFiles) -> None:
        with self.lock:
            changes = bytes(self._unlogged)
        if changes and 0 < files.log_bytes < MAX_LOG_BYTES:
            files.append(changes)
            with self.lock:
                del self._unlogged[: len(changes)]
        elif changes:
            self._checkpoint(files)

    def _checkpoint(self, files: IndexFiles) -> None:
        """Writes the buffer and any small run as one run, and replaces the root. An error changes nothing."""
        small = [run for run in self._idle_runs() if run.count < BUFFERED // 2]
        writer = RunWriter(files.new_path(".run"), self._buffered + sum(run.count for run in small))
        with self.lock:
            self._frozen, self._buffer = self._buffer, self._frozen
            buffered = self._buffered
            logged = len(self._unlogged)
            garbage = self._garbage.copy()
            lengths = list(map(len, garbage.values()))  # the arrays are only appended to, or replaced
            state: RootState = {
                "segments": self.segments.dump(),
                "position": self.position,
                "checked": self.checked,
                "arrivals": bytes(self._arrivals),
                "garbage": {},
                "runs": [],
            }
        try:
            state["garbage"] = {
                name: pack_numbers(garbage[name][:length]) for name, length in zip(garbage, lengths, strict=True)
            }
            low = 0
            while low < PREFIXES:
                high = runs.page_end(small, low, buffered)
                writer.add(runs.page(small, runs.buffered_in(self._frozen, low, high), low, high))
                low = high
            current = self._replacing(small, writer.finish())
            state["runs"] = [(run.name, run.count) for run in current]
            files.write_root(state)
        except BaseException:
            with self.lock:  # the frozen changes become the buffer again, followed by those that were made meanwhile
                for older, newer in zip(self._frozen, self._buffer, strict=True):
                    older.update({chunk_id: older.get(chunk_id, b"") + more for chunk_id, more in newer.items()})
                self._buffer = self._frozen
                self._frozen = runs.new_buffer()
            raise
        with self.lock:
            self._runs = current
            self._frozen = runs.new_buffer()
            self._last_search = NO_SEARCH
            self._buffered -= buffered
            del self._unlogged[:logged]
        self._replaced = self._saved
        self._saved = current
        self._buffered_at_failure = 0
        self._delete_unused(files)

    def _merge_step(self, files: IndexFiles) -> bool:
        """Merges one page of the merge that began last. The next checkpoint makes a finished merge durable."""
        if inputs := self._worth_merging(files):
            self._merges.append(_Merge(inputs, RunWriter(files.new_path(".run"), sum(run.count for run in inputs))))
        if not self._merges:
            return False
        merge = self._merges[-1]
        high = runs.page_end(merge.inputs, merge.low)
        merge.writer.add(self._in_known_segments(runs.page(merge.inputs, b"", merge.low, high)))
        merge.low = high
        if merge.low == PREFIXES:
            current = self._replacing(merge.inputs, merge.writer.finish())
            with self.lock:
                self._runs = current
            self._merges.pop()
        return True

    def _worth_merging(self, files: IndexFiles) -> list[IndexRun]:
        """Returns runs that should be merged and for whose result there is space, or none."""
        idle = self._idle_runs()
        classes = dict[int, list[IndexRun]]()
        for run in sorted(idle, key=lambda run: run.count):
            classes.setdefault(_size_class(run.count), []).append(run)
        groups = [group for group in classes.values() if len(group) >= FAN_IN]
        if not self._merges and sum(run.count for run in idle) > 2 * (self._count + BUFFERED):
            groups.insert(0, idle)  # more than half of all entries are obsolete
        for group in groups:
            disk = os.statvfs(files.directory)
            kept_bytes = reserve_bytes(disk.f_blocks * disk.f_frsize, segment_bytes=0) // 2
            merged_count = self._count + BUFFERED if group is idle else sum(run.count for run in group)
            if merged_count * runs.ENTRY.size < disk.f_bavail * disk.f_frsize - kept_bytes:
                return group
        return []

    def _idle_runs(self) -> list[IndexRun]:
        return [run for run in self._runs if not any(run in merge.inputs for merge in self._merges)]

    def _replacing(self, old: list[IndexRun], new: IndexRun) -> tuple[IndexRun, ...]:
        return tuple(run for run in (*self._runs, new) if run.count and run not in old)

    def _delete_unused(self, files: IndexFiles) -> None:
        files.delete_unused({run.name for run in self._runs + self._saved} | {one.writer.name for one in self._merges})


def _size_class(count: int) -> int:
    """Returns 1 for about one buffer, 2 for about FAN_IN buffers, and so on."""
    return 0 if count < BUFFERED // 2 else 1 + _size_class(count // FAN_IN)

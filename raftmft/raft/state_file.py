"""Controls every write to the open state file, and so knows in which pages it differs from its checkpoint.

SQLite commits to its write-ahead log (WAL), and changes the file itself only when it *flushes* the WAL. (SQLite calls
that a checkpoint.) It never flushes beyond the oldest read transaction. This module always keeps one open, the *fence*,
and moves it only after it has durably listed the blocks that the WAL's frames will overwrite. After a crash, those
blocks are restored from the checkpoint and the WAL is deleted, so it does not matter what a power failure leaves of it.

The checkpoint's sums cover the unchanged pages, and page_sums.py covers the others.
"""

from __future__ import annotations

import logging
import os
import sqlite3
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from raftmft.core.machine.database import FORMAT_VERSION, discard_side_files, open_reader
from raftmft.logs.lines import fields
from raftmft.raft.checkpoint import BLOCK_BYTES, StateCheckpoint, StateFailed, blocks_in, opened, sync, sync_folder
from raftmft.raft.page_sums import PageSums
from raftmft.raft.wal_frames import PageDamaged, WalFrames

logger = logging.getLogger(__name__)

FLUSH_FRAMES = 2000
"""The WAL is flushed when it has this many pages, which is 8 MiB."""
LARGE_WAL_BYTES = 64 << 20
"""A WAL file that has grown beyond this is truncated instead of reused."""
CHECKED_BYTES = 16 << 20
"""This much of the file is verified after every crash, so a small state is verified completely."""
_READER_POLL_S = 0.002
_MAX_LOCKED_POLLS = 250


class _WalStatus(NamedTuple):
    """The WAL's salt, and the numbers of its committed and of its flushed frames."""

    salt: bytes
    frames: int
    flushed: int


class StateFile:
    """The state file at `path`, which must equal `checkpoint`, with an empty WAL and no automatic flushes.

    Except for the constructor and `is_flush_due`, the methods block, and must be called by one thread at a time. They
    raise StateFailed, OSError or sqlite3.Error.
    """

    def __init__(self, path: Path, checkpoint: StateCheckpoint) -> None:
        self.path = path
        self.checkpoint = checkpoint
        self.changed: dict[int, int] = {}
        """For each block that has changed since the checkpoint, a bit mask of its changed pages."""
        self.is_listing = False
        """Whether the changed blocks are also listed on disk."""
        self.is_copy_damaged = False
        """Whether the checkpoint has damage that only the next checkpoint can repair."""
        self.wal_bytes = 0
        """The used size of the WAL at the last flush."""
        self._unrecorded: set[int] = set()
        """The pages of the frames beyond the fence."""
        self._fence = open_reader(str(path))
        self._next_fence = open_reader(str(path))
        _begin(self._fence)
        self._page_bytes: int = self._fence.execute("PRAGMA page_size").fetchone()[0]
        self._fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._wal = os.open(f"{path}-wal", os.O_RDONLY | os.O_CLOEXEC)
        assert not os.fstat(self._wal).st_size, "the state was written before its changes were tracked"
        self._frames = WalFrames(self._wal, self._page_bytes)
        self.sums = PageSums(self._fd, self._frames)
        self._db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._db.execute("PRAGMA synchronous=OFF")
        _touch(self._db)

    def start_listing(self) -> None:
        """Lists the changed blocks on disk from now on, so that a start after a crash need not compare all blocks."""
        sync(self._wal, self.path)  # see `roll_back`
        sync_folder(self.path.parent)
        self.checkpoint.list_changes(self.changed)
        self.is_listing = True

    def stop_listing(self) -> None:
        """Makes the next start compare all blocks."""
        self.checkpoint.forget_changes()
        self.is_listing = False

    def close(self) -> None:
        """Removes the fence. This releases SQLite's locks, so the file must not be used much longer."""
        with suppress(OSError, StateFailed):  # `roll_back` also notices a flush by the missing WAL
            self.stop_listing()
        # The last connection flushes and deletes the WAL unless it is read-only, and the name may be a new file's now.
        self._db.close()
        self._fence.close()
        self._next_fence.close()
        os.close(self._wal)
        os.close(self._fd)

    # --- the WAL -----------------------------------------------------------------------------------------------------
    def is_flush_due(self) -> bool:
        """Whether the WAL has more than FLUSH_FRAMES."""
        return self._frames.has_frame(FLUSH_FRAMES)

    def flush(self, patience_s: float) -> bool:
        """Flushes what is committed now, while the writer continues. Returns False if a reader prevents that."""
        status = self._flush_to_fence()
        deadline = time.monotonic() + patience_s
        while self._advance_fence() < status.frames and self._frames.salt() == status.salt:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_READER_POLL_S)
        return True

    def drain(self, patience_s: float, *, truncates: bool = False) -> bool:
        """Flushes the whole WAL and lets it restart. The writer must pause meanwhile.

        Returns whether the file now contains the whole state. It then stays unchanged until the next flush.
        """
        # A transaction that begins after a complete flush does not use the WAL, so the fence moves once more.
        if not self.flush(patience_s) or self._advance_fence() != self._flush_to_fence().frames:
            return False
        must_truncate = truncates or os.fstat(self._wal).st_size > LARGE_WAL_BYTES
        self._db.execute(f"PRAGMA busy_timeout={round(patience_s * 1000)}").fetchall()
        self._db.execute(f"PRAGMA wal_checkpoint({'TRUNCATE' if must_truncate else 'RESTART'})").fetchall()
        if must_truncate:
            _touch(self._db)
        return True

    def _advance_fence(self) -> int:
        """Moves the fence to the last commit and flushes up to it. Returns how many frames are flushed."""
        try:
            _begin(self._next_fence)
            self.wal_bytes = self._flush_to_fence().frames * self._frames.frame_bytes
            self._record_changes(self._unrecorded)  # first: a start after a crash restores only the listed blocks
            self._unrecorded = set()
            self._fence, self._next_fence = self._next_fence, self._fence
        finally:
            self._next_fence.rollback()
        return self._flush_to_fence().flushed

    def _flush_to_fence(self) -> _WalStatus:
        """Flushes up to the fence, and verifies the new frames."""
        while True:  # the WAL restarts at most once behind the same fence
            salt = self._frames.salt()
            frames, flushed = _flush(self._db)
            if salt == self._frames.salt():
                break
        with self._reporting_damage():
            self._unrecorded.update(self.sums.follow(salt, frames, flushed))
        return _WalStatus(salt, frames, flushed)

    def _record_changes(self, pages: Iterable[int]) -> None:
        """Records that these pages are about to be overwritten. Those beyond the checkpoint's end need no record."""
        per_block = BLOCK_BYTES // self._page_bytes
        end = self.checkpoint.size_bytes // self._page_bytes
        masks: dict[int, int] = {}
        for page in pages:
            if 0 < page <= end:
                block, bit = divmod(page - 1, per_block)
                known = self.changed.get(block, 0)
                if not known & (1 << bit):
                    masks[block] = masks.get(block, known) | (1 << bit)
        self.verify(masks)  # a new page inherits the damage of the old one, and this is the last chance to see it
        if self.is_listing and not masks.keys() <= self.changed.keys():
            self.checkpoint.list_changes(self.changed.keys() | masks.keys())
        self.changed.update(masks)

    # --- the checkpoint ----------------------------------------------------------------------------------------------
    def save(self) -> None:
        """Makes the file's content the checkpoint. Call it after a successful `drain`, before any other flush."""
        checkpoint = self.checkpoint
        blocks = {*self.changed, checkpoint.blocks[-1]}
        ((index,),) = self._fence.execute("SELECT applied FROM clock").fetchall()
        checkpoint.update(self._fd, index, blocks, partial(self._verify_with_changes, blocks))
        self.sums.forget_saved()
        self.changed = {}
        self.is_copy_damaged = False

    def save_last(self, patience_s: float) -> bool:
        """Saves a checkpoint that the file still equals after `close`. Returns False if a reader prevents that."""
        if not self.flush(patience_s):  # `drain` could write another frame
            return False
        self.save()
        return True

    def verify_all(self) -> None:
        """Checks the whole state, including the WAL."""
        try:
            self._flush_to_fence()
        finally:  # a full disk can fail the flush
            self._verify_with_changes(self.checkpoint.blocks)

    def _verify_with_changes(self, blocks: Iterable[int]) -> None:
        with self._reporting_damage():
            self.sums.verify_all()
        self.verify(blocks)

    def verify(self, blocks: Iterable[int]) -> None:
        """Checks blocks in both files, and repairs the checkpoint. Raises StateFailed if the state file is damaged."""
        checkpoint = self.checkpoint
        repairable: list[int] = []
        checkpoint.folder.mkdir(mode=0o700, exist_ok=True)
        with opened(checkpoint.path) as copy:
            is_lost = os.fstat(copy).st_size < checkpoint.size_bytes
            if is_lost:
                blocks = checkpoint.blocks
            for block in sorted(blocks):
                saved = checkpoint.read(copy, block)
                live = checkpoint.read(self._fd, block)
                mask = self.changed.get(block, 0)
                if mask:
                    live = self._reverted(live, saved, mask)
                is_copy_intact = checkpoint.matches(block, saved)
                if is_copy_intact and live == saved:
                    continue
                # Without an intact copy, only an unchanged block of the state file can be checked.
                if is_copy_intact or not (mask or checkpoint.matches(block, live)):
                    raise self._damage(f"block {block} fails its checksum")
                if not repairable and not self.is_copy_damaged:
                    logger.error(
                        "%s is damaged in block %d; repairing it from the state. Check this disk",
                        checkpoint.path,
                        block,
                        extra=fields(file=checkpoint.path),
                    )
                if mask:
                    self.is_copy_damaged = True
                else:
                    repairable.append(block)
            if repairable:
                checkpoint.transfer(self._fd, copy, repairable)
        if is_lost:
            self.is_copy_damaged = True  # its other files may be lost too

    def scrub(self, blocks: Iterable[int]) -> None:
        """Like `verify`, but reads the checkpoint from the disk instead of the page cache.

        It also checks the new frames of the WAL, and some of the changed pages.
        """
        present = [block for block in blocks if block in self.checkpoint.blocks]
        with suppress(FileNotFoundError), opened(self.checkpoint.path) as copy:
            for block in present:
                os.posix_fadvise(copy, block * BLOCK_BYTES, BLOCK_BYTES, os.POSIX_FADV_DONTNEED)
        self.verify(present)
        self._flush_to_fence()
        with self._reporting_damage():
            self.sums.scrub()

    def _reverted(self, live: bytes, saved: bytes, mask: int) -> bytes:
        """Returns the block `live`, with its changed pages replaced by those in `saved`."""
        size = self._page_bytes
        sources = [saved if mask & (1 << page) else live for page in range(BLOCK_BYTES // size)]
        return b"".join([source[page * size : (page + 1) * size] for page, source in enumerate(sources)])

    @contextmanager
    def _reporting_damage(self) -> Iterator[None]:
        try:
            yield
        except PageDamaged as damage:
            raise self._damage(str(damage)) from None

    def _damage(self, what: str) -> StateFailed:
        return StateFailed(
            f"{self.path} is damaged ({what}); check the disk and restart the node, which repairs the "
            "file from its checkpoint"
        )


def roll_back(path: Path, folder: Path, base_index: int) -> StateCheckpoint | None:
    """Returns the closed state file to the checkpoint in `folder`, whatever a crash or damage has left of the file.

    Returns None if there is no intact checkpoint that a journal which begins after `base_index` continues.
    """
    checkpoint = StateCheckpoint(folder)
    incoming = checkpoint.incoming()
    if incoming.load() and incoming.index == base_index:  # the journal was restarted for it
        incoming.replace(checkpoint)
    if not checkpoint.load() or checkpoint.index < base_index:
        return None
    changes = checkpoint.changes()
    # The node never leaves an empty WAL. Another program that opened the file has flushed it, past the listed blocks.
    was_opened = not _size(Path(f"{path}-wal"))
    if changes is None or was_opened or min(_size(path), _size(checkpoint.path)) < checkpoint.size_bytes:
        blocks: Iterable[int] = checkpoint.blocks
    else:
        blocks = [*changes, *blocks_in(CHECKED_BYTES)]
    checkpoint.forget_changes()
    if not checkpoint.reconcile(path, blocks):
        logger.error("%s is damaged and cannot be repaired", checkpoint.path, extra=fields(file=checkpoint.path))
        return None
    discard_side_files(str(path))
    return checkpoint


def _size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


def _begin(reader: sqlite3.Connection) -> None:
    reader.execute("BEGIN")
    reader.execute("SELECT applied FROM clock").fetchall()


def _touch(db: sqlite3.Connection) -> None:
    """Writes a frame that changes nothing, so that the WAL is not empty."""
    db.execute(f"PRAGMA user_version={FORMAT_VERSION}")


def _flush(db: sqlite3.Connection) -> tuple[int, int]:
    """Flushes as far as the readers allow. Returns the numbers of committed and of flushed frames."""
    for _ in range(_MAX_LOCKED_POLLS):  # a writer may be preempted while it updates the WAL's index
        ((_, frames, flushed),) = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
        if frames >= 0:
            return frames, flushed
        time.sleep(_READER_POLL_S)
    raise BlockingIOError("another connection has locked the WAL")

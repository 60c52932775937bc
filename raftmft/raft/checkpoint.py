"""The checkpoint: a second copy of the state's SQLite file at one Raft index, with a hash for each block.

    state.db  the copy
    sums      head, BLAKE3-256 of each block
    record    head, crc32, index (u64), size (u64), BLAKE3-256 of all sums, (block number (u32), new sum)*
    changes   head, crc32, block number (u32)*: the only blocks in which the state file may differ from the copy
    redo      head, (block number (u32), offset in the block (u16), 4 KiB)*: what an update in progress writes
    head    = MAGIC(16) version(u32);  integers are little-endian

`record` and `changes` are replaced atomically, and the first two are updated in place. An update takes effect when its
record is written. At any moment, each block therefore matches its sum in the copy, in the state file, or in both, and
`reconcile` recovers from crashes and from damage in the same way. `redo` lets it complete an interrupted update even if
the state file is damaged too. Everything here blocks, and may raise OSError.
"""

from __future__ import annotations

import errno
import logging
import os
import shutil
import struct
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path

from blake3 import blake3

from raftmft.core.machine.database import index_of
from raftmft.errors import CorruptFile, RaftmftError
from raftmft.raft.disk import OsDisk
from raftmft.raft.journal import NO_ROOM
from raftmft.raft.snapshots import SYNC_BYTES

logger = logging.getLogger(__name__)

MAGIC = b"raftmft-checkpnt"
VERSION = 1
BLOCK_BYTES = 64 << 10
"""The same as in backup repositories, which use the sums as the ids of the state's blocks."""
WRITE_BYTES = 4096
"""A block is compared in parts of this size, and only those that differ are written."""
SUM_BYTES = 32
_CRC = struct.Struct("<I")
_BLOCK_NUMBER_BYTES = 4
_HEAD = MAGIC + struct.pack("<I", VERSION)
SUMS_OFFSET = len(_HEAD)
_RECORD = struct.Struct("<QQ32s")
_NEW_SUM = struct.Struct("<I32s")
_REDO_PART = struct.Struct(f"<IH{WRITE_BYTES}s")
_REDO_SPARE_BYTES = 16 << 20
"""The redo file must leave this much space for the Raft log and the WAL."""


class StateFailed(RaftmftError):
    """The state file is damaged, or the content of its disk is unknown. The node must stop."""


class StateCheckpoint:
    """The checkpoint in `folder`. It is empty until `load`, `copy_from` or `seal` is called."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.index = self.size_bytes = 0
        self.sums = bytearray()
        self.root = b""
        """The hash of `sums`."""
        self.unfinished: set[int] = set()
        """The blocks of an update that may not have reached the copy."""

    @property
    def path(self) -> Path:
        """The copy. SQLite must open it with `immutable=1`."""
        return self.folder / "state.db"

    @property
    def sums_path(self) -> Path:
        """The file that contains `sums` at SUMS_OFFSET."""
        return self.folder / "sums"

    @property
    def blocks(self) -> range:
        """The numbers of all blocks."""
        return blocks_in(self.size_bytes)

    def incoming(self) -> StateCheckpoint:
        """Returns the empty checkpoint into which another member's state is fetched."""
        return StateCheckpoint(self.folder.with_name(self.folder.name + ".incoming"))

    def matches(self, block: int, data: bytes) -> bool:
        """Returns whether `data` is the content of this block."""
        return blake3(data).digest() == _sum_at(self.sums, block)

    def read(self, fd: int, block: int) -> bytes:
        """Returns a block of the copy or the state file, unverified. An unreadable block is returned empty."""
        try:
            return os.pread(fd, min(BLOCK_BYTES, self.size_bytes - block * BLOCK_BYTES), block * BLOCK_BYTES)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return b""

    # --- recovery ----------------------------------------------------------------------------------------------------
    def load(self) -> bool:
        """Reads the size and the sums, and returns whether they are valid. Raises CorruptFile for another format.

        If either the record or the sums are damaged, the copy is hashed and compared with the other.
        """
        record = _read_checked(self.folder / "record")
        recorded_root = b""
        stored = bytearray(content_of(self.sums_path)[SUMS_OFFSET:])
        if record is not None:
            self.index, size_bytes, recorded_root = _RECORD.unpack_from(record)
            self.sums = stored
            self._set_sums(size_bytes, dict(_NEW_SUM.iter_unpack(record[_RECORD.size :])))
            if self.root == recorded_root:
                return True
        if (recorded_root or stored) and self.path.exists():
            self.hash_file(self.path)
            if self.root == (recorded_root or blake3(stored).digest()):
                self.seal(index_of(str(self.path)))
                return True
        self._set_sums(size_bytes=0, new_sums={})
        return False

    def reconcile(self, state: Path, blocks: Iterable[int]) -> bool:
        """Durably makes these blocks, and unfinished ones, match their sums in the copy and in the closed file `state`.

        Returns False if a block is intact in neither. Only the redo file has been applied then.
        """
        with opened(state) as live, opened(self.path) as copy:
            self._apply_redo(copy)
            to_live = []
            to_copy = []
            for block in sorted({*blocks, *self.unfinished}):
                if block not in self.blocks:
                    continue
                in_copy = self.read(copy, block)
                in_live = self.read(live, block)
                if not self.matches(block, in_copy):
                    if not self.matches(block, in_live):
                        return False
                    to_copy.append(block)
                elif in_copy != in_live:
                    to_live.append(block)
            self.transfer(copy, live, to_live)
            self.transfer(live, copy, to_copy)
        self._finish()
        return True

    def _apply_redo(self, copy: int) -> None:
        """Writes only blocks that match their sums, so a stale, incomplete or damaged redo file is harmless."""
        for block, parts in groupby(_redo_parts(self.folder / "redo"), key=lambda part: part[0]):
            if block in self.unfinished:
                old = self.read(copy, block)
                patched = bytearray(old.ljust(BLOCK_BYTES, b"\0"))
                for _, at, data in parts:
                    patched[at : at + WRITE_BYTES] = data
                new = bytes(patched[: self.size_bytes - block * BLOCK_BYTES])
                if self.matches(block, new):
                    _patch(copy, block * BLOCK_BYTES, old, new)

    def changes(self) -> list[int] | None:
        """Returns the blocks in which the state file may differ, or None if it may differ anywhere."""
        data = _read_checked(self.folder / "changes")
        return None if data is None else list(struct.unpack(f"<{len(data) // _BLOCK_NUMBER_BYTES}I", data))

    def list_changes(self, blocks: Collection[int]) -> None:
        """Durably replaces the result of `changes`."""
        _write_checked(self.folder / "changes", struct.pack(f"<{len(blocks)}I", *blocks))

    def forget_changes(self) -> None:
        """Durably records that the state file may differ anywhere."""
        self._remove("changes")

    # --- writing -----------------------------------------------------------------------------------------------------
    def update(self, live: int, index: int, blocks: Iterable[int], verify: Callable[[], None]) -> None:
        """Advances to the content of the state file `live`, which has grown or changed only in `blocks`.

        `verify` raises if the file is damaged. It runs after the hashing, so that no damage can get a valid sum.

        The file must not change meanwhile. If the disk is full, this raises OSError and the previous checkpoint remains
        valid. After any other error, the node must stop. So it must if a copy-on-write file system has space for the
        record but not for the blocks.
        """
        size_bytes = os.fstat(live).st_size
        kept = min(size_bytes, self.size_bytes) // BLOCK_BYTES
        changed = [*sorted(block for block in blocks if block < kept), *blocks_in(size_bytes)[kept:]]
        sync(live, self.folder)  # before the record: a crash may then have to complete the copy from this file
        new_sums = {block: _hash_block(live, block) for block in changed}
        verify()
        after = StateCheckpoint(self.folder)
        after.index = index
        after.sums = self.sums.copy()
        after._set_sums(size_bytes, new_sums)
        with opened(self.path) as copy:
            if size_bytes > self.size_bytes:
                os.posix_fallocate(copy, self.size_bytes, size_bytes - self.size_bytes)
            if not after._write_redo(live, copy):
                logger.warning(
                    "%s has no space for a redo file, so it depends on the state file while it is updated; "
                    "free some space on this disk",
                    self.folder,
                )
            old_record = content_of(self.folder / "record")
            try:
                after._write_record(new_sums)
            except OSError as error:
                if error.errno in NO_ROOM and content_of(self.folder / "record") == old_record:
                    self._discard_redo()
                    raise
                raise disk_failure(self.folder, error) from error
            self.index = index
            self._set_sums(size_bytes, new_sums)
            try:  # The copy is overwritten only now that the record is durable. Until then, it was the old checkpoint.
                self.transfer(live, copy, changed)
                self._finish()
            except OSError as error:
                raise disk_failure(self.folder, error) from error

    def copy_from(self, state: Path) -> None:
        """Becomes a copy of the closed file `state`, writing only what differs. This is not atomic, so the caller must
        be able to repeat it after a crash.
        """
        self.folder.mkdir(mode=0o700, exist_ok=True)
        with opened(state) as live, opened(self.path) as copy:
            sync(live, state)
            sync_folder(state.parent)
            old_sums = self.sums if os.fstat(copy).st_size == self.size_bytes else b""
            self._hash(live)
            self._remove("record", "sums")
            differing = [
                block
                for block in self.blocks
                if block in self.unfinished or _sum_at(old_sums, block) != _sum_at(self.sums, block)
            ]
            self.transfer(live, copy, differing)
        self.seal(index_of(str(state)))

    def unseal(self) -> None:
        """Invalidates the checkpoint, so that the caller can write the copy. Its blocks are kept."""
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self._remove("record", "sums")

    def hash_file(self, path: Path) -> None:
        """Takes the size and the sums from the copy or the closed state file."""
        with opened(path) as fd:
            self._hash(fd)

    def seal(self, index: int) -> None:
        """Makes the checkpoint valid and durable, once the copy matches `size_bytes` and `sums`."""
        with opened(self.path) as copy:
            os.ftruncate(copy, self.size_bytes)
            sync(copy, self.path)
        self.index = index
        self._set_sums(self.size_bytes, {})
        OsDisk().create(str(self.sums_path), _HEAD + self.sums).close()
        self._write_record({})
        sync_folder(self.folder.parent)

    def replace(self, old: StateCheckpoint) -> None:
        """Deletes `old`, and moves this checkpoint to its place."""
        old.delete()
        self.folder = self.folder.rename(old.folder)
        sync_folder(self.folder.parent)

    def delete(self) -> None:
        """Deletes the files, if there are any."""
        if self.folder.exists():
            self._remove("record", "sums")
            shutil.rmtree(self.folder)

    def transfer(
        self, source: int, target: int, blocks: Iterable[int], between: Callable[[], object] = lambda: None
    ) -> None:
        """Copies blocks, and leaves `target` synced and with the checkpoint's size. Calls `between` for each block."""
        unsynced_bytes = 0
        for block in blocks:
            between()
            data = self.read(source, block)
            if not self.matches(block, data):
                raise OSError(errno.EIO, f"block {block} of the state changed while it was copied")
            unsynced_bytes += _patch(target, block * BLOCK_BYTES, self.read(target, block), data)
            if unsynced_bytes >= SYNC_BYTES:
                sync(target, self.folder)
                unsynced_bytes = 0
        os.ftruncate(target, self.size_bytes)
        sync(target, self.folder)

    def _hash(self, fd: int) -> None:
        self.size_bytes = os.fstat(fd).st_size
        self.sums = bytearray()
        for block in self.blocks:
            self.sums += _hash_block(fd, block)
        self.root = blake3(self.sums).digest()

    def _set_sums(self, size_bytes: int, new_sums: dict[int, bytes]) -> None:
        """Resizes the list of sums and replaces those in `new_sums`, whose blocks become the unfinished ones."""
        self.size_bytes = size_bytes
        self.unfinished = set(new_sums)
        length = len(self.blocks) * SUM_BYTES
        del self.sums[length:]
        self.sums += bytes(length - len(self.sums))
        for block, new_sum in new_sums.items():
            self.sums[block * SUM_BYTES : (block + 1) * SUM_BYTES] = new_sum
        self.root = blake3(self.sums).digest()

    def _finish(self) -> None:
        """Completes an update whose blocks are durable in the copy."""
        self._discard_redo()
        if self.unfinished:
            with opened(self.sums_path) as fd:
                _patch(fd, 0, content_of(self.sums_path), _HEAD + self.sums)
                sync(fd, self.sums_path)
            self.unfinished = set()
            try:
                self._write_record({})
            except OSError as error:
                if error.errno not in NO_ROOM:  # the longer record is valid too
                    raise

    def _write_redo(self, live: int, copy: int) -> bool:
        """Durably saves the parts of the unfinished blocks that the copy lacks. Returns False if there is no space.

        The update then proceeds without the file, because only a checkpoint frees the space of the Raft log.
        """
        path = self.folder / "redo"
        if shutil.disk_usage(self.folder).free < len(self.unfinished) * BLOCK_BYTES + _REDO_SPARE_BYTES:
            return False
        try:
            OsDisk().create(str(path), _HEAD).close()
            with opened(path) as redo:
                end = synced_end = len(_HEAD)
                for block in sorted(self.unfinished):
                    new = self.read(live, block)
                    parts = b"".join(
                        _REDO_PART.pack(block, at, new[at : at + WRITE_BYTES])
                        for at in _differing_parts(self.read(copy, block), new)
                    )
                    write_at(redo, end, parts)
                    end += len(parts)
                    if end - synced_end >= SYNC_BYTES:
                        os.fsync(redo)
                        synced_end = end
                os.fsync(redo)
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            self._discard_redo()
            return False
        return True

    def _discard_redo(self) -> None:
        (self.folder / "redo").unlink(missing_ok=True)

    def _write_record(self, new_sums: dict[int, bytes]) -> None:
        listed = b"".join(_NEW_SUM.pack(*pair) for pair in new_sums.items())
        _write_checked(self.folder / "record", _RECORD.pack(self.index, self.size_bytes, self.root) + listed)

    def _remove(self, *names: str) -> None:
        present = [path for name in names if (path := self.folder / name).exists()]
        for path in present:
            path.unlink()
        if present:
            sync_folder(self.folder)


def blocks_in(size_bytes: int) -> range:
    """Returns the block numbers of a file of this size."""
    return range(-(-size_bytes // BLOCK_BYTES))


@contextmanager
def opened(path: Path) -> Iterator[int]:
    """Opens or creates a file. Never use it on an open database: closing any descriptor releases SQLite's locks."""
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        yield fd
    finally:
        os.close(fd)


def write_at(fd: int, offset: int, data: bytes) -> None:
    """Writes all of `data`."""
    done = 0
    while done < len(data):
        done += os.pwrite(fd, data[done:], offset + done)


def sync(fd: int, name: Path) -> None:
    """Syncs a file. Raises StateFailed, because a second attempt could succeed without writing anything."""
    try:
        os.fsync(fd)
    except OSError as error:
        raise disk_failure(name, error) from error


def sync_folder(path: Path) -> None:
    """Makes the entries of a directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync(fd, path)
    finally:
        os.close(fd)


def disk_failure(name: Path, error: Exception) -> StateFailed:
    """Returns the error that stops the node after a failed write."""
    remedy = "free some space" if isinstance(error, OSError) and error.errno in NO_ROOM else "repair the disk"
    return StateFailed(f"{name} cannot be written ({error}): {remedy}, then start the node")


def _sum_at(sums: bytes | bytearray, block: int) -> bytes | bytearray:
    return sums[block * SUM_BYTES : (block + 1) * SUM_BYTES]


def _hash_block(fd: int, block: int) -> bytes:
    return blake3(os.pread(fd, BLOCK_BYTES, block * BLOCK_BYTES)).digest()


def _redo_parts(path: Path) -> Iterator[tuple[int, int, bytes]]:
    """Yields the block number, offset and data of each part, as far as the file exists and is readable."""
    try:
        with path.open("rb") as file:
            file.seek(len(_HEAD))
            while len(part := file.read(_REDO_PART.size)) == _REDO_PART.size:
                yield _REDO_PART.unpack(part)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EIO):
            raise


def _differing_parts(old: bytes, new: bytes) -> list[int]:
    """Returns the offsets of the parts of `new` that differ from `old`."""
    return [at for at in range(0, len(new), WRITE_BYTES) if not old.startswith(new[at : at + WRITE_BYTES], at)]


def _patch(fd: int, offset: int, old: bytes, new: bytes) -> int:
    """Writes the parts of `new` that differ from `old`, and returns their size."""
    differing = _differing_parts(old, new)
    if len(differing) * WRITE_BYTES >= len(new):
        write_at(fd, offset, new)
    else:
        for at in differing:
            write_at(fd, offset + at, new[at : at + WRITE_BYTES])
    return len(differing) * WRITE_BYTES


def content_of(path: Path) -> bytes:
    """Returns the content of a small file, which is empty if the file is missing or unreadable."""
    try:
        return path.read_bytes()
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EIO):
            raise
        return b""


def _write_checked(path: Path, body: bytes) -> None:
    OsDisk().create(str(path), _HEAD + _CRC.pack(zlib.crc32(_HEAD + body)) + body).close()


def _read_checked(path: Path) -> bytes | None:
    """Returns the body of a file, or None if the file is missing or damaged."""
    data = content_of(path)
    head = data[: len(_HEAD)]
    crc = data[len(_HEAD) : len(_HEAD) + _CRC.size]
    body = data[len(_HEAD) + _CRC.size :]
    if not head.startswith(MAGIC) or crc != _CRC.pack(zlib.crc32(head + body)):
        return None
    if head != _HEAD:
        raise CorruptFile(
            f"{path} has checkpoint format {int.from_bytes(head[len(MAGIC) :], 'little')}, but this "
            f"version supports only format {VERSION}; run the release that wrote it"
        )
    return body

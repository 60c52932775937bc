"""Writes the files of a snapshot to a directory, without a cluster.

The directories are created first, and the files are queued in a temporary database. They are then written in the order
in which their content is stored, so that each pack is read with few requests whatever the files' names are.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, MAX_STORED, Manifest, chunk_count
from raftmft.core.names import MAX_NAME_BYTES, bytes_of, path_text
from raftmft.errors import ConfigError, RaftmftError
from raftmft.repository.destination import Destination, confined_target
from raftmft.repository.errors import ObjectDamaged, RepositoryError
from raftmft.repository.packs import Buffer
from raftmft.repository.parallel import batches
from raftmft.repository.repository import Repository
from raftmft.repository.trees import DIRECTORY, FILE, Entry, Names, StateTrees, Tree, is_name
from raftmft.store.contentkeys import ContentKeys

VERSIONS, TRASH = b".versions", b".trash"
"""No user's name begins with a dot, so these directories cannot collide with a home."""
STEP_FILES = 4096
STEP_CHUNKS = 16384
_FATAL = {errno.ENOSPC, errno.EDQUOT, errno.EROFS}
_EXISTS = "something else has this name in the destination and is not overwritten"
_QUEUE = """
PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
CREATE TABLE files (path, mode, atime, mtime, digest, size, depth, ids, inode, pack, offset);
CREATE TABLE further_names (path, mode, atime, mtime, digest, size, depth, ids, inode);
CREATE TABLE linked (inode INTEGER PRIMARY KEY, path);
CREATE TABLE symbolic_links (path, target, atime, mtime);
CREATE TABLE directories (path, atime, mtime);
BEGIN;
"""


@dataclass(slots=True)
class ExtractReport:
    """What has been extracted. `unchanged` counts files and links that were already there, and `failed` the others."""

    files: int = 0
    file_bytes: int = 0
    directories: int = 0
    links: int = 0
    unchanged: int = 0
    failed: int = 0
    total_bytes: int = 0


class Selection(NamedTuple):
    """A path in a tree. `entry` is None if only versions or trash have this path."""

    tree: Tree
    path: Names
    entry: Entry | None


class _File(NamedTuple):
    """A file to write. `path` is relative to the destination, and `inode` is 0 unless the file has several names."""

    path: bytes
    mode: int
    atime: int
    mtime: int
    digest: str
    size: int
    depth: int
    ids: bytes
    inode: int


class _Unreadable(Exception):
    """One file's content cannot be read. The other files may be intact."""


def select(state: StateTrees, paths: Sequence[Names], *, versions: bool = False,
           trash: bool = False) -> list[Selection]:
    """Looks up paths that begin with USER or :FOLDER. No path, or an empty one, selects everything.

    Raises ConfigError if a path does not exist.
    """
    if not paths or () in paths:
        return [Selection(tree, (), state.lookup(tree)) for tree in state.trees()]
    found: list[Selection] = []
    outer: Names | None = None
    for path in sorted(paths):
        tree = state.tree(path[0].decode(errors="replace"))
        if tree is None:
            raise ConfigError(f"this snapshot has no home or shared folder {path_text(path[:1])}; write /USER/path or "
                              "/:FOLDER/path, or choose an earlier snapshot with --as-of")
        selection = Selection(tree, path[1:], state.lookup(tree, path[1:]))
        if selection.entry is None and not any(_kept_files(state, selection, versions, trash)):
            raise ConfigError(f"this snapshot has no {path_text(path)}; check the path, or choose an earlier snapshot "
                              "with --as-of")
        if outer is None or path[:len(outer)] != outer:
            found.append(selection)
            outer = path
    return found


def extract(repository: Repository, state: StateTrees, keys: ContentKeys, selections: Sequence[Selection], to: Path, *,
            scratch: Path, versions: bool = False, trash: bool = False, on_failure: Callable[[str], None],
            progress: Callable[[ExtractReport], None]) -> ExtractReport:
    """Writes the selected paths below `to`. Each entry that fails is passed to `on_failure` as one line.

    Raises StorageError if the location becomes unavailable, and RepositoryError if the destination is full.
    """
    try:
        with closing(Destination(to)) as destination, closing(sqlite3.connect(scratch / "queue.db")) as queue:
            queue.executescript(_QUEUE)
            work = _Extraction(repository, keys, destination, queue, on_failure, progress)
            for selection in selections:
                work.plan(state, selection)
                if versions or trash:
                    work.plan_kept(_kept_files(state, selection, versions, trash))
            work.write()
            return work.report
    except OSError as error:
        advice = "free space there and run the command again, which keeps the finished files" \
            if error.errno in (errno.ENOSPC, errno.EDQUOT) else "choose another directory with --to"
        raise RepositoryError(f"cannot write to {to}: {error.strerror}; {advice}") from None
    except sqlite3.OperationalError as error:
        raise RepositoryError(f"cannot write to {scratch}: {error}; set TMPDIR to a directory with more "
                              "space") from None


class _Extraction:
    """The steps of one extraction."""

    def __init__(self, repository: Repository, keys: ContentKeys, destination: Destination, queue: sqlite3.Connection,
                 on_failure: Callable[[str], None], progress: Callable[[ExtractReport], None]) -> None:
        self._repository, self._keys, self._destination, self._queue = repository, keys, destination, queue
        self._on_failure, self._progress = on_failure, progress
        self._buffer = memoryview(bytearray(MAX_STORED))
        self.report = ExtractReport()

    def plan(self, state: StateTrees, selection: Selection) -> None:
        """Creates the selected directories, and queues their files and links."""
        label = selection.tree.label.encode()
        if not is_name(label):
            raise ObjectDamaged("the state in this snapshot contains an invalid user name; choose another snapshot")
        if selection.entry is not None and self._make_parents((label, *selection.path)):
            self._enqueue(self._walk(label, state.walk(selection.entry)))

    def plan_kept(self, files: Iterable[_File]) -> None:
        """Queues previous versions and entries of the trash."""
        self._enqueue(file for file in files if self._make_parents(_names(file.path)) and self._is_absent(file))

    def write(self) -> None:
        """Writes what was queued. Symbolic links come after the files, and the times of directories come last."""
        self._write_files(map(_File._make, self._queue.execute(
            "SELECT path, mode, atime, mtime, digest, size, depth, ids, inode FROM files ORDER BY pack, offset")))
        for row in self._queue.execute("SELECT * FROM further_names"):
            self._write_further_name(_File._make(row))
        for path, target, *times in self._queue.execute("SELECT * FROM symbolic_links"):
            try:
                if self._destination.symbolic_link(_names(path), target):
                    self.report.links += 1
                    with suppress(OSError):  # not every file system has times for links
                        self._destination.set_times(_names(path), (times[0], times[1]))
                else:
                    self.report.unchanged += 1
            except (OSError, ValueError) as error:
                self._fail(path, error)
        for path, atime, mtime in self._queue.execute("SELECT * FROM directories"):
            try:
                self._destination.set_times(_names(path), (atime, mtime))
            except OSError as error:
                self._fail(path, error)

    def _walk(self, label: bytes, entries: Iterable[Entry]) -> Iterator[_File]:
        is_new: dict[int, bool] = {}  # for each depth, whether the current directory there was just created
        skipped: Names | None = None
        for entry in entries:
            if skipped is not None and entry.path[:len(skipped)] == skipped:
                continue
            names, depth = (label, *entry.path), len(entry.path)
            path = b"/".join(names)
            if entry.kind == FILE:
                manifest = entry.manifest
                file = _File(path, entry.mode, entry.atime, entry.mtime, entry.digest, manifest.size, manifest.depth,
                             manifest.ids, entry.inode if entry.nlink > 1 else 0)
                if is_new.get(depth - 1) or self._is_absent(file):
                    yield file
            elif entry.kind == DIRECTORY:
                try:
                    is_new[depth] = self._destination.make_directory(names, entry.mode)
                except OSError as error:
                    self._fail(path, error, ", so nothing below it was extracted")
                    skipped = entry.path
                    continue
                self.report.directories += 1
                if is_new[depth]:
                    self._queue.execute("INSERT INTO directories VALUES (?, ?, ?)", (path, entry.atime, entry.mtime))
            else:
                self._queue.execute("INSERT INTO symbolic_links VALUES (?, ?, ?, ?)",
                                    (path, confined_target(entry.path[:-1], entry.target), entry.atime, entry.mtime))

    def _make_parents(self, names: Names) -> bool:
        try:
            for depth in range(1, len(names)):
                self._destination.make_directory(names[:depth], 0o755)
        except OSError as error:
            self._fail(b"/".join(names), error)
            return False
        return True

    def _is_absent(self, file: _File) -> bool:
        """Returns whether the file has to be written. Otherwise it is counted as unchanged or as failed."""
        try:
            found = self._destination.status(_names(file.path))
            if found is None:
                return True
            if not stat.S_ISREG(found.st_mode) or found.st_size != file.size or \
                    self._destination.digest(_names(file.path)) != (file.digest or self._digest_of(file)):
                raise FileExistsError(errno.EEXIST, _EXISTS)
        except (OSError, _Unreadable) as error:
            self._fail(file.path, error)
        else:
            self.report.unchanged += 1
            self._note_written(file)
        return False

    def _digest_of(self, file: _File) -> str:
        digest = blake3()
        for chunk in self._chunks(file, self._repository.reader.read_in_order(_each_id(self._data_ids(file)))):
            digest.update(chunk)
        return digest.hexdigest()

    def _enqueue(self, files: Iterable[_File]) -> None:
        for batch in batches(filter(self._is_first_name, files), STEP_FILES):
            places = self._repository.reader.best_places([file.ids[:ID_SIZE] for file in batch if file.ids])
            self._queue.executemany(
                "INSERT INTO files VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
                [(*file, *places.get(file.ids[:ID_SIZE], ("", 0))[:2]) for file in batch])
            self.report.total_bytes += sum(file.size for file in batch)
            self._progress(self.report)

    def _is_first_name(self, file: _File) -> bool:
        if not file.inode or self._queue.execute("INSERT OR IGNORE INTO linked VALUES (?, NULL)",
                                                 (file.inode,)).rowcount:
            return True
        self._queue.execute("INSERT INTO further_names VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", file)
        return False

    def _note_written(self, file: _File) -> None:
        if file.inode:
            self._queue.execute("INSERT OR REPLACE INTO linked VALUES (?, ?)", (file.inode, file.path))

    def _write_further_name(self, file: _File) -> None:
        """Makes a hard link, or else a copy."""
        (first,) = self._queue.execute("SELECT path FROM linked WHERE inode = ?", (file.inode,)).fetchone()
        if first is not None:
            with suppress(OSError):
                self._destination.hard_link(_names(file.path), _names(first))
                self.report.files += 1
                return
        self.report.total_bytes += file.size
        self._write_files([file])

    def _write_files(self, files: Iterable[_File]) -> None:
        batch: list[tuple[_File, bytes]] = []
        chunks = 0
        for file in files:
            try:
                batch.append((file, self._data_ids(file)))
            except _Unreadable as error:
                self._fail(file.path, error)
                continue
            chunks += chunk_count(file.size) or 1
            if chunks >= STEP_CHUNKS:
                self._write_batch(batch)
                batch, chunks = [], 0
        self._write_batch(batch)

    def _write_batch(self, batch: list[tuple[_File, bytes]]) -> None:
        ids = chain.from_iterable(_each_id(data_ids) for _, data_ids in batch)
        with closing(self._repository.reader.read_in_order(ids)) as stream:
            for file, data_ids in batch:
                stored, done = islice(stream, len(data_ids) // ID_SIZE), self.report.file_bytes
                try:
                    self._destination.write_file(_names(file.path), file.mode, (file.atime, file.mtime), file.size,
                                                 self._checked(file, stored))
                except (OSError, OverflowError, _Unreadable) as error:
                    self.report.file_bytes = done
                    self._fail(file.path, error)
                    for _ in stored:
                        pass
                else:
                    self.report.files += 1
                    self._note_written(file)

    def _checked(self, file: _File, stored: Iterable[bytes | RaftmftError]) -> Iterator[Buffer]:
        digest = blake3()
        for chunk in self._chunks(file, stored):
            digest.update(chunk)
            yield chunk
            self.report.file_bytes += len(chunk)
            self._progress(self.report)
        if file.digest and digest.hexdigest() != file.digest:
            raise _Unreadable("its content does not match the digest that was recorded at its upload")

    def _chunks(self, file: _File, stored: Iterable[bytes | RaftmftError]) -> Iterator[Buffer]:
        """Decrypts a file's chunks. Each is valid until the next one is requested."""
        left = file.size
        for each in stored:
            if isinstance(each, RaftmftError):
                raise _Unreadable(str(each))
            try:
                chunk = self._keys.decrypt(each, min(left, CHUNK_SIZE), self._buffer if left >= CHUNK_SIZE else None)
            except RaftmftError as error:
                raise _Unreadable(str(error)) from None
            left -= CHUNK_SIZE
            yield chunk

    def _data_ids(self, file: _File) -> bytes:
        """Returns the concatenated ids of a file's data chunks."""
        ids = file.ids
        if file.depth:
            manifest, parts = Manifest(file.size, file.depth, ids), []
            for part in self._repository.reader.read_in_order(manifest.index_ids()):
                if isinstance(part, RaftmftError):
                    raise _Unreadable(str(part))
                parts.append(part)
            ids = b"".join(parts + manifest.data_ids())
        if len(ids) != chunk_count(file.size) * ID_SIZE:
            raise _Unreadable("its list of chunks does not match its size")
        return ids

    def _fail(self, path: bytes, error: Exception, consequence: str = "") -> None:
        reason = str(error)
        if isinstance(error, OSError):
            if error.errno in _FATAL:
                raise error
            is_taken = error.errno in (errno.EEXIST, errno.ENOTDIR, errno.ELOOP)
            reason = _EXISTS if is_taken else os.strerror(error.errno or 0)
        self.report.failed += 1
        self._on_failure(f"{path_text(_names(path))}: {reason}{consequence}")


def _kept_files(state: StateTrees, selection: Selection, versions: bool, trash: bool) -> Iterator[_File]:
    """Yields the versions and trash at and below a selection. Their names end in .~VERSION~."""
    for kept in state.kept(selection.tree):
        if not (trash if kept.is_trash else versions):
            continue
        names = [name if is_name(name) else b"_" for name in bytes_of(kept.path).removeprefix(b"/").split(b"/")]
        if tuple(names[:len(selection.path)]) == selection.path:
            suffix = b".~%d~" % kept.version
            names[-1] = names[-1][:MAX_NAME_BYTES - len(suffix)] + suffix
            path = b"/".join([TRASH if kept.is_trash else VERSIONS, selection.tree.label.encode(), *names])
            manifest = kept.manifest
            yield _File(path, kept.mode, kept.mtime, kept.mtime, kept.digest, manifest.size, manifest.depth,
                        manifest.ids, 0)


def _names(path: bytes) -> Names:
    return tuple(path.split(b"/"))


def _each_id(ids: bytes) -> Iterable[bytes]:
    return (ids,) if len(ids) == ID_SIZE else (ids[at:at + ID_SIZE] for at in range(0, len(ids), ID_SIZE))

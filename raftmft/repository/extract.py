"""Writes the files of a snapshot to a directory, without a cluster.

The directories are created first, and the files are queued in a temporary database. They are written in the order of
their upload, which is about the order in which they are stored, so that each pack is read with few requests whatever
the files' names are. A large extraction is divided among several processes.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from raftmft.core.names import MAX_NAME_BYTES, bytes_of, path_text
from raftmft.core.sqlite_errors import describe
from raftmft.errors import ConfigError
from raftmft.repository.destination import Destination, confined_target
from raftmft.repository.errors import ObjectDamaged, RepositoryError
from raftmft.repository.excluded import Omissions
from raftmft.repository.file_writer import FILE_COST_BYTES, File, FileWriter, Unreadable, failure_line, names_of
from raftmft.repository.processes import Send, run_forked
from raftmft.repository.repository import Repository
from raftmft.repository.trees import DIRECTORY, FILE, KeptFile, Names, StateTrees, Tree, TreeEntry, is_name
from raftmft.store.contentkeys import ContentKeys

# No user's name begins with a dot, so these directories cannot collide with a home.
VERSIONS = b".versions"
TRASH = b".trash"
EVENTS = b".events"

MAX_PROCESSES = 4
MIN_BYTES_PER_PROCESS = 64 << 20
SLICES_PER_PROCESS = 16
_COLUMNS = ", ".join(File._fields)
_VALUES = ", ".join("?" * (len(File._fields) + 1))
_QUEUE = f"""
PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
CREATE TABLE files ({_COLUMNS}, version);
CREATE TABLE hard_links ({_COLUMNS}, inode);
CREATE TABLE written (inode INTEGER PRIMARY KEY, path);
CREATE TABLE symbolic_links (path, target, atime, mtime);
CREATE TABLE directories (path, atime, mtime);
"""


@dataclass(slots=True)
class ExtractReport:
    """What has been extracted. `unchanged` counts files and links that were already there, and `failed` the others.

    `event_files` is the number of files below EVENTS, which the other counts include.
    """

    files: int = 0
    file_bytes: int = 0
    directories: int = 0
    links: int = 0
    unchanged: int = 0
    failed: int = 0
    event_files: int = 0
    total_bytes: int = 0


class ExtractionPath(NamedTuple):
    """A path in a tree. `entry` is None if only versions, trash or events have this path."""

    tree: Tree
    path: Names
    entry: TreeEntry | None


def select(
    state: StateTrees, paths: Sequence[Names], *, versions: bool = False, trash: bool = False
) -> list[ExtractionPath]:
    """Looks up paths that begin with USER or :FOLDER. No path, or an empty one, selects everything.

    Raises ConfigError if a path does not exist.
    """
    trees = {tree.label: tree for tree in state.trees() + (state.removed_trees() if trash else [])}
    if not paths or () in paths:
        return [ExtractionPath(tree, (), state.lookup(tree)) for tree in trees.values()]
    found: list[ExtractionPath] = []
    outer: Names | None = None
    for path in sorted(paths):
        tree = trees.get(path[0].decode(errors="replace"))
        if tree is None:
            raise ConfigError(
                f"this snapshot has no home or shared folder {path_text(path[:1])}; write /USER/path or "
                "/:FOLDER/path, or choose an earlier snapshot with --as-of"
            )
        selection = ExtractionPath(tree, path[1:], state.lookup(tree, path[1:]))
        others = chain(_kept_files(state, selection, versions, trash), event_files(state, [path]))
        if selection.entry is None and not any(others):
            raise ConfigError(
                f"this snapshot has no {path_text(path)}; check the path, or choose an earlier snapshot with --as-of"
            )
        if outer is None or path[: len(outer)] != outer:
            found.append(selection)
            outer = path
    return found


def extract(
    open_repository: Callable[[], AbstractContextManager[Repository]],
    state: StateTrees,
    keys: ContentKeys,
    selections: Sequence[ExtractionPath],
    to: Path,
    *,
    scratch: Path,
    cores: int,
    versions: bool = False,
    trash: bool = False,
    of_events: Sequence[File] = (),
    on_failure: Callable[[str], None],
    progress: Callable[[ExtractReport], None],
) -> ExtractReport:
    """Writes the selected paths below `to`. Each entry that fails is passed to `on_failure` as one line.

    The process may fork, so the caller must not have the repository open. Raises RaftmftError if the location becomes
    unavailable or the destination is full.
    """
    with (
        _local_errors(to, scratch),
        closing(Destination(to)) as destination,
        closing(sqlite3.connect(scratch / "queue.db")) as queue,
    ):

        @contextmanager
        def open_writer(on_progress: Callable[[int, int], None], failed: Callable[[str], None]) -> Iterator[FileWriter]:
            with _local_errors(to, scratch), open_repository() as repository:
                yield FileWriter(repository.reader, keys, destination, on_progress, failed)

        queue.executescript(_QUEUE)
        work = _Extraction(state, destination, queue, on_failure, progress)
        with open_writer(work.add_progress, work.add_failure) as writer:
            for selection in selections:
                work.plan(selection, writer)
                if versions or trash:
                    work.plan_kept(_kept_files(state, selection, versions, trash), writer)
            work.plan_kept(of_events, writer)
            work.report.event_files = len(of_events)
            shares = work.divide(cores)
            work.write_hard_links(writer)
            if len(shares) == 1:
                writer.write(_files_in(queue, shares[0]))

        def write_share(number: int, send: Send) -> None:
            with (
                open_writer(lambda *done: send(done), send) as writer,
                closing(sqlite3.connect(f"{(scratch / 'queue.db').as_uri()}?immutable=1", uri=True)) as own,
            ):
                writer.write(_files_in(own, shares[number]))

        if len(shares) > 1:
            run_forked(len(shares), write_share, work.receive)
        work.finish()
        return work.report


@contextmanager
def _local_errors(to: Path, scratch: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        advice = (
            "free space there and run the command again, which keeps the finished files"
            if error.errno in (errno.ENOSPC, errno.EDQUOT)
            else "choose another directory with --to"
        )
        raise RepositoryError(f"cannot write to {to}: {error.strerror}; {advice}") from None
    except sqlite3.Error as error:
        raise RepositoryError(
            describe(error, f"the temporary database in {scratch}", if_disk="set TMPDIR to a directory with more space")
        ) from None


class _Extraction:
    """The steps of one extraction that its first process takes."""

    def __init__(
        self,
        state: StateTrees,
        destination: Destination,
        queue: sqlite3.Connection,
        on_failure: Callable[[str], None],
        progress: Callable[[ExtractReport], None],
    ) -> None:
        self._state = state
        self._destination = destination
        self._queue = queue
        self._on_failure = on_failure
        self._progress = progress
        self.report = ExtractReport()

    def plan(self, selection: ExtractionPath, writer: FileWriter) -> None:
        """Creates the selected directories, and queues their files and links."""
        label = selection.tree.label.encode()
        if not is_name(label):
            raise ObjectDamaged("the state in this snapshot contains an invalid user name; choose another snapshot")
        if selection.entry is None or not self._make_parents((label, *selection.path)):
            return
        skipped: Names | None = None
        division = self._state.division(selection.tree)
        for entry in self._state.walk(selection.entry, plain_files=False):
            if skipped is not None and entry.path[: len(skipped)] == skipped:
                continue
            path = b"/".join((label, *entry.path))
            if entry.kind == FILE:
                self._plan_hard_link(path, entry, writer)
            elif entry.kind != DIRECTORY:
                root = division.subdirectory_around(entry.path[:-1])
                target = confined_target(entry.path[len(root) : -1], entry.target)
                self._queue.execute(
                    "INSERT INTO symbolic_links VALUES (?, ?, ?, ?)", (path, target, entry.atime, entry.mtime)
                )
            elif not self._plan_directory(path, entry, writer):
                skipped = entry.path

    def plan_kept(self, files: Iterable[File], writer: FileWriter) -> None:
        """Queues previous versions, entries of the trash or files of events."""
        self._queue.executemany(
            f"INSERT INTO files VALUES ({_VALUES})",
            (
                (*file, 0)
                for file in files
                if self._make_parents(names_of(file.path)) and self._compare(file, writer) is None
            ),
        )

    def divide(self, cores: int) -> list[list[range]]:
        """Sorts the queued files into the table `ordered`. Returns the ranges of its rows that each process writes."""
        self._queue.executescript("CREATE TABLE ordered AS SELECT rowid AS file, size FROM files ORDER BY version")
        count, size = self._queue.execute("SELECT count(*), total(size) FROM ordered").fetchone()
        self.report.total_bytes += int(size)
        total = int(size) + count * FILE_COST_BYTES
        processes = max(1, min(MAX_PROCESSES, cores, count, total // MIN_BYTES_PER_PROCESS))
        shares: list[list[range]] = [[] for _ in range(processes)]
        loads = [0] * processes
        start = 1
        cost = 0
        for row, size in self._queue.execute("SELECT rowid, size FROM ordered"):
            cost += size + FILE_COST_BYTES
            if cost * processes * SLICES_PER_PROCESS >= total or row == count:
                idlest = loads.index(min(loads))
                shares[idlest].append(range(start, row + 1))
                loads[idlest] += cost
                start = row + 1
                cost = 0
        return shares

    def write_hard_links(self, writer: FileWriter) -> None:
        """Writes each file under its first name and links the others, or copies them if linking fails."""

        def note(file: File) -> None:
            self._queue.execute(
                "INSERT OR IGNORE INTO written SELECT inode, path FROM hard_links WHERE path = ?", (file.path,)
            )

        def firsts() -> Iterator[File]:
            for columns in self._queue.execute(f"SELECT {_COLUMNS} FROM hard_links WHERE rowid IN firsts"):
                self.report.total_bytes += (file := File(*columns)).size
                yield file

        self._queue.executescript("""CREATE INDEX hard_links_by_path ON hard_links (path); CREATE TABLE firsts AS
            SELECT min(rowid) FROM hard_links WHERE inode NOT IN (SELECT inode FROM written) GROUP BY inode""")
        writer.write(firsts(), note)
        for *columns, first in self._queue.execute(f"""SELECT h.{_COLUMNS}, w.path FROM hard_links h
                LEFT JOIN written w USING (inode) WHERE h.rowid NOT IN firsts"""):
            file = File(*columns)
            with suppress(OSError):
                if first is not None:
                    self._destination.hard_link(names_of(file.path), names_of(first))
                    self.add_progress(1, 0)
                    continue
            self.report.total_bytes += file.size
            writer.write([file])
        self._queue.commit()

    def finish(self) -> None:
        """Creates the symbolic links, and then sets the times of the directories."""
        for path, target, atime, mtime in self._queue.execute("SELECT * FROM symbolic_links"):
            try:
                if self._destination.symbolic_link(names_of(path), target):
                    self.report.links += 1
                    with suppress(OSError):  # not every file system has times for links
                        self._destination.set_times(names_of(path), (atime, mtime))
                else:
                    self.report.unchanged += 1
            except (OSError, ValueError) as error:
                self.add_failure(failure_line(path, error))
        for path, atime, mtime in self._queue.execute("SELECT * FROM directories"):
            try:
                self._destination.set_times(names_of(path), (atime, mtime))
            except OSError as error:
                self.add_failure(failure_line(path, error))

    def add_progress(self, files: int, size: int) -> None:
        """Counts written files and bytes."""
        self.report.files += files
        self.report.file_bytes += size
        self._progress(self.report)

    def add_failure(self, line: str) -> None:
        """Counts and reports a path that was not extracted."""
        self.report.failed += 1
        self._on_failure(line)

    def receive(self, process: int, message: Any) -> None:
        """Handles a failure or the progress of another process."""
        if isinstance(message, str):
            self.add_failure(message)
        else:
            self.add_progress(*message)

    def _plan_directory(self, path: bytes, entry: TreeEntry, writer: FileWriter) -> bool:
        try:
            is_new = self._destination.make_directory(names_of(path), entry.mode)
        except OSError as error:
            self.add_failure(f"{failure_line(path, error)}, so nothing below it was extracted")
            return False
        self.report.directories += 1
        prefix = path + b"/"
        rows: Iterable[Any] = ((prefix + row[-1], *row[:-1]) for row in self._state.plain_files(entry))
        if is_new:
            self._queue.execute("INSERT INTO directories VALUES (?, ?, ?)", (path, entry.atime, entry.mtime))
        else:
            rows = (row for row in rows if self._compare(File(*row[:-1]), writer) is None)
        self._queue.executemany(f"INSERT INTO files VALUES ({_VALUES})", rows)
        self._progress(self.report)
        return True

    def _plan_hard_link(self, path: bytes, entry: TreeEntry, writer: FileWriter) -> None:
        """Queues a file that has several names, or that was selected by itself."""
        content = entry.manifest
        file = File(path, entry.mode, entry.atime, entry.mtime, entry.digest, content.size, content.depth, content.ids)
        is_same = self._compare(file, writer)
        if is_same is None:
            self._queue.execute(f"INSERT INTO hard_links VALUES ({_VALUES})", (*file, entry.inode))
        elif is_same:
            self._queue.execute("INSERT OR IGNORE INTO written VALUES (?, ?)", (entry.inode, path))

    def _make_parents(self, names: Names) -> bool:
        try:
            for depth in range(1, len(names)):
                self._destination.make_directory(names[:depth], 0o755)
        except OSError as error:
            self.add_failure(failure_line(b"/".join(names), error))
            return False
        return True

    def _compare(self, file: File, writer: FileWriter) -> bool | None:
        """Returns None if the file's name is free. Otherwise counts it, and returns whether it is already there."""
        try:
            found = self._destination.status(names_of(file.path))
            if found is None:
                return None
            if (
                not stat.S_ISREG(found.st_mode)
                or found.st_size != file.size
                or self._destination.digest(names_of(file.path)) != (file.digest or writer.digest_of(file))
            ):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
        except (OSError, Unreadable) as error:
            self.add_failure(failure_line(file.path, error))
            return False
        self.report.unchanged += 1
        self._progress(self.report)
        return True


def _files_in(queue: sqlite3.Connection, ranges: list[range]) -> Iterator[File]:
    for rows in ranges:
        yield from map(
            File._make,
            queue.execute(
                "SELECT path, mode, atime, mtime, digest, f.size, depth, ids FROM ordered o "
                "CROSS JOIN files f ON f.rowid = o.file WHERE o.rowid >= ? AND o.rowid < ?",
                (rows.start, rows.stop),
            ),
        )


def _kept_files(state: StateTrees, selection: ExtractionPath, versions: bool, trash: bool) -> Iterator[File]:
    """Yields the versions and trash at and below a selection. Their names end in .~VERSION~."""
    for kept in state.kept(selection.tree):
        if not (trash if kept.is_trash else versions):
            continue
        names = _names_in(kept.path)
        if names[: len(selection.path)] == selection.path:
            top = TRASH if kept.is_trash else VERSIONS
            yield _numbered(kept, (top, selection.tree.label.encode(), *names))


def event_files(state: StateTrees, paths: Sequence[Names], excluded: Container[KeptFile] = ()) -> Iterator[File]:
    """Yields what only unfinished events have at and below these paths or, without any, even in removed trees."""
    for kept in state.event_files():
        names = _names_in(kept.path)
        if kept not in excluded and is_selected(names[1:], paths):
            yield _numbered(kept, (EVENTS, *names))


def is_selected(names: Names, paths: Sequence[Names]) -> bool:
    """Returns whether an entry is at or below any of the paths. No path selects everything."""
    return not paths or any(names[: len(path)] == path for path in paths)


def omitted_paths(omitted: Omissions, paths: Sequence[Names], *, has_kept: bool) -> list[str]:
    """Returns the selected files and links that are left out. `has_kept` says whether kept content is selected."""
    found = [one.path for one in omitted.entries if one.kind != DIRECTORY and (one.inode or has_kept)]
    found += [file.location for file in omitted.event_files]
    return sorted({path for path in found if is_selected(_names_in(path), paths)})


def _names_in(path: str) -> Names:
    try:
        raw = bytes_of(path)
    except ValueError:  # a clipped path may end within an escape sequence
        raw = path.encode(errors="replace")
    return tuple(name if is_name(name) else b"_" for name in raw.removeprefix(b"/").split(b"/"))


def _numbered(kept: KeptFile, names: Names) -> File:
    suffix = b".~%d~" % kept.version
    path = b"/".join((*names[:-1], names[-1][: MAX_NAME_BYTES - len(suffix)] + suffix))
    manifest = kept.manifest
    return File(path, kept.mode, kept.mtime, kept.mtime, kept.digest, manifest.size, manifest.depth, manifest.ids)

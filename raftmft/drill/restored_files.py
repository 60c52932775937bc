"""Chooses files of a restored cluster, downloads them over SFTP, and compares them with their recorded digests."""

from __future__ import annotations

import asyncio
import sqlite3
from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import NamedTuple

from blake3 import blake3

from raftmft.bench.session import BenchSession, OperationRefused
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.names import MAX_PATH_BYTES, TEMPORARY_NAMES_SQL, text_of
from raftmft.text.amounts import size_text
from raftmft.text.display import clipped

# The limits of the default sample. The large and the small file are added to it.
SAMPLE_FILES = 100
SAMPLE_BYTES = 1 << 30

MAX_FAILURES = 20
"""Reading stops after this many files have failed, because each may take a while to fail."""
_FILES = (
    "FROM inodes WHERE version > 0 AND nlink > 0 AND uid IN "
    f"(SELECT uid FROM users WHERE name NOT {TEMPORARY_NAMES_SQL} UNION ALL SELECT id FROM folders)"
)


class Tree(NamedTuple):
    """A user's home, or a shared folder."""

    name: str
    is_folder: bool


class File(NamedTuple):
    """A file as the state records it. `path` is relative to its tree. `digest` is "" if none was recorded."""

    tree: Tree
    path: bytes
    size: int
    digest: str

    def __str__(self) -> str:
        return clipped(f"/{':' * self.tree.is_folder}{self.tree.name}{text_of(self.path)}")


@dataclass(slots=True)
class ReadBack:
    """The files that were read and found correct. Those `without_digest` were compared only by their size."""

    files: int = 0
    size: int = 0
    largest: int = 0
    without_digest: int = 0
    failures: list[str] = field(default_factory=list)


class FileSample:
    """A random choice of current files, which always includes a large and a small one.

    Each file is chosen with a probability of `percent`. If that is None, SAMPLE_FILES and SAMPLE_BYTES apply.
    """

    def __init__(self, state: sqlite3.Connection, percent: int | None) -> None:
        self._state = state
        self._ids = array("q")
        self.size = 0
        always = self._large_and_small() | (self._usual() if percent is None else set())
        for number, size in state.execute(
            f"SELECT id, size {_FILES} AND (id IN ({','.join('?' * len(always))}) OR abs(random() % 100) < ?) "
            "ORDER BY uid, version",
            (*always, percent or 0),
        ):
            self._ids.append(number)
            self.size += size

    def __len__(self) -> int:
        return len(self._ids)

    def __iter__(self) -> Iterator[File]:
        """Yields the files, one tree after another. Omits those whose paths are too long for a client."""
        for number in self._ids:
            ((size, digest, user, folder),) = self._state.execute(
                "SELECT size, digest, (SELECT name FROM users WHERE uid = i.uid), "
                "(SELECT name FROM folders WHERE id = i.uid) FROM inodes i WHERE id = ?",
                (number,),
            ).fetchall()
            if len(path := self._path_of(number)) <= MAX_PATH_BYTES:
                yield File(Tree(user or folder, user is None), path, size, digest)

    def _large_and_small(self) -> set[int]:
        """The large file is the largest up to SAMPLE_BYTES, or the next larger one if that has only one chunk."""

        def first(condition: str) -> list[int]:
            return [number for (number,) in self._state.execute(f"SELECT id {_FILES} AND {condition} LIMIT 1")]

        large = (
            first(f"size BETWEEN {CHUNK_SIZE + 1} AND {SAMPLE_BYTES} ORDER BY size DESC")
            or first(f"size > {SAMPLE_BYTES} ORDER BY size")
            or first("size > 0 ORDER BY size DESC")
        )
        return {*large, *first("size > 0 ORDER BY size")}

    def _usual(self) -> set[int]:
        chosen = set()
        left = SAMPLE_BYTES
        for number, size in self._state.execute(f"SELECT id, size {_FILES} ORDER BY random() LIMIT ?", (SAMPLE_FILES,)):
            if size <= left:
                chosen.add(number)
                left -= size
        return chosen

    def _path_of(self, inode: int) -> bytes:
        path = b""
        while len(path) <= MAX_PATH_BYTES and (
            rows := self._state.execute(
                "SELECT parent, name FROM dentries WHERE inode = ? LIMIT 1", (inode,)
            ).fetchall()
        ):
            inode, name = rows[0]
            path = b"/" + name + path
        return path


async def read_back(
    sample: FileSample, admit: Callable[[Tree], Sequence[str]], tell: Callable[[str], None]
) -> ReadBack:
    """Downloads and compares the files. Raises RaftmftError if a session cannot be opened or is lost.

    `admit(tree)` returns an ssh command line whose session has that tree as its root.
    """
    found = ReadBack()
    for tree, files in groupby(sample, key=lambda file: file.tree):
        session = await BenchSession.open(await asyncio.to_thread(admit, tree), lambda *_: None)
        try:
            for file in files:
                tell(f"{found.files} of {len(sample)} files, {size_text(found.size)} of {size_text(sample.size)}")
                await _compare(session, file, found)
                if len(found.failures) == MAX_FAILURES:
                    return found
        finally:
            await session.abort()
    return found


async def _compare(session: BenchSession, file: File, found: ReadBack) -> None:
    digest = blake3()
    try:
        size = await session.stream(file.path, digest.update)
    except OperationRefused as refusal:
        found.failures.append(f"{file} cannot be read: {clipped(str(refusal))}")
        return
    if size != file.size:
        found.failures.append(f"{file} has {size} bytes instead of {file.size}")
    elif file.digest and digest.hexdigest() != file.digest:
        found.failures.append(f"{file} does not match its recorded digest")
    else:
        found.files += 1
        found.size += size
        found.largest = max(found.largest, size)
        found.without_digest += not file.digest

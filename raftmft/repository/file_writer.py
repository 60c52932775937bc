"""Reads, decrypts, verifies and writes the files of an extraction."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import chain, islice
from typing import NamedTuple

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, MAX_STORED, Manifest, chunk_count
from raftmft.core.names import path_text
from raftmft.errors import RaftmftError
from raftmft.repository.destination import Destination
from raftmft.repository.packs import Buffer
from raftmft.repository.reading import BlobReader
from raftmft.repository.trees import Names
from raftmft.store.contentkeys import ContentKeys

STEP_CHUNKS = 8192
STEP_BYTES = 4 << 20
"""Progress is reported after this much work."""
FILE_COST_BYTES = 32 << 10
"""Creating a file takes about as long as writing this many bytes."""
_FATAL = {errno.ENOSPC, errno.EDQUOT, errno.EROFS}
_TAKEN = {errno.EEXIST, errno.ENOTDIR, errno.ELOOP}


class File(NamedTuple):
    """A file to write. `path` is relative to the destination."""

    path: bytes
    mode: int
    atime: int
    mtime: int
    digest: str
    size: int
    depth: int
    ids: bytes


class Unreadable(Exception):
    """One file's content cannot be read. The other files may be intact."""


def names_of(path: bytes) -> Names:
    """Splits a path that is relative to the destination."""
    return tuple(path.split(b"/"))


def failure_line(path: bytes, error: Exception) -> str:
    """Describes why a path was not extracted. Raises the error instead if it will affect all other paths too."""
    reason = str(error)
    if isinstance(error, OSError):
        if error.errno in _FATAL:
            raise error
        reason = (
            "something else has this name in the destination and is not overwritten"
            if error.errno in _TAKEN
            else os.strerror(error.errno or 0)
        )
    return f"{path_text(names_of(path))}: {reason}"


class FileWriter:
    """Writes files. It calls `on_progress` with the files and bytes written since the last call."""

    def __init__(
        self,
        reader: BlobReader,
        keys: ContentKeys,
        destination: Destination,
        on_progress: Callable[[int, int], None],
        on_failure: Callable[[str], None],
    ) -> None:
        self._reader = reader
        self._keys = keys
        self._destination = destination
        self._on_progress = on_progress
        self._on_failure = on_failure
        self._buffer = memoryview(bytearray(MAX_STORED))
        self._files = self._bytes = self._reported_bytes = 0

    def write(self, files: Iterable[File], on_written: Callable[[File], None] = lambda file: None) -> None:
        """Writes files in batches, each in the order in which its content is stored."""
        batch: list[File] = []
        chunks = 0
        for file in files:
            try:
                is_plain = not file.depth and len(file.ids) == ID_SIZE and 0 < file.size <= CHUNK_SIZE
                batch.append(file if is_plain else file._replace(depth=0, ids=self._data_ids(file)))
            except Unreadable as error:
                self._on_failure(failure_line(file.path, error))
                continue
            chunks += file.size // CHUNK_SIZE + 1
            if chunks >= STEP_CHUNKS:
                self._write_batch(batch, on_written)
                batch = []
                chunks = 0
        self._write_batch(batch, on_written)
        self._report()

    def digest_of(self, file: File) -> str:
        """Computes a file's BLAKE3 from the repository. Raises Unreadable."""
        digest = blake3()
        left = file.size
        with closing(self._reader.read_in_order(_each_id(self._data_ids(file)))) as stream:
            for stored in stream:
                digest.update(self._decrypt(stored, left))
                left -= CHUNK_SIZE
        return digest.hexdigest()

    def _write_batch(self, batch: list[File], on_written: Callable[[File], None]) -> None:
        firsts = self._reader.best_places([file.ids[:ID_SIZE] for file in batch if file.ids])
        batch.sort(key=lambda file: firsts.get(file.ids[:ID_SIZE], ()))
        ids = chain.from_iterable(_each_id(file.ids) for file in batch)
        with closing(self._reader.read_in_order(ids, firsts)) as stream:
            for file in batch:
                path, mode, atime, mtime, _, size, _, _ = file
                stored, done = islice(stream, len(file.ids) // ID_SIZE), self._reported_bytes + self._bytes
                try:
                    chunks = (
                        self._only_chunk(file, next(stored)) if 0 < size <= CHUNK_SIZE else self._chunks(file, stored)
                    )
                    self._destination.write_file(names_of(path), mode, (atime, mtime), size, chunks)
                except (OSError, OverflowError, Unreadable) as error:
                    self._bytes = done - self._reported_bytes
                    self._on_failure(failure_line(path, error))
                    for _ in stored:
                        pass
                else:
                    self._files += 1
                    on_written(file)
                    if self._files * FILE_COST_BYTES + self._bytes >= STEP_BYTES:
                        self._report()

    def _only_chunk(self, file: File, stored: bytes | RaftmftError) -> tuple[Buffer]:
        chunk = self._decrypt(stored, file.size)
        _compare(file, blake3(chunk))
        self._bytes += file.size
        return (chunk,)

    def _chunks(self, file: File, stored: Iterable[bytes | RaftmftError]) -> Iterator[Buffer]:
        digest = blake3()
        left = file.size
        for each in stored:
            chunk = self._decrypt(each, left)
            if file.digest:
                digest.update(chunk)
            yield chunk
            left -= CHUNK_SIZE
            self._bytes += len(chunk)
            if self._bytes >= STEP_BYTES:
                self._report()
        _compare(file, digest)

    def _decrypt(self, stored: bytes | RaftmftError, left: int) -> Buffer:
        """Returns the next chunk of a file of which `left` bytes remain. It is valid until the next call."""
        if isinstance(stored, RaftmftError):
            raise Unreadable(str(stored))
        try:
            if left < CHUNK_SIZE:
                return self._keys.decrypt(stored, left)
            return self._keys.decrypt(stored, CHUNK_SIZE, self._buffer)
        except RaftmftError as error:
            raise Unreadable(str(error)) from None

    def _data_ids(self, file: File) -> bytes:
        """Returns the concatenated ids of a file's data chunks."""
        ids = file.ids
        if file.depth:
            manifest = Manifest(file.size, file.depth, ids)
            parts = []
            for part in self._reader.read_in_order(manifest.index_ids()):
                if isinstance(part, RaftmftError):
                    raise Unreadable(str(part))
                parts.append(part)
            ids = b"".join(parts + manifest.data_ids())
        if len(ids) != chunk_count(file.size) * ID_SIZE:
            raise Unreadable("its list of chunks does not match its size")
        return ids

    def _report(self) -> None:
        self._on_progress(self._files, self._bytes)
        self._reported_bytes += self._bytes
        self._files = self._bytes = 0


def _compare(file: File, digest: blake3) -> None:
    if file.digest and digest.hexdigest() != file.digest:
        raise Unreadable("its content does not match the digest that was recorded at its upload")


def _each_id(ids: bytes) -> Iterable[bytes]:
    return (ids,) if len(ids) == ID_SIZE else (ids[at : at + ID_SIZE] for at in range(0, len(ids), ID_SIZE))

"""Delivers a pushed file to a mounted directory. sequential.py has the steps, and this module makes them durable.

A file is synced and closed before it gets its name, because NFS and SMB may report a failed write only then. After
such an error, the cache can still show bytes that the server lacks, so the file is removed instead of resumed. A file
that is accepted because it compares equal is synced too, since its writer may have died before that.
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

from raftmft.outbound import push_link
from raftmft.outbound.push.sequential import Comparison, NameStatus, SequentialDelivery
from raftmft.outbound.push_link import PushError, PushProgress
from raftmft.outbound.remote.base import CannotResume, Exists, RemoteEntry, RemoteError
from raftmft.outbound.remote.directory import DirectoryRemote
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.mount import BadName, open_regular, rename_exclusively

SYNC_EVERY_BYTES = 16 << 20
"""Keeps each sync short enough that a slow mount is not taken for a hung one."""


class _Writer(NamedTuple):
    send: Callable[[bytes], None]


class DirectoryStore(DirectoryRemote):
    """See Store. Unless it may `overwrite`, `rename` raises Exists rather than replace a file."""

    def __init__(self, endpoint: Endpoint, *, overwrite: bool) -> None:
        super().__init__(endpoint, lambda step, detail: None)
        self._file_mode = endpoint.file_mode
        self._overwrite = overwrite

    def size_of(self, path: bytes) -> int | None:
        """See Store."""
        return entry.size if (entry := self.stat(path)) else None

    def make_directories(self, path: bytes) -> None:
        """See Store."""

        def work() -> None:
            with self._mount.directory(whole, creates=True):
                pass

        self._mount.run("create", whole := self._path(path), work)

    def rename(self, path: bytes, target: bytes) -> None:
        """See Store. Both are in the same directory."""

        def work() -> None:
            with self._mount.parent(whole) as (directory, name):
                if self._overwrite:
                    os.rename(posixpath.basename(path), name, src_dir_fd=directory, dst_dir_fd=directory)
                else:
                    rename_exclusively(directory, posixpath.basename(path), directory, name)

        self._mount.run("rename the temporary file to", whole := self._path(target), work)

    def remove(self, path: bytes) -> None:
        """See Store."""

        def work() -> None:
            with self._mount.parent(whole) as (directory, name):
                os.unlink(name, dir_fd=directory)

        self._mount.run("remove", whole := self._path(path), work)

    @contextmanager
    def storing(self, path: bytes, offset: int = 0) -> Iterator[_Writer]:
        """See Store. Without an offset, it raises Exists rather than truncate a file."""
        whole = self._path(path)
        synced = offset
        run = partial(self._mount.run, "write", whole)

        def write(piece: bytes) -> None:
            nonlocal offset, synced
            while piece:
                count = os.pwrite(file, piece, offset)
                piece = piece[count:]
                offset = offset + count
            if offset - synced >= SYNC_EVERY_BYTES:
                os.fsync(file)
                synced = offset

        file = run(partial(self._open, whole, offset))
        try:
            yield _Writer(lambda piece: run(partial(write, piece)))
            run(partial(os.fsync, file))
        except BaseException:
            self._mount.release(partial(os.close, file))
            raise
        run(partial(os.close, file))

    def sync_file(self, path: bytes) -> None:
        """Makes the content of a file durable."""
        with self._reading(whole := self._path(path)) as file:
            self._mount.run("sync", whole, partial(os.fsync, file))

    def sync_name(self, path: bytes) -> None:
        """Makes the name of a file durable."""
        directory = posixpath.dirname(self._path(path))
        self._mount.run("sync", directory, partial(self._mount.sync, directory))

    def _open(self, whole: bytes, offset: int) -> int:
        with self._mount.parent(whole) as (directory, name):
            if not offset:
                return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, self._file_mode, dir_fd=directory)
            file = open_regular(name, os.O_WRONLY, directory)
        if os.fstat(file).st_nlink > 1:
            os.close(file)
            raise CannotResume("the file has another name, which may be outside the root")
        return file


class DirectoryDelivery(SequentialDelivery[DirectoryStore]):
    """One attempt at a task. It raises PushError or RemoteError."""

    _may_exist = False
    """Whether the target was there when it was last looked up. One that appears later belongs to someone else."""

    async def deliver(self) -> None:
        """See SequentialDelivery."""
        try:
            await super().deliver()
        except BadName as error:
            raise PushError(str(error), final=True) from None
        self._remote.sync_name(self._target)

    async def _compare(self, path: bytes, entry: RemoteEntry, *, is_ours: bool) -> Comparison:
        """The saved progress is never trusted instead of reading: a host that crashed may have left holes."""
        if (found := await super()._compare(path, entry, is_ours=False)).complete:
            try:
                self._remote.sync_file(path)
            except RemoteError:
                if is_ours and path != self._target:
                    await self._discard(path)
                raise
        return found

    async def _write(self, path: bytes, offset: int, progress: PushProgress) -> None:
        try:
            if not offset and (path != self._target or self._may_exist) and self._remote.stat(path):
                self._remote.remove(path)
            await super()._write(path, offset, progress)
        except Exists:
            self._journal.note(PushProgress())
            raise push_link.conflict(path) from None
        except RemoteError:
            await self._discard(path)
            raise

    async def _rename(self, temporary: bytes) -> None:
        """Other errors are left to the next attempt: on SMB, a reader of the old file prevents its replacement."""
        try:
            self._remote.rename(temporary, self._target)
        except Exists:
            await super()._rename(temporary)
        except RemoteError:
            with suppress(RemoteError):  # there may be no further attempt that would remove it
                self._remote.remove(temporary)  # first, because only its success proves that it was not renamed
                await self._forget_sent_bytes()
            raise

    async def _discard(self, path: bytes) -> None:
        await self._forget_sent_bytes()
        self._remove(path)

    def _look_up(self, path: bytes) -> NameStatus:
        entry = self._remote.stat(path)
        if path == self._target:
            self._may_exist = entry is not None
        return NameStatus(entry, absent=entry is None)

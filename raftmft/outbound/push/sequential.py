"""Delivers a pushed file by FTPS or to a mounted directory, once, and without damaging the partner's own files.

An attempt can end after any command, so each one first checks the server and the saved progress. The stage CLOSING is
committed before the file can get its final name. A file that is missing before that stage was incomplete, and is sent
again. A file that is missing after it may have been collected by the partner, so only an administrator can have it sent
again.

FTP writes sequentially, so what an earlier attempt left is the beginning of what it sent. It is read back and compared
before REST continues it. Where that is refused or too slow, the saved progress says which content was sent. FTP does
not acknowledge bytes, so the size of the file is checked after every upload, unless the server reports none.

FTP has no exclusive creation, and RNTO replaces a file on most servers. The target is therefore checked just before.
Where RNTO does not replace a file, as in IIS, the old file has a backup name until the new one is in its place.
"""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import Generator
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from typing import Protocol

from raftmft.immutable import immutable
from raftmft.outbound import push_link
from raftmft.outbound.network import PIECE_BYTES
from raftmft.outbound.push.comparing import is_prefix
from raftmft.outbound.push_link import PushError, PushJournal, PushProgress, PushSource, PushStage, Task, shown
from raftmft.outbound.remote.base import CannotResume, FileError, RemoteEntry


class RemoteWriter(Protocol):
    """An open file of a Store."""

    def send(self, piece: bytes, /) -> None:
        """Appends to the file."""


class Store(Protocol):
    """What a delivery needs of a Remote. Methods raise RemoteError."""

    def stat(self, path: bytes) -> RemoteEntry | None:
        """See Remote."""

    def read(self, path: bytes, expected: RemoteEntry) -> Generator[bytes]:
        """See Remote."""

    def size_of(self, path: bytes) -> int | None:
        """Returns the size of a file, or None if it is missing or unknown."""

    def storing(self, path: bytes, offset: int) -> AbstractContextManager[RemoteWriter]:
        """Opens a file at `offset`. It is complete if the block ends without an exception. Raises CannotResume."""

    def make_directories(self, path: bytes) -> None:
        """Creates a directory and those above it, unless they exist."""

    def rename(self, path: bytes, target: bytes, /) -> None:
        """Renames a file, which may replace the target."""

    def remove(self, path: bytes) -> None:
        """Deletes a file."""


@immutable
class NameStatus:
    """What is known of a name. If the server does not say, there is no `entry` and it is not `absent`."""

    entry: RemoteEntry | None = None
    absent: bool = False

    @property
    def version(self) -> str:
        return f"{self.entry.size} {self.entry.mtime}" if self.entry else ""


@immutable
class Comparison:
    """The first `good_bytes` of a file are those of the content. It is `different` if others were seen not to be."""

    good_bytes: int = 0
    complete: bool = False
    different: bool = False
    is_readable: bool = True


class SequentialDelivery[StoreT: Store]:
    """One attempt at a task. It raises PushError or RemoteError."""

    def __init__(self, remote: StoreT, task: Task, source: PushSource, journal: PushJournal) -> None:
        self._remote = remote
        self._task = task
        self._source = source
        self._journal = journal
        self._target = bytes.fromhex(task.target)
        self._backup = self._beside(task.backup)
        self._has_backup = False
        self._sent_bytes = 0
        self._was_closed = False

    async def deliver(self) -> None:
        """Delivers the file, or finishes what an earlier attempt began."""
        progress = self._journal.progress
        if await self._source.begins_with(progress):
            self._sent_bytes = progress.offset
            self._was_closed = progress.stage == PushStage.CLOSING and await self._source.at_end()
        if self._task.temporary and self._task.overwrite and progress.stage != PushStage.NEW:
            self._recover_backup()
        target = self._look_up_target()
        self._journal.confirm_session()
        await (self._deliver_by_rename(target) if self._task.temporary else self._deliver_in_place(target))
        self._remove_backup()

    async def _deliver_by_rename(self, target: NameStatus) -> None:
        progress = self._journal.progress
        name = progress.temporary or self._task.temporary
        leftover = self._look_up(self._beside(name))
        if self._was_closed and leftover.absent:
            is_new = target.version != progress.replaced
            if target.entry and (await self._compare(self._target, target.entry, is_ours=is_new)).complete:
                return
            raise self._vanished()
        if target.entry and not self._task.overwrite:
            return await self._accept_if_equal(target.entry, self._beside(name))
        is_written = self._was_closed  # if the server does not show the file, the rename finds out
        if leftover.entry:
            found = await self._compare(self._beside(name), leftover.entry, is_ours=bool(progress.temporary))
            is_written = await self._resume(self._beside(name), found, PushProgress(temporary=name))
        if not is_written:
            # This member's own name: a member that was wrongly declared dead may still be writing to the other.
            await self._prepare()
            if leftover.entry:
                await self._forget_sent_bytes()
                self._remove(self._beside(name))
            name = self._task.temporary
            await self._journal.save(PushProgress(PushStage.WRITING, name))  # so that any member can clean up
            await self._write(self._beside(name), 0, PushProgress(temporary=name))
        await self._journal.save(
            PushProgress(PushStage.CLOSING, name, self._source.position, self._source.digest, replaced=target.version)
        )
        await self._rename(self._beside(name))

    async def _deliver_in_place(self, target: NameStatus) -> None:
        """Never removes the file after an error: on servers that publish only complete files, it is the partner's."""
        progress = self._journal.progress
        if target.entry and target.version == progress.replaced:  # the server has discarded our upload
            progress = PushProgress()
        elif self._was_closed and not target.entry:
            raise push_link.unconfirmed(self._target)
        was_opened = progress.stage in (PushStage.WRITING, PushStage.CLOSING)
        replaced = target.version
        if target.entry and (was_opened or not self._task.overwrite):
            found = await self._compare(self._target, target.entry, is_ours=was_opened)
            was_created = progress.stage == PushStage.CREATING and found.is_readable
            if found.complete and not was_opened and not was_created:
                return
            if (was_opened or was_created) and not found.different:
                replaced = ""
                if await self._resume(self._target, found, PushProgress()):
                    return
            elif self._was_closed and was_opened:
                raise push_link.unconfirmed(self._target)
            elif not self._task.overwrite:
                raise push_link.conflict(self._target, is_unreadable=not found.is_readable)
        await self._prepare()
        if not target.entry:
            await self._journal.save(PushProgress(PushStage.CREATING))
        else:
            await self._forget_sent_bytes()
        await self._write(self._target, 0, PushProgress(replaced=replaced))

    async def _compare(self, path: bytes, entry: RemoteEntry, *, is_ours: bool) -> Comparison:
        """The saved progress applies only to a file that `is_ours`."""
        source = self._source
        trusted_bytes = min(entry.size, self._sent_bytes) if is_ours else 0
        try:
            if not await is_prefix(
                self._remote.read(path, entry),
                source,
                trusted_bytes=trusted_bytes,
                limit_s=self._task.timeout_s * push_link.READ_BACK_SHARE,
            ):
                return Comparison(different=True)
            # A read that has ended early says nothing about the rest of the file.
            is_readable = source.position >= entry.size or source.position == trusted_bytes > 0
        except FileError:
            is_readable = False
        if not is_readable:
            await source.seek(trusted_bytes)
        is_complete = (is_readable or is_ours) and source.position >= entry.size and await source.at_end()
        return Comparison(source.position, is_complete, is_readable=is_readable)

    async def _accept_if_equal(self, target: RemoteEntry, temporary: bytes) -> None:
        found = await self._compare(self._target, target, is_ours=False)
        self._remove(temporary)
        if not found.complete:
            self._journal.note(PushProgress())
            raise push_link.conflict(self._target, is_unreadable=not found.is_readable)

    async def _resume(self, path: bytes, found: Comparison, progress: PushProgress) -> bool:
        """Completes a leftover. Returns False if it must be written from its start."""
        # A file with all bytes may still lack the end of its transfer, at which a server publishes or processes it.
        if found.complete and (self._was_closed or (found.is_readable and path != self._target)):
            return True
        if found.good_bytes and self._remote.size_of(path) is not None:  # only the size shows that REST was obeyed
            with suppress(CannotResume):
                await self._write(path, found.good_bytes, progress)
                return True
        return False

    async def _prepare(self) -> None:
        """Prepares a write from the start. The first bytes are read so that unreadable content truncates no file."""
        await self._source.seek(0)
        await self._source.at_end()
        self._remote.make_directories(posixpath.dirname(self._target))

    async def _forget_sent_bytes(self) -> None:
        """Must precede the removal or truncation of what they were sent to."""
        progress = self._journal.progress
        if progress.offset or progress.stage == PushStage.CLOSING:
            await self._journal.save(replace(progress, stage=PushStage.WRITING, offset=0, digest=""))

    async def _write(self, path: bytes, offset: int, progress: PushProgress) -> None:
        source = self._source
        journal = self._journal
        await source.seek(offset)

        def sent(stage: PushStage) -> PushProgress:
            return replace(progress, stage=stage, offset=source.position, digest=source.digest)

        try:
            with self._remote.storing(path, offset) as data:
                journal.note(sent(PushStage.WRITING))
                while piece := await source.read(PIECE_BYTES):
                    journal.checkpoint_if_due(sent(PushStage.WRITING), source.position - offset)
                    journal.note(sent(PushStage.WRITING))
                    data.send(piece)
                if path == self._target:
                    await journal.save(sent(PushStage.CLOSING))
            if (stored := self._remote.size_of(path)) not in (None, source.position):
                raise (CannotResume if offset else FileError)(
                    f"the server has {stored} of the {source.position} bytes of {shown(path)}; check the network "
                    "and the server's log"
                )
        except FileError:
            if journal.progress.stage == PushStage.CLOSING and not self._was_closed:
                journal.note(sent(PushStage.WRITING))
            raise

    async def _rename(self, temporary: bytes) -> None:
        pauses = list(self._task.rename_pauses_s)
        while True:
            if not self._task.overwrite and (target := self._look_up_target()).entry:
                return await self._accept_if_equal(target.entry, temporary)
            try:
                return self._replace_target(temporary)
            except FileError as error:
                leftover = self._look_up(temporary)
                if leftover.absent or (self._was_closed and not leftover.entry):
                    raise self._vanished() from None
                if not pauses and self._task.is_reused:  # the server may limit the files of a session
                    raise
                if not pauses:
                    self._remove(temporary)
                    cause = str(error).rpartition("; ")[0]
                    raise PushError(
                        f"{cause}; set temporary=no to upload directly to the final name", final=True
                    ) from None
            await asyncio.sleep(pauses.pop(0))

    def _replace_target(self, temporary: bytes) -> None:
        try:
            return self._remote.rename(temporary, self._target)
        except FileError:
            if not self._task.overwrite or self._look_up(temporary).absent or not self._look_up(self._target).entry:
                raise
        self._remove(self._backup)
        self._remote.rename(self._target, self._backup)
        self._has_backup = True
        try:
            self._remote.rename(temporary, self._target)
        except FileError:
            self._restore_backup()
            raise

    def _recover_backup(self) -> None:
        """Restores the partner's file if an earlier attempt ended between its two renames."""
        self._has_backup = self._look_up(self._backup).entry is not None
        if self._has_backup and self._look_up(self._target).absent and not self._was_renamed():
            self._restore_backup()

    def _was_renamed(self) -> bool:
        return self._was_closed and self._look_up(self._beside(self._journal.progress.temporary)).absent

    def _restore_backup(self) -> None:
        try:
            self._remote.rename(self._backup, self._target)
        except FileError:
            raise PushError(
                f"the old file could not be restored; on the server, rename {self._task.backup} to "
                f"{shown(self._target)}"
            ) from None
        self._has_backup = False

    def _remove_backup(self) -> None:
        if self._has_backup:
            self._remove(self._backup)

    def _look_up(self, path: bytes) -> NameStatus:
        with suppress(FileError):
            entry = self._remote.stat(path)
            return NameStatus(entry, absent=entry is None)
        return NameStatus()

    def _look_up_target(self) -> NameStatus:
        target = self._look_up(self._target)
        if target.entry and target.entry.is_directory:
            raise PushError(f"{shown(self._target)} is a directory; end to= with a slash to push into it")
        if not (target.entry or target.absent or self._task.overwrite):
            raise PushError(
                f"the server does not show whether {shown(self._target)} exists; allow the user to list "
                "the directory, or set overwrite=yes"
            )
        return target

    def _remove(self, path: bytes) -> None:
        with suppress(FileError):
            self._remote.remove(path)

    def _beside(self, name: str) -> bytes:
        return posixpath.join(posixpath.dirname(self._target), name.encode())

    def _vanished(self) -> PushError:
        return push_link.vanished(self._task.backup if self._has_backup else "")

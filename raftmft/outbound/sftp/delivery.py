"""Delivers a pushed file to its final name on the partner's server, once, and without damaging the partner's own files.

An attempt can end after any request, so each one first checks the server and the saved progress. The stage CLOSING is
committed before CLOSE is sent. A file that is missing before that stage was incomplete, and is sent again. A file that
is missing after it may have been collected by the partner, so only an administrator can have it sent again.

A file is replaced by posix-rename. Where that fails, the old file is renamed to a backup name, and is removed only
after the new file has its name. The backup name is the same on every member, so any later attempt can restore it.
"""

from __future__ import annotations

import asyncio
import posixpath
from dataclasses import replace

import asyncssh

from raftmft.outbound import push_link
from raftmft.outbound.push_link import PushError, PushJournal, PushProgress, PushSource, PushStage, shown
from raftmft.outbound.sftp.ahead import SftpAhead
from raftmft.outbound.sftp.link import Order
from raftmft.outbound.sftp.transfer import (
    DISCONNECTED,
    NOT_FOUND,
    Comparison,
    StatResult,
    Transfer,
    look_up,
    refusal_of,
)
from raftmft.text.display import clipped

MIN_KEPT_BYTES = 256 << 10
"""After the server has refused a write, a smaller temporary file is removed instead of kept for resuming."""
MAX_REASON_CHARACTERS = 50


def _reason(error: asyncssh.SFTPError) -> str:
    return clipped(error.reason, MAX_REASON_CHARACTERS)


class Delivery:
    """One SFTP session's work on an order. Its methods raise PushError, CannotResume and asyncssh's errors."""

    def __init__(
        self, sftp: asyncssh.SFTPClient, ahead: SftpAhead, order: Order, source: PushSource, journal: PushJournal
    ) -> None:
        self._sftp = sftp
        self._ahead = ahead
        self._order = order
        self._source = source
        self._journal = journal
        self._transfer = Transfer(sftp, source, journal, order.timeout_s)
        self._target = bytes.fromhex(order.target)
        self._backup = self._beside(order.backup)
        self._has_backup = False
        self._has_directory = False

    async def deliver(self) -> None:
        """Delivers the file, or finishes what an earlier attempt began."""
        if self._journal.progress.stage == PushStage.AHEAD and await self._deliver_written_file():
            return
        self._ahead.targets.discard()
        await self._ahead.files.wait_for_writes()
        was_closed = await self._transfer.check_progress()
        order = self._order
        temporary = self._beside(self._journal.progress.temporary or order.temporary) if order.temporary else b""
        may_have_backup = order.temporary and order.overwrite
        target, leftover, backup, directory = await asyncio.gather(
            look_up(self._sftp, self._target, strict=not order.overwrite),
            self._look_up_any(temporary),
            self._look_up_any(self._backup if may_have_backup else b""),
            self._look_up_any(posixpath.dirname(self._target)),
        )
        self._journal.confirm_session()
        self._has_directory = directory.is_directory
        self._has_backup = backup.present or (was_closed and not backup.absent)
        if backup.present and target.absent:
            target = await self._recover_backup()
        if target.is_directory:
            raise PushError(f"{shown(self._target)} is a directory; end to= with a slash to push into it")
        if self._order.temporary:
            await self._deliver_by_rename(target, temporary, leftover, was_closed)
        else:
            await self._deliver_in_place(target, was_closed)
        await self._remove_backup()

    async def start_over(self) -> None:
        """Delivers the file from its first byte, after `deliver` raised CannotResume."""
        if self._order.temporary:
            await self._rename(await self._write_temporary(self._journal.progress.replaced))
        else:
            await self._write_in_place(may_replace=True, replaced="")
        await self._remove_backup()

    async def _deliver_written_file(self) -> bool:
        """Renames the file that was written ahead. If that needs any decision, it removes it and returns False."""
        order = self._order
        temporary = self._beside(self._journal.progress.temporary)
        if written := await self._ahead.files.take(temporary):
            target = await self._ahead.targets.take(self._target)
            target = target or await look_up(self._sftp, self._target, strict=not order.overwrite)
            self._journal.confirm_session()
            if not target.present or (order.overwrite and not target.is_directory):
                await self._journal.save(replace(written, replaced=target.version))
                await asyncio.gather(self._rename(temporary), self._look_ahead())
                await self._remove_backup()
                return True
        await refusal_of(self._sftp.remove(temporary))
        self._journal.note(PushProgress())
        return False

    async def _look_ahead(self) -> None:
        """It is a task, so that its request follows the rename."""
        self._ahead.targets.start(bytes.fromhex(self._order.next_target))

    async def _look_up_any(self, path: bytes) -> StatResult:
        return await look_up(self._sftp, path) if path else StatResult(absent=True)

    async def _deliver_in_place(self, target: StatResult, was_closed: bool) -> None:
        progress = self._journal.progress
        if target.present and target.version == progress.replaced:  # the server has discarded our upload
            progress = PushProgress()
            was_closed = False
        was_opened = progress.stage in (PushStage.WRITING, PushStage.CLOSING)
        is_ours = False
        may_replace = self._order.overwrite or (was_opened and not target.absent)
        if target.present and (was_opened or not self._order.overwrite):
            found = await self._transfer.compare(self._target, target.size, written_by_us=was_opened)
            if found.complete and not found.read_error:
                return
            was_created = progress.stage == PushStage.CREATING and (found.torn or not target.size)
            is_ours = was_created or (was_opened and found.torn)
            if was_closed and not is_ours and not found.read_error:
                raise push_link.unconfirmed(self._target)
            may_replace = is_ours or self._order.overwrite
            can_resume = is_ours or (may_replace and not found.read_error)
            if can_resume and await self._transfer.resume(self._target, found):
                return
            # An unfinished upload that STAT reports but that cannot be read gives way to an exclusive OPEN.
            may_be_unfinished = found.read_error and (was_opened or isinstance(found.read_error, NOT_FOUND))
            if not may_replace and not may_be_unfinished:
                raise self._conflict(found)
        elif was_closed:
            raise push_link.unconfirmed(self._target)
        await self._write_in_place(may_replace, "" if is_ours else target.version)

    async def _write_in_place(self, may_replace: bool, replaced: str) -> None:
        """Never removes the file after an error: on servers that publish at CLOSE, it would be the partner's."""
        await self._prepare()
        if may_replace:
            await self._forget_written_bytes()
            file = await self._sftp.open(self._target, "wb")
            self._journal.note(PushProgress(replaced=replaced))
        else:
            file = await self._create_target()
        await self._transfer.write(file)

    async def _create_target(self) -> asyncssh.SFTPClientFile:
        earlier = self._journal.progress
        await self._journal.save(PushProgress(PushStage.CREATING))
        try:
            file = await self._sftp.open(self._target, "xb")
        except DISCONNECTED:
            raise
        except asyncssh.SFTPError as error:
            self._journal.note(earlier)
            target = await look_up(self._sftp, self._target)
            if target.present:
                raise self._conflict() from None
            if not target.absent and not isinstance(error, asyncssh.SFTPOpUnsupported):
                raise
            self._journal.note(PushProgress(PushStage.CREATING))
            return await self._sftp.open(self._target, "wb")  # not every server can create a file exclusively
        if await self._transfer.size_of(file, self._target):  # the server ignored the flag
            self._journal.note(PushProgress())
            raise self._conflict()
        return file

    async def _deliver_by_rename(
        self, target: StatResult, temporary: bytes, leftover: StatResult, was_closed: bool
    ) -> None:
        progress = self._journal.progress
        if was_closed and leftover.absent:
            if target.present:
                is_new = target.version != progress.replaced
                found = await self._transfer.compare(self._target, target.size, written_by_us=is_new)
                if found.complete and (is_new or not found.read_error):
                    return
            raise self._vanished()
        if target.present and not self._order.overwrite:
            found = await self._transfer.compare(self._target, target.size, written_by_us=False)
            if found.complete:
                if leftover.present:
                    await refusal_of(self._sftp.remove(temporary))
                return
            if not isinstance(found.read_error, NOT_FOUND):
                raise self._conflict(found)
        is_written = was_closed
        if leftover.present:
            found = await self._transfer.compare(temporary, leftover.size, written_by_us=bool(progress.temporary))
            self._journal.note(
                replace(progress, temporary=posixpath.basename(temporary).decode(), replaced=target.version)
            )
            is_written = await self._transfer.resume(temporary, found)
            if is_written and self._journal.progress.stage != PushStage.CLOSING:
                await self._source.seek(leftover.size)
                self._journal.note(
                    replace(
                        self._journal.progress,
                        stage=PushStage.CLOSING,
                        offset=leftover.size,
                        digest=self._source.digest,
                    )
                )
        if is_written:  # even if it is unchanged: the commit shows that this attempt may still publish the file
            await self._journal.save(self._journal.progress)
        await self._rename(temporary if is_written else await self._write_temporary(target.version))

    async def _write_temporary(self, replaced: str) -> bytes:
        """Writes under this member's own name, which a member that was wrongly declared dead does not truncate."""
        await self._prepare()
        earlier_name = self._journal.progress.temporary
        await self._forget_written_bytes()
        if earlier_name:
            await refusal_of(self._sftp.remove(self._beside(earlier_name)))
        self._journal.note(PushProgress(temporary=self._order.temporary, replaced=replaced))
        path = self._beside(self._order.temporary)
        file = await self._sftp.open(path, "wb")
        if error := await refusal_of(self._transfer.write(file)):
            if isinstance(error, NOT_FOUND):
                raise self._vanished()
            if self._journal.progress.offset < MIN_KEPT_BYTES:
                await refusal_of(self._sftp.remove(path))
            raise error
        return path

    async def _prepare(self) -> None:
        """Creates the directory, and reads the first bytes so that unreadable content does not truncate a file."""
        await self._source.seek(0)
        await self._source.at_end()
        if (folder := posixpath.dirname(self._target)) and not self._has_directory:
            await refusal_of(self._sftp.makedirs(folder, exist_ok=True))  # a drop box may refuse this and take files

    async def _forget_written_bytes(self) -> None:
        progress = self._journal.progress
        if progress.offset or progress.stage == PushStage.CLOSING:
            await self._journal.save(replace(progress, stage=PushStage.WRITING, offset=0, digest=""))

    async def _rename(self, temporary: bytes) -> None:
        pauses = list(self._order.rename_pauses_s)
        while error := await self._try_rename(temporary):
            leftover = await look_up(self._sftp, temporary, strict=True)
            target = await look_up(self._sftp, self._target, strict=True)
            if self._has_backup and target.absent:
                await self._restore_backup()
            if isinstance(error, NOT_FOUND) and not leftover.present:
                raise self._vanished()
            if target.present and not self._order.overwrite:
                found = await self._transfer.compare(self._target, target.size, written_by_us=False)
                await refusal_of(self._sftp.remove(temporary))
                if found.complete:
                    return
                self._journal.note(PushProgress())
                raise self._conflict(found)
            if leftover.absent and target.present:  # a drop box removes the file whose rename it refuses
                raise PushError(
                    f"the server refused to replace {shown(self._target)} ({_reason(error)}); retry the "
                    "event after that file is removed, or try temporary=no",
                    final=True,
                )
            if leftover.absent:
                raise PushError(
                    f"the rename failed ({_reason(error)}) and the temporary file is missing; if the "
                    "partner collects files immediately, check that it has this one and set temporary=no",
                    final=True,
                )
            if not pauses or not isinstance(error, asyncssh.SFTPFailure):
                if self._order.is_reused:  # the server may limit the files of a session
                    raise error
                await refusal_of(self._sftp.remove(temporary))
                raise PushError(
                    f"the server refused the rename to {shown(self._target)} ({_reason(error)}); set "
                    "temporary=no to upload directly to the final name",
                    final=True,
                )
            await asyncio.sleep(pauses.pop(0))

    async def _try_rename(self, temporary: bytes) -> asyncssh.SFTPError | None:
        sftp = self._sftp
        if not self._order.overwrite:
            return await refusal_of(sftp.rename(temporary, self._target))
        for rename in (sftp.posix_rename, sftp.rename):
            error = await refusal_of(rename(temporary, self._target))
            if not error or (await look_up(sftp, temporary)).absent:
                return error
        target = await look_up(sftp, self._target)
        if target.absent or isinstance(error, (asyncssh.SFTPOpUnsupported, *NOT_FOUND)):
            return error
        if target.present:
            await self._remove_backup()
        if await refusal_of(sftp.rename(self._target, self._backup)):
            return error
        self._has_backup = True
        if error := await refusal_of(sftp.rename(temporary, self._target)):
            await self._restore_backup()
        return error

    async def _recover_backup(self) -> StatResult:
        """Restores the partner's file after an attempt that ended between its two renames. Returns the target."""
        # If this is refused, the new file may still get the name.
        self._has_backup = bool(await refusal_of(self._sftp.rename(self._backup, self._target)))
        return await look_up(self._sftp, self._target)

    async def _restore_backup(self) -> None:
        if error := await refusal_of(self._sftp.rename(self._backup, self._target)):
            raise PushError(
                f"the old file could not be restored ({_reason(error)}); on the server, rename "
                f"{self._order.backup} to {shown(self._target)}"
            )
        self._has_backup = False

    async def _remove_backup(self) -> None:
        if self._has_backup:
            await refusal_of(self._sftp.remove(self._backup))
            self._has_backup = False

    def _beside(self, name: str) -> bytes:
        return posixpath.join(posixpath.dirname(self._target), name.encode())

    def _conflict(self, found: Comparison | None = None) -> PushError:
        return push_link.conflict(self._target, is_unreadable=bool(found and found.read_error))

    def _vanished(self) -> PushError:
        return push_link.vanished(self._order.backup if self._has_backup else "")

"""Delivers a pushed file by FTPS. sequential.py has the steps.

A session carries one transfer at a time, so the next files of a queue are written ahead in further sessions.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from raftmft.child.link import ChildLink
from raftmft.outbound.push.sequential import SequentialDelivery
from raftmft.outbound.push_link import PushError, PushProgress, PushStage, shown
from raftmft.outbound.remote.base import FileError, NotFound, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.ftps import FtpsRemote
from raftmft.outbound.remote.ftps_control import can_send
from raftmft.outbound.work_ahead import WriteAhead


class FtpsWriter:
    """A Writer (outbound/work_ahead.py), with the session's `files`. `remote` is the session of the deliveries."""

    max_writes = 2
    """A write takes about twice as many round trips as a rename with its checks, so more sessions would gain little."""

    def __init__(self, node: ChildLink, endpoint: Endpoint, remote: FtpsRemote) -> None:
        self._endpoint = endpoint
        self._remote = remote
        self._threads = ThreadPoolExecutor(self.max_writes)
        self._idle: list[FtpsRemote] = []
        self._has_failed = False
        self.files = WriteAhead(node, self)

    async def write(self, path: bytes, content: bytes) -> None:
        """See Writer. After a failure, it leaves the server's sessions to the deliveries of other files."""
        try:
            if self._has_failed:
                raise PushError("an earlier write has failed")
            remote = self._idle.pop() if self._idle else None
            loop = asyncio.get_running_loop()
            self._idle.append(await loop.run_in_executor(self._threads, self._store, remote, path, content))
        except RemoteError as error:
            self._has_failed = True
            raise PushError(str(error)) from None
        finally:
            if self._has_failed:
                self.close()

    async def remove(self, path: bytes) -> bool:
        """See Writer."""
        try:
            self._remote.begin_push()
            self._remote.remove(path)
        except FileError as error:
            return not isinstance(error, NotFound)
        except RemoteError as error:
            raise PushError(str(error)) from None
        return True

    def close(self) -> None:
        """Ends the idle sessions."""
        while self._idle:
            self._idle.pop().close()

    def _store(self, remote: FtpsRemote | None, path: bytes, content: bytes) -> FtpsRemote:
        remote = remote or FtpsRemote(self._endpoint, lambda step, detail: None)
        try:
            remote.begin_push()
            with remote.storing(path) as data:
                data.send(content)
            if remote.size_of(path) not in (None, len(content)):
                raise FileError(f"the server has only a part of {shown(path)}")
        except RemoteError:
            remote.close()
            raise
        return remote


class FtpsDelivery(SequentialDelivery[FtpsRemote]):
    """One attempt at a task. It raises PushError or RemoteError."""

    async def deliver_with(self, writer: FtpsWriter) -> None:
        """Like `deliver`, for a session whose files may have been written ahead."""
        if not can_send(self._target):
            raise PushError(
                f"FTP cannot address {shown(self._target)}, which is too long or contains a line break; change to=",
                final=True,
            )
        self._remote.begin_push()
        if self._journal.progress.stage != PushStage.AHEAD or not await self._deliver_written_file(writer.files):
            writer.close()
            await self.deliver()
        if writer.files.is_empty:
            writer.close()

    async def _deliver_written_file(self, ahead: WriteAhead) -> bool:
        """Renames the file that was written ahead. If that needs any decision, it removes it and returns False."""
        temporary = self._beside(self._journal.progress.temporary)
        if written := await ahead.take(temporary):
            target = self._look_up_target()
            self._journal.confirm_session()
            if not target.entry or self._task.overwrite:
                await self._journal.save(replace(written, replaced=target.version))
                await self._rename(temporary)
                self._remove_backup()
                return True
        self._remove(temporary)
        self._journal.note(PushProgress())
        return False

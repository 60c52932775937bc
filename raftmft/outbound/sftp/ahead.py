"""Writes and looks up the next files of a queue in the SFTP session of the current one (outbound/work_ahead.py)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

import asyncssh

from raftmft.child.link import ChildLink
from raftmft.outbound.push_link import MAX_FILES_AHEAD, PushError, reason_of
from raftmft.outbound.sftp.transfer import NOT_FOUND, close_file, look_up, refusal_of
from raftmft.outbound.work_ahead import LookAhead, WriteAhead


class SftpAhead:
    """A Writer, with the session's `files` and `targets`."""

    max_writes = MAX_FILES_AHEAD

    def __init__(self, node: ChildLink, sftp: asyncssh.SFTPClient) -> None:
        self._sftp = sftp
        self.files = WriteAhead(node, self)
        self.targets = LookAhead(partial(look_up, sftp, strict=True))

    async def write(self, path: bytes, content: bytes) -> None:
        """See Writer."""
        with _as_push_error():
            file = await self._sftp.open(path, "wb")
            if error := await refusal_of(self._fill(file, content)):
                # CLOSE frees the handle. It also says that a file is complete, so the file must be gone by then.
                await self._sftp.remove(path)
                await file.close()
                raise error
            await close_file(file)

    async def remove(self, path: bytes) -> bool:
        """See Writer."""
        with _as_push_error():
            return not isinstance(await refusal_of(self._sftp.remove(path)), NOT_FOUND)

    async def _fill(self, file: asyncssh.SFTPClientFile, content: bytes) -> None:
        await file.write(content, 0)
        with suppress(asyncssh.SFTPOpUnsupported):
            await file.fsync()


@contextmanager
def _as_push_error() -> Iterator[None]:
    try:
        yield
    except (asyncssh.Error, OSError, ValueError) as error:
        raise PushError(reason_of(error)) from None

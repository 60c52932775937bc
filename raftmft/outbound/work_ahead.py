"""The work that a push process does for the next files of a queue, so that each waits only for its final name.

Nothing here changes a target. A file that was written ahead has a temporary name of its own, which its event records
with the stage AHEAD. Only this process ever renames it: any other attempt removes it, and starts again.

The node sends such files only for a directory to which this session has just delivered. A server that collects
temporary files as soon as they are closed therefore gets none. One that collects them now and then makes a delivery
fail, and the process then reports which other files are gone, so that none is sent twice.
"""

from __future__ import annotations

import asyncio
import posixpath
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol

from blake3 import blake3

from raftmft.child.link import ChildLink
from raftmft.outbound.push_link import MAX_CLEANUP_S, PushError, PushProgress, PushStage, progress_text

MAX_RESULT_AGE_S = 1.0
"""After this time, a target is looked up again. That also shows whether an idle connection has been dropped."""


class Writer(Protocol):
    """Writes whole files beside a running delivery. Its methods raise PushError."""

    max_writes: int

    async def write(self, path: bytes, content: bytes) -> None:
        """Creates a file, and closes it."""

    async def remove(self, path: bytes) -> bool:
        """Removes a file if the server allows that. Returns False if it does not exist."""


class WriteAhead:
    """The files of one session that were written ahead.

    A write that fails may have exceeded a limit on handles or connections. It is repeated with fewer others, and the
    session keeps that limit. A failure without any other write ends writing ahead, and the deliveries report it.
    """

    def __init__(self, node: ChildLink, writer: Writer) -> None:
        self._node = node
        self._writer = writer
        self._max_writes = writer.max_writes
        self._writes = 0
        self._write_ended = asyncio.Condition()
        self._files: dict[bytes, asyncio.Task[PushProgress | None]] = {}

    @property
    def is_empty(self) -> bool:
        """Whether all files have been taken."""
        return not self._files

    def add(self, path: bytes, content: bytes) -> None:
        """Starts writing a file."""
        self._files[path] = asyncio.create_task(self._write(path, content))

    async def take(self, path: bytes) -> PushProgress | None:
        """Returns the stage CLOSING of a file that is complete, or None. The caller must rename or remove the file."""
        if path not in self._files:
            return None
        if not (written := await self._files.pop(path)):
            self._node.send("not ahead")
        return written

    async def wait_for_writes(self) -> None:
        """Must precede any other write, which would otherwise compete for the server's handles."""
        await asyncio.gather(*self._files.values())

    async def aclose(self) -> None:
        """Removes the files that no delivery has taken, as far as the server still answers."""
        self._max_writes = 0
        with suppress(TimeoutError, PushError):
            async with asyncio.timeout(MAX_CLEANUP_S):
                await asyncio.gather(*map(self._remove, self._files))

    async def _remove(self, path: bytes) -> None:
        write = self._files[path]
        await asyncio.wait([write], timeout=MAX_CLEANUP_S / 2)
        written = write.result() if write.done() else None
        if not await self._writer.remove(path) and written:
            self._node.send("collected", progress_text("", written))

    async def _write(self, path: bytes, content: bytes) -> PushProgress | None:
        while await self._begin_write():
            try:
                await self._writer.write(path, content)
                name = posixpath.basename(path).decode()
                return PushProgress(PushStage.CLOSING, name, len(content), blake3(content).hexdigest(), len(content))
            except PushError:
                self._max_writes = min(self._max_writes, self._writes - 1)
            finally:
                self._writes -= 1
                async with self._write_ended:
                    self._write_ended.notify_all()
        return None

    async def _begin_write(self) -> bool:
        async with self._write_ended:
            await self._write_ended.wait_for(lambda: self._writes < self._max_writes or not self._max_writes)
        if self._max_writes:
            self._writes += 1
        return bool(self._max_writes)


class LookAhead[T]:
    """Looks up the next file's target while the current file gets its name. It stops after an error."""

    def __init__(self, look_up: Callable[[bytes], Awaitable[T]]) -> None:
        self._look_up = look_up
        self._latest: asyncio.Future[T] | None = None
        self._target = b""
        self._expiry_s = 0.0

    def start(self, target: bytes) -> None:
        """Does nothing if `target` is empty, or unless the previous look-up has succeeded."""
        if target and (self._latest is None or self._has_succeeded()):
            self._latest = asyncio.ensure_future(self._look_up(target))
            self._target = target
            self._expiry_s = time.monotonic() + MAX_RESULT_AGE_S

    def discard(self) -> None:
        """Must precede a delivery that does not call `take`, because that may change the target."""
        self._target = b""

    async def take(self, target: bytes) -> T | None:
        """Returns a recent result for this target, or None if the caller must look it up itself."""
        is_wanted = target == self._target
        self.discard()
        left_s = self._expiry_s - time.monotonic()
        if self._latest is None or not is_wanted or left_s <= 0:
            return None
        if not self._latest.done():
            await asyncio.wait([self._latest], timeout=left_s)
        return self._latest.result() if self._has_succeeded() else None

    def _has_succeeded(self) -> bool:
        return self._latest is not None and self._latest.done() and self._latest.exception() is None

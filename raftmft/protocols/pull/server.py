"""Stores the files of a pull job as resumable uploads of the job's user.

The node has already committed the session. The state machine decides where each file goes, and records it as taken in
the entry that publishes it (core/pulls/uploads.py).
"""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import suppress
from dataclasses import replace
from typing import Any

from raftmft.core.fs.commands import ResumableSpec
from raftmft.errors import RaftmftError
from raftmft.files.errors import FILE_ERRORS
from raftmft.files.failures import message_of, reason_of
from raftmft.files.paths import Path, parse_path, path_bytes
from raftmft.files.resumable import Resumables, ResumableWriter, is_content_missing, is_temporary
from raftmft.files.user_session import UserSession
from raftmft.protocols.host import AcceptedClient, Host
from raftmft.wire import pull
from raftmft.wire.pull import Offer, PullFrameKind, Result

_DISCONNECTED = (EOFError, OSError)


class PullConnection:
    """The stream from one fetch process. Implements `ClientConnection` of protocols/host.py."""

    _reader: asyncio.StreamReader
    _sender: asyncio.StreamWriter

    def __init__(self, host: Host, session: UserSession) -> None:
        self._host = host
        self._files = host.file_session(session)
        self.session: UserSession | None = session
        self.client = AcceptedClient(session.address, 0, 0)
        self._resumables = Resumables(self._files)
        self._is_receiving = False
        """Whether the frame that ends the current file has not arrived yet."""

    async def serve(self, stream: socket.socket) -> None:
        """Stores files until the stream ends, and then ends the session. It owns the socket."""
        self._reader, self._sender = await asyncio.open_unix_connection(sock=stream, limit=pull.MAX_DATA_BYTES)
        self._host.connected(self)
        self._host.logged_in(self)
        try:
            with suppress(*_DISCONNECTED):
                while True:
                    kind, body = await self._receive()
                    self._send(PullFrameKind.RESULT, await self._result_of(kind, pull.decode(body)))
                    while self._is_receiving:
                        await self._receive()
        finally:
            self.disconnect("")
            self._host.disconnected(self, [self._host.spawn(self._files.close())])

    def is_busy(self) -> bool:
        """A drain need not wait, because another member continues the run."""
        return False

    def disconnect(self, reason: str) -> None:
        """Ends the stream. The current file keeps its checkpoint."""
        self._sender.transport.abort()
        self._files.connection_lost()

    async def _receive(self) -> tuple[PullFrameKind, bytes]:
        kind, length = pull.head_of(await self._reader.readexactly(pull.HEAD.size))
        self._is_receiving = kind == PullFrameKind.DATA
        return kind, await self._reader.readexactly(length)

    def _send(self, kind: PullFrameKind, value: object) -> None:
        """The frames are small and each awaits an answer, so they need no flow control."""
        if not self._sender.is_closing():
            self._sender.write(pull.encode(kind, value))

    def _ready(self, offset: int) -> None:
        self._is_receiving = True
        self._send(PullFrameKind.READY, offset)

    async def _result_of(self, kind: PullFrameKind, value: Any) -> Result:
        began_s = time.monotonic()
        try:
            if kind == PullFrameKind.FILES:
                files = [(_spec_of(Offer(*offer)), content) for offer, content in value]
                for spec, content in files[await self._resumables.put_all(files, began_s) :]:
                    await self._publish(await self._begun_with(spec, content, began_s), spec)
                return Result()
            assert kind == PullFrameKind.OFFER, "a file begins with its offer"
            spec = _spec_of(Offer(*value))
            await self._make_directory(spec.path[:-1])
            await (self._put if await self._resumables.would_put(spec) else self._upload)(spec, began_s)
        except FILE_ERRORS as error:
            return Result(reason_of(error), message_of(error))
        return Result()

    async def _make_directory(self, path: Path) -> None:
        """Creates a directory and those above it, unless they exist."""
        if path and await self._is_missing(path):
            await self._make_directory(path[:-1])
            try:
                await self._files.mkdir(path_bytes(path))
            except FILE_ERRORS as error:
                if reason_of(error) != "exists":
                    raise

    async def _is_missing(self, path: Path) -> bool:
        try:
            await self._files.stat(path_bytes(path), follow=False)
        except FILE_ERRORS as error:
            return reason_of(error) == "not found"  # the upload reports any other error
        return False

    async def _put(self, spec: ResumableSpec, began_s: float) -> None:
        """Publishes a file in one entry, if nothing prevents that."""
        self._ready(0)
        content = bytearray()
        while (frame := await self._receive())[0] == PullFrameKind.DATA:
            content += frame[1]
            if not self._resumables.may_put(len(content)):
                break
        if frame[0] in (PullFrameKind.SUSPEND, PullFrameKind.DISCARD, PullFrameKind.WITHDRAW):
            return
        spec = replace(spec, length=len(content))
        if frame[0] == PullFrameKind.PUBLISH and await self._resumables.put(spec, content, began_s) is not None:
            return
        writer = await self._begun_with(spec, content, began_s)
        await (self._publish if frame[0] == PullFrameKind.PUBLISH else self._store_rest)(writer, spec)

    async def _begun_with(self, spec: ResumableSpec, content: bytes | bytearray, began_s: float) -> ResumableWriter:
        writer = await self._create(spec, began_s)
        if writer.offset:  # the node takes the stored content for what was just read, so nothing older may remain
            await writer.discard(RaftmftError("the file is fetched again"))
            writer = await self._create(spec, began_s)
        await self._write(writer, memoryview(content))
        return writer

    async def _upload(self, spec: ResumableSpec, began_s: float) -> None:
        """Commits the upload first, so that a refusal comes before the content."""
        writer = await self._create(spec, began_s)
        self._ready(writer.offset)
        await writer.expect((spec.length or 0) - writer.offset)
        await self._store_rest(writer, spec)

    async def _store_rest(self, writer: ResumableWriter, spec: ResumableSpec) -> None:
        try:
            while (frame := await self._receive())[0] == PullFrameKind.DATA:
                await self._write(writer, memoryview(frame[1]))
        except _DISCONNECTED:
            await self._suspend(writer)
            raise
        if frame[0] == PullFrameKind.PUBLISH:
            await self._publish(writer, spec)
        elif frame[0] == PullFrameKind.SUSPEND:
            await self._suspend(writer)
        elif frame[0] == PullFrameKind.WITHDRAW:
            await writer.withdraw()
        else:
            await writer.discard(RaftmftError("the remote file was changed, or cannot be read or resumed"))

    async def _create(self, spec: ResumableSpec, began_s: float) -> ResumableWriter:
        writer = await self._resumables.create(spec, began_s, has_content=True)
        assert isinstance(writer, ResumableWriter), "the state keeps no completed uploads of a job"
        return writer

    async def _write(self, writer: ResumableWriter, data: memoryview) -> None:
        """Appends content, and ends the writer if that fails."""
        try:
            await writer.write(data)
        except FILE_ERRORS as error:
            await (writer.end() if is_temporary(error) and not is_content_missing(error) else writer.discard(error))
            raise

    async def _publish(self, writer: ResumableWriter, spec: ResumableSpec) -> None:
        writer.length = writer.offset
        try:
            await writer.finish()
        except RaftmftError as error:
            if is_content_missing(error):  # resuming it again would fail in the same way
                await self._resumables.cancel(spec.key)
            raise

    async def _suspend(self, writer: ResumableWriter) -> None:
        """Keeps what has arrived.

        The upload has no length until `_publish`, so this never publishes a file that may have changed.
        """
        with suppress(RaftmftError):
            await writer.finish()


def _spec_of(offer: Offer) -> ResumableSpec:
    return ResumableSpec(offer.key, parse_path(offer.path).names, offer.size, offer.overwrite, None, offer.metadata)

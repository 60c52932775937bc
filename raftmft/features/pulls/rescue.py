"""Keeps a file that was refused after the server had begun to send it, and delivers it later (core/pulls/rescued.py).

The node stores the content itself, because the user and the session may be gone. To deliver it, the node takes the
place of the fetch process, so the file takes the path of any upload.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from typing import Any

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.pulls.commands import PullNote, PullRescue
from raftmft.core.pulls.files import HELD, FileRecord, RemoteFile
from raftmft.core.pulls.jobs import REPLACE, StoredPullJob, joined
from raftmft.core.pulls.runs import Run
from raftmft.errors import RaftmftError
from raftmft.features.pulls.calls import SESSION_ENDED
from raftmft.features.pulls.fetcher import MAX_STORING_S, OpenSession
from raftmft.features.pulls.recorder import SHORT_PAUSE_MS
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.runtime.epoch import Epoch
from raftmft.wire import pull
from raftmft.wire.pull import Offer, PullFrameKind, Result

RETRY_PAUSES_S = (1.0, 5.0, 15.0)


class Rescuer:
    """The rescued files of one attempt's job. Methods raise RaftmftError."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        contents: ContentStore,
        job: StoredPullJob,
        run: Run,
        open_session: OpenSession,
    ) -> None:
        self._pending = machine.inspection.pending
        self._epoch = epoch
        self._contents = contents
        self._settings = job.settings
        self._attempt = (run.id, run.attempt)
        self._open_session = open_session

    async def rescue(self, file: RemoteFile, reason: str, read: Callable[[], AsyncGenerator[bytes]]) -> None:
        """Stores the content outside every home and folder. It tries for longer than an election takes."""

        async def commit(content: Manifest, digest: str, placement: int) -> None:
            await self._epoch.value(PullRescue(*self._attempt, file.encode(), content, digest, placement, reason))

        async def store() -> None:
            async with aclosing(read()) as pieces:
                await self._contents.store(pieces, commit)

        for pause_s in RETRY_PAUSES_S:
            with suppress(RaftmftError):
                return await store()
            await trio.sleep(pause_s)
        await store()

    async def deliver(self, record: FileRecord) -> None:
        """Uploads a rescued file to the job's current target, or records why not. It ends the job's other session."""
        if (row := self._pending.get(record.number)) is None or not row.is_rescued:
            return
        path = row.name.split(b"/", 2)[2]
        settings = self._settings
        metadata = RemoteFile(
            joined(settings.source_path, path), row.size, record.mtime, marker=record.marker, rescued_key=record.key
        ).encode_fully()
        offer = Offer(
            record.key, b"/".join((*settings.target_path, path)), row.size, settings.if_exists == REPLACE, metadata
        )
        ours, theirs = socket.socketpair()
        async with trio.SocketStream(trio.socket.from_stdlib_socket(ours)) as stream:
            with theirs:
                await self._open_session(theirs, "localhost")
            error = SESSION_ENDED
            with trio.move_on_after(MAX_STORING_S), suppress(trio.BrokenResourceError):
                try:
                    error = (await self._upload(stream, offer, row.publish.manifest)).text
                except RaftmftError as failure:  # unreadable content must not stop the job
                    error = str(failure)
        if error:
            await self._epoch.value(PullNote(*self._attempt, metadata, HELD, error, SHORT_PAUSE_MS))

    async def _upload(self, stream: trio.SocketStream, offer: Offer, content: Manifest) -> Result:
        await stream.send_all(pull.encode(PullFrameKind.OFFER, offer))
        kind, value = await _receive(stream)
        if kind == PullFrameKind.READY:
            assert value == 0, "a rescued file is never resumed"
            async with aclosing(self._contents.read(content)) as chunks:
                async for chunk in chunks:
                    await stream.send_all(pull.HEAD.pack(PullFrameKind.DATA, len(chunk)) + chunk)
            await stream.send_all(pull.encode(PullFrameKind.PUBLISH))
            _, value = await _receive(stream)
        return Result(*value)


async def _receive(stream: trio.SocketStream) -> tuple[PullFrameKind, Any]:
    async def exactly(size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (piece := await stream.receive_some(size - len(data))):
                raise trio.BrokenResourceError
            data += piece
        return data

    kind, length = pull.head_of(await exactly(pull.HEAD.size))
    return kind, pull.decode(await exactly(length))

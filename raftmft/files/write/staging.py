"""Stores the only chunk of a staged upload (files/DESIGN.md, "Round trips of an upload")."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from blake3 import blake3

from raftmft.core.manifest import EMPTY, Manifest
from raftmft.errors import RaftmftError
from raftmft.files.errors import SessionOver
from raftmft.files.node_link import NodeLink
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.files.write.upload import Upload
from raftmft.store.errors import StoreFull
from raftmft.wire.worker.uploads import AdoptStaged, BeginStaging, EndStaging


class StagedChunk:
    """Starts to store `data`, which must not change. The node protects the chunk from the sweep until `release`."""

    def __init__(self, link: NodeLink, writer: ChunkWriter, session: int, data: bytearray) -> None:
        self._link = link
        self._writer = writer
        self._session = session
        self._data = data
        self.number = 0
        self.content = EMPTY
        self.digest = ""
        self._storing = asyncio.get_running_loop().create_task(self._store())

    async def is_stored_within(self, seconds: float) -> bool:
        """Returns whether the chunk has become durable on a write quorum in this time."""
        await asyncio.wait([self._storing], timeout=seconds)
        return self._storing.done() and self._storing.exception() is None

    async def pass_to(self, upload: Upload) -> None:
        """Gives the chunk to the ordinary upload of the same bytes, so that it is not sent twice.

        An error poisons it.
        """
        try:
            await upload.checkpoints.stop()
            await asyncio.shield(self._storing)
            await self._link.request(AdoptStaged(self._session, self.number, upload.id, self.content))
            slot = upload.slots.get(0)
            size = len(self._data)
            # Another channel may have truncated the upload, or its slot may have been evicted.
            if slot is not None and 0 not in upload.saves and upload.size == size and self._data == slot.buffer:
                with suppress(SessionOver):  # the client has closed the file, so it is still published
                    await upload.share(0, self.content.ids, size)
                    upload.set_digest(self.digest)
        except RaftmftError as error:
            upload.saves.poison(error)

    def release(self) -> None:
        """Ends the protection as soon as the chunk is stored or has failed."""
        self._storing.add_done_callback(self._end)

    def _end(self, storing: asyncio.Task[None]) -> None:
        if not storing.cancelled():
            storing.exception()  # the upload may have failed for another reason first
        if self.number:
            self._link.notify(EndStaging(self.number))

    async def _store(self) -> None:
        writer = self._writer
        digest = blake3()
        self.number = await self._link.request(BeginStaging(self._session))
        async with writer.in_flight:
            try:
                chunk_id, place = await writer.offer(self.number, self._data, digest, ())
            except StoreFull:
                chunk_id = await writer.pass_on(self.number, self._data)
                place = None
            if place is not None:
                await asyncio.gather(writer.sync(), writer.put(self.number, chunk_id, place))
        self.content = Manifest(len(self._data), 0, chunk_id)
        self.digest = digest.hexdigest()

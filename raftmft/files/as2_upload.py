"""Stores the file of a verified AS2 message, or recognizes it as a duplicate (core/as2/arrivals.py)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from typing import Protocol

from blake3 import blake3

from raftmft.core.as2.arrivals import KNOWN
from raftmft.core.as2.commands import Arrival
from raftmft.core.command import Proof
from raftmft.core.fs.namespace import FILE_MODE
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.outcome import Code
from raftmft.files.errors import FILE_ERRORS, Refused, SessionOver
from raftmft.files.failures import message_of, names_of, reason_of
from raftmft.files.limits import MAX_DATA
from raftmft.files.session import FileSession
from raftmft.files.whole_files import WholeFiles
from raftmft.files.write.chunk_writer import Buffer
from raftmft.wire.link import FAILED, OK, REFUSED
from raftmft.wire.worker.as2_storing import PlanMessage, RepeatMessage, StoragePlan, StoredContent, StoreMessage
from raftmft.wire.worker.failures import UPLOAD, OperationFailed
from raftmft.wire.worker.uploads import Base, BeginStaging, Begun, EndStaging


class ReceivedContent(Protocol):
    """Content that has arrived completely."""

    @property
    def size(self) -> int:
        """The size in bytes."""

    def pieces(self) -> AsyncIterator[Buffer]:
        """Yields the content from its beginning. A piece is valid until the next one is requested."""


class MessageUpload:
    """One message. `build_mdn` returns its positive MDN, and is passed whether the message is a duplicate."""

    def __init__(
        self,
        files: FileSession,
        directory: bytes,
        arrival: Arrival,
        build_mdn: Callable[[bool], Awaitable[Proof | None]],
    ) -> None:
        self._files = files
        self._directory = directory
        self._arrival = arrival
        self._build_mdn = build_mdn
        self._parts = files.parts()
        self._session = files.user.id
        self._ask = self._parts.lookup.ask
        files.keeps_partials = False

    async def store(self, payload: ReceivedContent, signed_body: ReceivedContent | None) -> None:
        """Returns once the file is durable, which that of a duplicate already is.

        Raises one of FILE_ERRORS, and reports it for the audit log. After a cancellation, the message may be stored.
        """
        parts = self._parts
        began_s = time.monotonic()
        parts.begin()
        try:
            try:
                await self._store_new(payload, signed_body)
            except Refused as refusal:
                if str(refusal) != KNOWN:
                    raise
                await self._repeat(payload)
                return
        except FILE_ERRORS as error:
            parts.traffic.ended(True, REFUSED if isinstance(error, Refused) else FAILED, began_s)
            path = names_of(self._directory + b"/" + self._arrival.name.encode())
            await parts.failures.send(
                OperationFailed(self._session, UPLOAD, path, reason_of(error), message_of(error), payload.size)
            )
            raise
        parts.traffic.ended(True, OK, began_s)

    async def _store_new(self, payload: ReceivedContent, signed_body: ReceivedContent | None) -> None:
        plan = await self._plan(payload.size)
        with ExitStack() as cleanup:
            pieces = self._paced(payload)
            content = await (self._inline(pieces) if plan.is_inline else self._stage(pieces, cleanup))
            body = None
            if signed_body is not None and plan.keeps_body:
                body = await self._stage(self._slices(signed_body), cleanup)
            mdn = await self._build_mdn(False)
            await self._ask(StoreMessage(self._session, self._arrival, content, body, plan.keeps_body, mdn))

    async def _plan(self, size_bytes: int) -> StoragePlan:
        request = PlanMessage(self._session, self._arrival, size_bytes)
        try:
            return await self._ask(request)
        except Refused as refusal:
            if refusal.code != Code.NOT_FOUND:
                raise
        try:
            await WholeFiles(self._files).make_directories(self._directory)
        except Refused as refusal:
            if refusal.code != Code.PERMISSION:
                raise
            raise Refused(
                Code.PERMISSION,
                "the AS2 partner's directory does not exist, and its user may not create "
                "it; an administrator must create it",
            ) from None
        return await self._ask(request)

    async def _repeat(self, payload: ReceivedContent) -> None:
        digest = blake3()
        async for piece in self._slices(payload):
            digest.update(piece)
        await self._ask(RepeatMessage(self._session, self._arrival, digest.hexdigest(), await self._build_mdn(True)))

    async def _inline(self, pieces: AsyncIterator[memoryview]) -> StoredContent:
        data = b"".join([bytes(piece) async for piece in pieces])
        stored = self._parts.inline.stored_form(data) if data else b""
        manifest = Manifest(len(data), 0, blake3(stored).digest()) if data else EMPTY
        return StoredContent(manifest, blake3(data).hexdigest(), inline=stored)

    async def _stage(self, pieces: AsyncIterator[memoryview], cleanup: ExitStack) -> StoredContent:
        """Stores chunks on their write quorums. The node protects them from the sweep until `cleanup` ends."""
        number = await self._ask(BeginStaging(self._session))
        upload = self._parts.new_upload(Begun(number, 0, FILE_MODE, Base(0, EMPTY, [])), ())
        cleanup.callback(upload.link.notify, EndStaging(number))
        try:
            async for piece in pieces:
                await upload.write(upload.size, piece)
            return StoredContent(*await upload.store_content(), staged=number)
        finally:
            self._files.user.closed(upload)
            upload.ended()

    async def _paced(self, source: ReceivedContent) -> AsyncIterator[memoryview]:
        async for piece in self._slices(source):
            await self._parts.receive(len(piece))
            yield piece

    async def _slices(self, source: ReceivedContent) -> AsyncIterator[memoryview]:
        async for piece in source.pieces():
            await asyncio.sleep(0)  # neither the source nor the consumer may have to wait
            if end_reason := self._files.user.login.end_reason:
                raise SessionOver(f"the session ended before the file was stored: {end_reason}")
            for start in range(0, len(piece), MAX_DATA):
                yield memoryview(piece)[start : start + MAX_DATA]

"""Saves slots: turns the bytes of a slot into a chunk that enough owners store.

A save hashes and appends the bytes, enters the chunk in the upload's table, and waits until the node has copied it to
enough other owners. Bytes that are already stored (dedup.py) are neither appended nor copied. Saves of different slots
run concurrently, but each slot has at most one. At most `window` saves are in progress, which is how a slow cluster
slows down the client. Saves also feed the streaming digest, as long as full slots are saved once each and in order.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.errors import RaftmftError
from raftmft.files.read.content import ChunkReader
from raftmft.files.write import pieces
from raftmft.files.write.buffers import Budget, ChangeSignal
from raftmft.files.write.chunk_writer import Appended, Buffer, ChunkWriter
from raftmft.files.write.dedup import DuplicateChunks
from raftmft.files.write.slots import SlotTable
from raftmft.logs.lines import fields
from raftmft.store.contentkeys import Bytes
from raftmft.store.errors import StoreFull
from raftmft.store.segments import Location

log = logging.getLogger(__name__)


class StreamDigest:
    """The BLAKE3 of a file that is written sequentially. Any other write pattern voids it."""

    def __init__(self, *, is_possible: bool) -> None:
        self._hash: blake3 | None = blake3() if is_possible else None
        self.slots = 0

    def next_for(self, number: int, length: int, *, is_last: bool) -> blake3 | None:
        """Returns the hash to feed with the slot's bytes. If the slot is out of order, voids it and returns None."""
        if number == self.slots and (length == CHUNK_SIZE or is_last):
            self.slots += 1
        else:
            self._hash = None
        return self._hash

    def copy(self) -> StreamDigest:
        """Returns an independent copy in the same state."""
        copied = StreamDigest(is_possible=False)
        copied.slots = self.slots
        copied._hash = None if self._hash is None else self._hash.copy()
        return copied

    def void(self) -> None:
        """Abandons the digest."""
        self._hash = None

    def hex(self, slots: int) -> str:
        """Returns the digest in hex if it covers exactly this many slots, and otherwise ""."""
        return self._hash.hexdigest() if self._hash is not None and self.slots == slots else ""


class Saves:
    """The saves in progress for one upload. `changed` signals any progress, and `failure` is the first error."""

    def __init__(
        self,
        writer: ChunkWriter,
        table: SlotTable,
        budget: Budget,
        upload: int,
        window: int,
        on_done: Callable[[int], None],
    ) -> None:
        """`on_done` is called with the slot's number after each save, successful or not."""
        self._writer = writer
        self._table = table
        self._budget = budget
        self._upload = upload
        self._window = max(1, window)
        self._on_done = on_done
        self._bytes: dict[int, Buffer | None] = {}
        self._places: dict[int, Location | int] = {}
        self._piece_numbers: set[int] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._repeats = DuplicateChunks()
        self.changed = ChangeSignal()
        self.failure: RaftmftError | None = None
        self.is_lossy = False
        """Set if some bytes of a failed upload are neither in memory nor in the store, so that reads must fail."""

    def __contains__(self, number: int) -> bool:
        return number in self._bytes

    @property
    def is_full(self) -> bool:
        """Whether another save would have to wait."""
        return len(self._bytes) >= self._window

    @property
    def numbers(self) -> list[int]:
        """The slots that are being saved."""
        return list(self._bytes)

    def is_in_pieces(self, number: int) -> bool:
        """Returns whether the slot is stored in several pieces, or will be after its save in progress."""
        return number in (self._piece_numbers if number in self._bytes else self._table.pieces)

    def bytes_of(self, number: int) -> Buffer | None:
        """Returns the bytes that a save has yet to append, or None if they are appended or there is no such save."""
        return self._bytes.get(number)

    async def read_back(self, number: int, reader: ChunkReader) -> Bytes:
        """Returns a slot's bytes from the store. Raises RaftmftError."""
        chunk_id, length = await self._table.stored(number)
        if (later := self._table.pieces.get(number)) is not None:
            return await pieces.read(reader, chunk_id, later, length, await self.place_of(number))
        return await reader.content(chunk_id, length, await self.place_of(number)) if length else b""

    async def place_of(self, number: int) -> Location | None:
        """Returns where a save in progress has appended its chunk. The node may not have indexed that chunk yet.

        If the chunk is not stored locally, waits until its owners have it, or raises the upload's failure.
        """
        place = self._places.get(number)
        if not isinstance(place, int):
            return place
        while self._places.get(number) == place:
            await self.changed.wait()
        self.check()
        return None

    def begin(self, number: int, data: Buffer, digest: blake3 | None, start: int = 0) -> None:
        """Starts a save. `data` must not change afterwards, and the slot must not have a save in progress.

        With a `start`, only the bytes from there on are stored, as a piece.
        """
        assert number not in self._bytes and data
        self._bytes[number] = data
        if start:
            self._piece_numbers.add(number)
        self._budget.leaves()
        task = asyncio.get_running_loop().create_task(self._save(number, data, digest, start))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def forget_repeats(self) -> None:
        """Forgets the chunks that were put so far, because those that the upload no longer uses may be deleted."""
        self._repeats = DuplicateChunks()

    def poison(self, error: RaftmftError) -> None:
        """Marks the upload as failed, so that all later operations raise the first error."""
        if self.failure is None:
            self.failure = error
            log.info("upload %d has failed: %s", self._upload, error, extra=fields(upload=self._upload))
        self.changed.notify_all()

    def check(self) -> None:
        """Raises the failure, if there is one."""
        if self.failure is not None:
            raise self.failure

    async def turn(self, number: int) -> None:
        """Waits until a save of this slot can start. Raises the upload's failure."""
        self.check()
        while number in self._bytes or self.is_full:
            await self.changed.wait()
            self.check()

    async def appended(self) -> None:
        """Waits until the bytes of all saves are in the store. Raises the upload's failure."""
        self.check()
        while any(data is not None for data in self._bytes.values()):
            await self.changed.wait()
            self.check()

    async def acknowledged(self) -> None:
        """Waits until no save is in progress. Raises the upload's failure."""
        self.check()
        while self._bytes:
            await self.changed.wait()
            self.check()

    async def _save(self, number: int, data: Buffer, digest: blake3 | None, start: int) -> None:
        is_held = True
        try:
            async with self._writer.in_flight:
                chunk_id, place = await self._stored(pieces.encode(data, start) if start else data, digest)
                if start:
                    self._table.add_piece(number, chunk_id, start, len(data))
                else:
                    self._table.set(number, chunk_id, len(data))
                self._bytes[number] = None
                del data  # otherwise each put in progress would keep a megabyte in memory
                self._budget.left()
                is_held = False
                self.changed.notify_all()
                if place is not None:
                    self._places[number] = place
                    await self._writer.put(self._upload, chunk_id, place)
                    self._repeats.acknowledged(chunk_id)
        except RaftmftError as error:
            self.poison(error)
        except Exception:
            # This is a bug or a lack of memory. Bytes may be lost, so the file must not be published with a hole.
            log.exception("a part of upload %d could not be stored", self._upload, extra=fields(upload=self._upload))
            self.poison(RaftmftError("internal error; see the server's log"))
        finally:
            if is_held:
                self._budget.left()
                self.is_lossy = True
            del self._bytes[number]
            if start:
                self._piece_numbers.remove(number)
            if isinstance(self._places.pop(number, None), int) and self.failure is not None:
                self.is_lossy = True
            self._on_done(number)
            self.changed.notify_all()

    async def _stored(self, data: Buffer, digest: blake3 | None) -> Appended:
        """Returns the chunk's id and where it was appended. The location is None if no put is needed."""
        writer = self._writer
        repeats = self._repeats
        try:
            if not repeats.is_offered(len(data)):
                return await writer.append(data, digest, repeats)
            chunk_id, place = await writer.offer(self._upload, data, digest, repeats)
            if chunk_id not in repeats:
                repeats.answered(held=place is None)
            return chunk_id, place
        except StoreFull:
            return await writer.pass_on(self._upload, data), None

"""Checkpoints commit the durable prefix of an upload, so that any node can resume it (docs/contract.md, promise 3).

A checkpoint is due when enough further bytes are stored and acknowledged, or EVERY_S after a byte was written. In the
second case, copies of unfinished slots are stored too, unless their bytes have only just arrived. If a slot has
only grown since its last copy, the copy is a piece with the new bytes (pieces.py). An overwrite has checkpoints only if
its client can resume it. A failed checkpoint poisons the upload.

No write is acknowledged while a checkpoint is late, or if the prefix is more than MAX_BEHIND_BYTES ahead of the last
checkpoint. For most protocols, accepting a write acknowledges it, so the write itself waits. A protocol that replies to
each write may store MAX_UNACKNOWLEDGED_BYTES more and delay only the replies, so that saves continue during a commit.

Each checkpoint is a log entry, so the interval grows from EVERY_BYTES to twice that if the client need not stop for it:
it is the furthest that the client is known to go beyond a checkpoint, less what arrived while the last one was made.

The last chunk of a manifest must end where the file ends. If the prefix ends inside a stored chunk, because bytes after
a gap arrived first, the checkpoint stores a copy of that chunk's beginning. The prefix therefore never shrinks.
"""

from __future__ import annotations

import asyncio
import math
import time
from typing import Protocol

from raftmft.core.manifest import CHUNK_SIZE, IN_PIECES, chunk_count
from raftmft.errors import RaftmftError
from raftmft.files.limits import MAX_DATA
from raftmft.files.node_link import NodeLink
from raftmft.files.paths import Path
from raftmft.files.write.buffers import Prefix, Slot
from raftmft.files.write.chunk_writer import Buffer, ChunkWriter
from raftmft.files.write.saves import Saves
from raftmft.files.write.slots import UNCHANGED, SlotTable
from raftmft.immutable import immutable
from raftmft.wire.worker.uploads import Checkpoint

EVERY_BYTES = 8 << 20
EVERY_S = 1.0
"""Measured from the first byte that no checkpoint covers. With TICK_S and the commit, the total stays below 2 s."""
TICK_S = 0.2
SLOW_FACTOR = 1.3
"""Lengthens EVERY_S after a checkpoint in pieces that took less than TICK_S. Another such one ends before LATE_S."""
MAX_BEHIND_BYTES = 16 << 20
MAX_UNACKNOWLEDGED_BYTES = 16 << 20
"""As much as OpenSSH's client sends without waiting for a reply. These bytes are in the store, not in memory."""
MARGIN_BYTES = 2 << 20
"""Subtracted from the interval, which therefore shrinks whenever the client had to stop."""
LATE_S = 1.7
"""Writes wait if a checkpoint is not complete this long after its first byte, so that delays do not extend the 2 s."""


@immutable
class CheckpointTimings:
    """`last_s` limits the last checkpoint of an interrupted upload. Earlier checkpoints are kept in any case."""

    every_s: float = EVERY_S
    late_s: float = LATE_S
    last_s: float = 4.0


class Checkpointed(Protocol):
    """What checkpoints need from an upload (upload.py)."""

    id: int
    size: int
    session: int
    path: Path
    is_removed: bool
    begun_by: str
    link: NodeLink
    writer: ChunkWriter
    table: SlotTable
    prefix: Prefix
    slots: dict[int, Slot]
    saves: Saves

    async def store_index(self, content: bytes) -> bytes:
        """Stores an index chunk and returns its id."""

    async def bytes_of(self, number: int) -> Buffer | memoryview:
        """Returns a slot's bytes, from memory or from the store."""


class Checkpoints:
    """Runs the checkpoints of one upload, one at a time. `is_kept` is False if it cannot leave a partial upload."""

    def __init__(self, upload: Checkpointed, timings: CheckpointTimings, *, is_kept: bool) -> None:
        self._upload = upload
        self.timings = timings
        self._is_kept = is_kept
        self._done = upload.size
        self._written_at: float | None = None
        self._running: asyncio.Task[None] | None = None
        self._late_at = math.inf
        self._every_factor = 1.0
        self._is_stopped = False
        self._unacknowledged_bytes = 0
        self._interval_bytes = EVERY_BYTES
        self._reach_bytes = MAX_BEHIND_BYTES
        """How far the client is known to write beyond a checkpoint."""
        self._slots_end = chunk_count(upload.size) * CHUNK_SIZE
        """The end of the furthest slot that the upload has reached."""
        self._last_slot_at = -math.inf
        """When the upload reached that slot."""

    @property
    def size(self) -> int:
        """The length of the last committed checkpoint, or of the content that the upload began with."""
        return self._done

    @property
    def are_made(self) -> bool:
        """Whether the upload can still leave a partial upload."""
        return self._is_kept and not self._is_stopped

    def disable(self) -> None:
        """Prevents all checkpoints, so that no partial upload can remain. Call it before the first write."""
        self._is_kept = False

    def enable(self) -> None:
        """Reverses `disable`. The next checkpoint includes the bytes that were written meanwhile."""
        self._is_kept = True

    def delay_acknowledgments(self) -> None:
        """Lets writes run ahead. The caller must check `may_acknowledge` before it acknowledges one."""
        self._unacknowledged_bytes = MAX_UNACKNOWLEDGED_BYTES

    def written(self) -> None:
        """Records that bytes were written or the size has changed."""
        if self._written_at is None and self._is_kept:
            self._written_at = time.monotonic()
        if self._upload.size > self._slots_end:
            self._slots_end = chunk_count(self._upload.size) * CHUNK_SIZE
            self._last_slot_at = time.monotonic()

    def written_since(self, began_s: float) -> None:
        """Records that the bytes so far were acknowledged to the client as early as this monotonic time."""
        if self._written_at is not None:
            self._written_at = began_s

    def stored(self) -> None:
        """Starts a checkpoint if enough chunks were acknowledged. Called after each save."""
        due = self._done + self._interval_bytes
        if self._upload.prefix.end >= due and self._may_run() and self._stored_prefix() >= due:
            self._start(with_tail=False)

    def tick(self) -> None:
        """Starts a checkpoint if the oldest uncovered byte is EVERY_S old. Called every TICK_S."""
        if (
            self._may_run()
            and self._written_at is not None
            and (time.monotonic() - self._written_at >= self.timings.every_s * self._every_factor)
        ):
            self._start(with_tail=True)

    def is_behind(self) -> bool:
        """Returns whether further writes must wait for a checkpoint. One write may add MAX_DATA."""
        return not self.may_acknowledge(self._upload.prefix.end + MAX_DATA - self._unacknowledged_bytes)

    def may_acknowledge(self, end: int) -> bool:
        """Returns whether a write may be acknowledged after which the prefix ended at `end`."""
        if not self._is_kept or self._is_stopped or self._upload.is_removed:
            return True
        late_at = self._next_late_at() if self._running is None else self._late_at
        return end - self._done <= MAX_BEHIND_BYTES and time.monotonic() < late_at

    def catch_up(self, *, is_idle: bool) -> None:
        """Starts a checkpoint for waiting writes, unless a save is in progress (`is_idle` is False)."""
        if self._may_run() and is_idle:
            self._start(with_tail=True)

    async def now(self) -> None:
        """Makes all bytes written so far durable on a write quorum, and checkpoints their contiguous prefix.

        Raises the upload's failure.
        """
        upload = self._upload
        await self.store_copies()
        await upload.saves.acknowledged()
        await self._idle()
        if self._may_run():
            await self._start(with_tail=True, is_asked=True)
        else:
            await upload.writer.sync()
        upload.saves.check()

    async def stop(self) -> None:
        """Waits for a running checkpoint and prevents further ones. Raises the upload's failure."""
        self._is_stopped = True
        await self._idle()
        self._upload.saves.check()

    async def store_copies(self, *, only_prefix: bool = False) -> None:
        """Starts saving a copy of each dirty slot. Writes may continue meanwhile. Raises the upload's failure.

        After `stop`, the copies are for publishing, so slots in pieces are saved again as one chunk.
        """
        upload = self._upload
        for number in sorted(filter(self._needs_copy, upload.slots)):
            await upload.saves.turn(number)
            if not self._needs_copy(number):
                continue
            slot = upload.slots[number]
            length = len(slot.buffer)
            if only_prefix and (covered := upload.prefix.end - number * CHUNK_SIZE) < length:
                if covered <= 0 or covered == slot.stable:
                    continue
                length = covered
            start = upload.table.next_piece_start(number, slot.stable, length) if self.are_made else 0
            slot.is_dirty = length < len(slot.buffer)
            slot.stable = length
            upload.saves.begin(number, bytes(slot.buffer[:length]), None, start)

    def _needs_copy(self, number: int) -> bool:
        slot = self._upload.slots.get(number)
        return slot is not None and (slot.is_dirty or (self._is_stopped and self._upload.saves.is_in_pieces(number)))

    async def _idle(self) -> None:
        while self._running is not None:
            await asyncio.wait([self._running])

    def _may_run(self) -> bool:
        upload = self._upload
        return (
            self._is_kept
            and not self._is_stopped
            and self._running is None
            and upload.saves.failure is None
            and not upload.is_removed
        )

    def _next_late_at(self) -> float:
        """Returns when the next checkpoint will be late, even if a stalled worker has missed the tick to start it."""
        return math.inf if self._written_at is None else self._written_at + self.timings.late_s

    def _start(self, *, with_tail: bool, is_asked: bool = False) -> asyncio.Task[None]:
        self._late_at = self._next_late_at()
        self._running = asyncio.get_running_loop().create_task(self._run(with_tail, is_asked))
        self._running.add_done_callback(self._ended)
        return self._running

    def _ended(self, task: asyncio.Task[None]) -> None:
        # A task that is canceled before its first step never reaches the `finally` of `_run`.
        if self._running is task:
            self._running = None
            self._upload.saves.changed.notify_all()

    async def _run(self, with_tail: bool, is_asked: bool) -> None:
        upload = self._upload
        began = time.monotonic()
        self._written_at = None
        is_next_late = False
        try:
            end = upload.prefix.end
            if with_tail:
                if not is_asked and self._may_omit_tail(began):
                    end = self._slots_end - CHUNK_SIZE
                    self._written_at = self._last_slot_at
                else:
                    await self.store_copies(only_prefix=True)
                await self._saved_up_to(end)
            await self._commit(with_tail and self._stored_prefix() < end, is_asked)
            if time.monotonic() - began >= TICK_S:
                self._every_factor = 1.0
            if self._written_at is not None:
                is_next_late = time.monotonic() >= self._written_at + self.timings.late_s
            elif upload.prefix.end > self._done:
                self._written_at = began
        except RaftmftError as error:
            upload.saves.poison(error)
        finally:
            self._running = None
            upload.saves.changed.notify_all()
        # Start the next checkpoint before the waiting writes continue. No write is accepted while it runs, so the one
        # after it will be on time.
        if is_next_late:
            self.tick()
        self.stored()

    def _may_omit_tail(self, now: float) -> bool:
        """Returns whether the only unfinished slot is so new that the next checkpoint is early enough for it."""
        upload = self._upload
        start = self._slots_end - CHUNK_SIZE
        return (
            now - self._last_slot_at < min(TICK_S, self.timings.every_s)
            and self._done < start < upload.prefix.end
            and upload.slots.keys() == {start // CHUNK_SIZE}
        )

    async def _saved_up_to(self, end: int) -> None:
        """Waits for the saves before an offset, while later ones continue. Raises the upload's failure."""
        saves = self._upload.saves
        saves.check()
        while any(number * CHUNK_SIZE < end for number in saves.numbers):
            await saves.changed.wait()
            saves.check()

    async def _commit(self, with_tail: bool, is_asked: bool) -> None:
        """Commits the currently stored prefix. Gives up without an error if the prefix is overwritten meanwhile.

        A requested checkpoint (`is_asked`) is committed even if the prefix is unchanged, because another session's file
        may have been published and removed at the same name.
        """
        upload = self._upload
        table = self._upload.table
        size = self._stored_prefix()
        # Track changes from here on, because a truncation would leave fewer chunks than were counted above.
        changed_before = table.lowest_change
        table.lowest_change = UNCHANGED
        is_done = False
        try:
            end, tail_id = await self._store_tail(size) if with_tail else (size, b"")
            if (
                end == self._done
                and min(changed_before, table.lowest_change) >= chunk_count(end)
                and not (is_asked and end)
            ):
                return
            manifest = await table.checkpoint(end, upload.store_index, tail_id, is_slow=end - self._done < EVERY_BYTES)
            if table.lowest_change < chunk_count(end):
                return
            is_done = True
        finally:
            if not is_done:
                table.lowest_change = min(table.lowest_change, changed_before)
        size = end
        await upload.writer.sync()
        await upload.link.request(Checkpoint(upload.session, upload.id, upload.path, manifest), upload.begun_by)
        self._adapt_interval(size)
        self._every_factor = SLOW_FACTOR if manifest.depth == IN_PIECES else 1.0
        self._done = size

    def _adapt_interval(self, committed: int) -> None:
        end = self._upload.prefix.end
        self._reach_bytes = min(max(self._reach_bytes, end - self._done), MAX_BEHIND_BYTES + self._unacknowledged_bytes)
        spare_bytes = self._reach_bytes - (end - committed) - MARGIN_BYTES
        self._interval_bytes = min(max(EVERY_BYTES, spare_bytes), 2 * EVERY_BYTES)

    # --- the prefix in the store -----------------------------------------------------------------
    def _stored_prefix(self) -> int:
        """Returns the length of the prefix whose chunks are all in the table and acknowledged."""
        upload = self._upload
        unstored = [number for number, slot in upload.slots.items() if slot.is_dirty]
        limit = min([*unstored, *upload.saves.numbers], default=None)
        end = upload.prefix.end
        if limit is not None and limit * CHUNK_SIZE < end:
            start = limit * CHUNK_SIZE
            slot = upload.slots.get(limit)
            # If a slot has only grown since a copy of it was stored, the length of that copy counts.
            is_grown = slot is not None and limit not in upload.saves and slot.stable == upload.table.length_of(limit)
            end = min(start + slot.stable, end) if slot is not None and is_grown else start
        tail = end % CHUNK_SIZE
        # The prefix must end exactly where its last stored chunk ends.
        return end if not tail or upload.table.length_of(end // CHUNK_SIZE) == tail else end - tail

    async def _store_tail(self, size: int) -> tuple[int, bytes]:
        """Stores the beginning of the prefix's last chunk, if that is all that `size` lacks.

        Returns the end of the prefix and the new chunk's id, or otherwise `size` and b"".
        """
        upload = self._upload
        end = self._upload.prefix.end
        number, length = divmod(end, CHUNK_SIZE)
        if not length or size != number * CHUNK_SIZE:
            return size, b""
        data = bytes((await upload.bytes_of(number))[:length])
        return (end, await upload.writer.store(upload.id, data)) if len(data) == length else (size, b"")

"""Decides when the state is saved, compacts the log behind it, and serves and installs snapshots.

A snapshot is streamed from the checkpoint (streaming.py). Snapshot files (snapshots.py) are written only for backups,
but a member that starts with one offers it until its checkpoint takes over, so they are served and installed too.
"""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio

from raftmft.core.machine.database import copy_if_sparse, discard
from raftmft.errors import ProgramTooOld, RaftmftError
from raftmft.logs.lines import fields
from raftmft.raft.checkpoint import StateCheckpoint, StateFailed, opened
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.driver import RaftDriver
from raftmft.raft.messages import SnapshotOffer
from raftmft.raft.snapshot_fetch import Fetch, SnapshotFetch
from raftmft.raft.snapshots import SnapshotFolder, SnapshotHeader
from raftmft.raft.streaming import StreamHeader
from raftmft.wakeups import repeat
from raftmft.wire.frames import FrameError

logger = logging.getLogger(__name__)

LOOK_EVERY_S = 0.25
AGAIN_S = 30.0
"""The pause after a failed attempt to save the state, for example on a full disk."""
FETCH_AGAIN_S = 1.0
TRANSFER_IDLE_S = 10.0
"""The next checkpoint waits for a transfer of the current one, unless that has made no progress for this long."""


class Snapshotter:
    """Saves, serves and installs the state. `run` must be running, and so must the driver.

    A failure to save or fetch is logged and retried. Damage, a failed sync, and an error while the state is being
    replaced stop the node.
    """

    def __init__(
        self,
        driver: RaftDriver,
        folder: SnapshotFolder,
        checkpointer: Checkpointer,
        fetch: Fetch,
        *,
        look_every_s: float = LOOK_EVERY_S,
        again_s: float = AGAIN_S,
        fetch_again_s: float = FETCH_AGAIN_S,
    ) -> None:
        self._driver = driver
        self._folder = folder
        self._checkpointer = checkpointer
        self._fetch = fetch
        self.look_every_s = look_every_s
        self.again_s = again_s
        self.fetch_again_s = fetch_again_s
        self._machine = checkpointer.machine
        self._incoming_copy = Path(f"{checkpointer.path}.incoming")
        self._pin = trio.Lock()
        """Held while the checkpoint is changed, and while it must not change."""
        self._stream: StreamHeader | None = None
        self._furthest_part = -1
        """The highest part of `_stream` that any member has requested, or -1."""
        self._transfer_ends_at = float("-inf")
        self.on_round: Callable[[], None] = lambda: None
        self.on_error: Callable[[Exception], None] = lambda error: None

    async def run(self) -> None:
        """Runs until it is cancelled. Cancellation waits for a running thread.

        Raises StateFailed, or ProgramTooOld if a leader offers a state whose feature level is too high.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._checkpointer.run)
            nursery.start_soon(self._delete_segments)
            while True:
                try:
                    await self._do_due_work()
                except StateFailed, ProgramTooOld:
                    raise
                except (OSError, RaftmftError) as error:
                    self.on_error(error)
                    logger.error("cannot save the state, so the log keeps growing: %s", error)
                    await trio.sleep(self.again_s)
                self.on_round()
                await repeat(self.look_every_s, self._has_work)

    async def _delete_segments(self) -> None:
        """Deletes the journal's obsolete segments in a thread. Cancellation waits for those that are queued."""
        send, receive = trio.open_memory_channel[Callable[[], None]](math.inf)  # one item per checkpoint

        async def drain() -> None:
            with receive, trio.CancelScope(shield=True):
                async for delete in receive:
                    await trio.to_thread.run_sync(delete)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(drain)
            with send, self._driver.compaction.deferring_deletions(send.send_nowait):
                await trio.sleep_forever()

    def _has_work(self) -> bool:
        """Returns whether `_do_due_work` would do anything. If not, the round is complete."""
        compaction = self._driver.compaction
        may_save = compaction.is_due() or self._checkpointer.is_due() or self._checkpointer.has_long_replay()
        if not self._checkpointer.is_listing or compaction.offered is not None or may_save:
            return True
        self.on_round()
        return False

    async def _do_due_work(self) -> None:
        compaction = self._driver.compaction
        if not self._checkpointer.is_listing:
            async with self._pin:
                self._offer_checkpoint()
            await self._checkpointer.start_listing()
        if compaction.offered is not None:
            await self._install(*compaction.offered)
        elif compaction.is_due() or self._checkpointer.is_due() or await self._checkpointer.is_worthwhile():
            await self.save()

    # --- saving ------------------------------------------------------------------------------------------------------
    @asynccontextmanager
    async def pinned(self) -> AsyncIterator[StateCheckpoint]:
        """Saves everything that is applied, and yields the checkpoint, which does not change until the block ends.

        It waits for other pins, a transfer, and older read transactions. Raises RaftmftError or OSError.
        """
        async with self._pin:
            while trio.current_time() < self._transfer_ends_at:
                await trio.sleep(self.look_every_s)
            await self._checkpointer.save()
            self._stream = None
            self._offer_checkpoint()
            await self._delete_obsolete()
            yield self._checkpointer.checkpoint

    async def save(self) -> None:
        """Saves a checkpoint now. Raises like `pinned`."""
        async with self.pinned():
            pass

    async def _delete_obsolete(self) -> None:
        if self._driver.compaction.offered is None:
            await trio.to_thread.run_sync(self._checkpointer.checkpoint.incoming().delete)
        for snapshot in list(self._folder.held):
            if self._driver.compaction.point(snapshot.index) is None:
                await trio.to_thread.run_sync(self._folder.drop, snapshot)

    async def make(self) -> SnapshotHeader:
        """Saves a checkpoint now, and writes it to a snapshot file. Raises like `pinned`."""
        async with self.pinned() as checkpoint:
            point = self._driver.compaction.point(checkpoint.index)
            assert point is not None
            snapshot = await trio.to_thread.run_sync(self._write_file, checkpoint, *point)
            await self._discard(self._folder.adopt(snapshot))
        return snapshot

    def _write_file(self, checkpoint: StateCheckpoint, term: int, configuration: bytes) -> SnapshotHeader:
        self._check_copy(checkpoint)
        whole = str(checkpoint.path)
        packed = f"{self._checkpointer.path}.copy"
        try:
            source = packed if copy_if_sparse(whole, packed) else whole
            return self._folder.make(source, checkpoint.index, term, configuration, trio.from_thread.check_cancelled)
        finally:
            discard(packed)

    def _check_copy(self, checkpoint: StateCheckpoint) -> None:
        """Raises RaftmftError if the checkpoint is damaged, because a snapshot file would hide that."""
        damaged = []
        with opened(checkpoint.path) as copy:
            for block in checkpoint.blocks:
                trio.from_thread.check_cancelled()
                if not checkpoint.matches(block, checkpoint.read(copy, block)):
                    damaged.append(block)
        if damaged:
            self._report_damage(damaged)
            raise RaftmftError(f"{checkpoint.path} is damaged and is being repaired; try again")

    def _offer_checkpoint(self) -> None:
        checkpoint = self._checkpointer.checkpoint
        point = self._driver.compaction.point(checkpoint.index)
        if point is not None:
            stream = StreamHeader(checkpoint.index, *point, checkpoint.size_bytes, checkpoint.root)
            self._stream = stream
            self._furthest_part = -1
            self._driver.alter(lambda replica: replica.compaction.made(stream))

    async def _discard(self, snapshots: list[SnapshotHeader]) -> None:
        for snapshot in snapshots:
            await trio.to_thread.run_sync(self._folder.discard, snapshot)

    # --- serving -----------------------------------------------------------------------------------------------------
    async def find(self, wanted: bytes) -> bytes | None:
        """Returns the header or part of a snapshot that has this id, or None if there is none."""
        stream = self._stream
        if stream is not None and wanted == stream.root:
            return stream.header()
        if stream is None or (part := stream.part_of(wanted)) is None:
            return await trio.to_thread.run_sync(self._folder.find, wanted) if self._folder.held else None
        if part > self._furthest_part:  # a member that fails again and again must not hold up checkpoints
            self._furthest_part = part
            is_last = part == stream.block_parts[-1]
            idle_s = self.look_every_s if is_last else TRANSFER_IDLE_S
            self._transfer_ends_at = trio.current_time() + idle_s
        return await trio.to_thread.run_sync(stream.read, self._checkpointer.checkpoint, part, self._report_damage)

    def _report_damage(self, blocks: Iterable[int]) -> None:
        trio.from_thread.run_sync(self._checkpointer.suspect, blocks)

    # --- installing --------------------------------------------------------------------------------------------------
    async def _install(self, member: str, offer: SnapshotOffer) -> None:
        logger.info(
            "the leader %s no longer has the log entries that this member needs: fetching its snapshot of entry %d",
            member,
            offer.index,
            extra=fields(member=member, index=offer.index),
        )
        try:
            async with self._pin:
                incoming = self._checkpointer.checkpoint.incoming()
                snapshot = await SnapshotFetch(self._fetch, member, self._folder, incoming).run(offer)
                await self._replace(snapshot, incoming)
        except StateFailed, ProgramTooOld:
            raise  # a retry cannot help, so the node stops
        except (OSError, RaftmftError, FrameError) as error:
            logger.warning(
                "cannot fetch the snapshot of entry %d from %s: %s",
                offer.index,
                member,
                error,
                extra=fields(member=member, index=offer.index),
            )
            await trio.to_thread.run_sync(partial(self._incoming_copy.unlink, missing_ok=True))
            await trio.sleep(self.fetch_again_s)

    async def _replace(self, snapshot: SnapshotHeader | StreamHeader, incoming: StateCheckpoint) -> None:
        try:
            await trio.to_thread.run_sync(self._machine.check, str(incoming.path))
        except ProgramTooOld:
            await trio.to_thread.run_sync(self._abandon, snapshot, incoming)
            raise
        await trio.to_thread.run_sync(self._duplicate, incoming)
        if not await self._checkpointer.install(snapshot, incoming, self._incoming_copy):
            if not self._driver.has_failed:  # otherwise, the journal may already begin after the snapshot
                await trio.to_thread.run_sync(self._abandon, snapshot, incoming)
            return
        if isinstance(snapshot, SnapshotHeader):
            self._stream = None
            await self._discard(self._folder.adopt(snapshot))
        else:
            self._stream = snapshot
            self._furthest_part = -1
        logger.info("installed the snapshot of entry %d", snapshot.index, extra=fields(index=snapshot.index))

    def _duplicate(self, incoming: StateCheckpoint) -> None:
        with opened(incoming.path) as source, opened(self._incoming_copy) as target:
            incoming.transfer(source, target, incoming.blocks, trio.from_thread.check_cancelled)

    def _abandon(self, snapshot: SnapshotHeader | StreamHeader, incoming: StateCheckpoint) -> None:
        incoming.delete()
        self._incoming_copy.unlink(missing_ok=True)
        if isinstance(snapshot, SnapshotHeader):
            self._folder.discard(snapshot)

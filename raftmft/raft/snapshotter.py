"""Creates snapshots of this member's state when they are due, and fetches and installs the snapshots that a leader
offers.

Slow work runs in threads: copying the state (pinned by a read transaction while entries continue to be applied),
syncing the file, reading it back, and deleting superseded files. Compression runs in a separate process (deflate.py).
The event loop schedules the work and replaces the state in a single step.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Protocol, TypeVar

import trio

from raftmft.errors import CorruptFile, ProgramTooOld, RaftmftError
from raftmft.logs.lines import fields
from raftmft.raft.driver import RaftDriver
from raftmft.raft.messages import SnapshotOffer
from raftmft.raft.snapshots import Snapshot, SnapshotFolder, SnapshotWriter, digest, read_header
from raftmft.wakeups import beat
from raftmft.wire.frames import FrameError

logger = logging.getLogger(__name__)
T = TypeVar("T")

LOOK_EVERY_S = 0.25
AGAIN_S = 30.0
"""The pause after a failed attempt to create a snapshot, for example on a full disk or with a damaged state."""
FETCH_AGAIN_S = 1.0
BLOCKS_AHEAD = 4
"""How many blocks are fetched concurrently. This limits the memory that a transfer needs."""


class CopyableMachine(Protocol):
    """The part of the state machine (core/machine/state_machine.py) that snapshots need."""

    def copy_to(self, path: str) -> int:
        """Writes a consistent copy of the state to `path` and returns its applied index. It runs in a thread."""

    def check(self, path: str) -> None:
        """Raises ProgramTooOld if this program does not support the copy's feature level. Changes nothing."""

    def load(self, path: str) -> None:
        """Replaces the current state with the copy at `path`, by moving the file."""


Fetch = Callable[[str, bytes], Awaitable[bytes | bytearray | None]]
"""Fetches a header or block by its hash from a member. Returns the unverified data, or None if the member lacks it."""


class _NotToBeHad(RaftmftError):
    """The member that offered a snapshot did not deliver it correctly."""


class Snapshotter:
    """Creates and installs snapshots. Both `run` and the driver must be running.

    `scratch` is the path of the state file, and the prefix of temporary files. A failure to create or fetch a snapshot
    is logged and retried. An error while the state is being replaced stops the driver, and with it the node.

    `sync_effects` makes durable whatever the applied entries have written outside the state. It is awaited before a
    snapshot is written or installed, because the entries before a snapshot are never applied again.
    """

    def __init__(self, driver: RaftDriver, folder: SnapshotFolder, machine: CopyableMachine, scratch: str,
                 fetch: Fetch, sync_effects: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint) -> None:
        self._driver, self._folder, self._machine = driver, folder, machine
        self._scratch, self._fetch, self._sync_effects = scratch, fetch, sync_effects
        self._threads = trio.CapacityLimiter(1)
        self._making = trio.Lock()

    async def run(self) -> None:
        """Runs until it is cancelled. Cancellation waits briefly for a running thread and leaves no partial snapshot.

        Raises ProgramTooOld if a leader offers a state whose feature level this program does not support.
        """
        for name in ("copy", "incoming", "old"):
            self._clear(name)
        while True:
            compaction = self._driver.compaction
            if compaction.offered is not None:
                await self._install(*compaction.offered)
            elif compaction.is_due() and not await self.make():
                await trio.sleep(AGAIN_S)
            await beat(LOOK_EVERY_S)

    # --- creating --------------------------------------------------------------------------------------------------
    async def make(self) -> Snapshot | None:
        """Creates a snapshot now, even if none is due. Returns None if that fails, and logs the error."""
        async with self._making:
            return await self._make(f"{self._scratch}.copy")

    async def _make(self, path: str) -> Snapshot | None:
        try:
            index = await self._in_thread(partial(self._machine.copy_to, path))
            await self._sync_effects()
            point = self._driver.compaction.point(index)
            if point is None:
                return None  # another member's snapshot was installed in the meantime
            snapshot = await self._in_thread(partial(self._folder.make, path, index, *point,
                                                     trio.from_thread.check_cancelled))
        except (OSError, RaftmftError) as error:
            logger.error("cannot create a snapshot, so the log keeps growing: %s", error)
            return None
        finally:
            with trio.CancelScope(shield=True):
                await self._in_thread(partial(self._clear, "copy"))
        await self._adopt(snapshot)
        self._driver.alter(lambda replica: replica.compaction.made(snapshot))
        return snapshot

    async def _adopt(self, snapshot: Snapshot) -> None:
        for old in self._folder.adopt(snapshot):
            await self._in_thread(partial(self._folder.discard, old))

    # --- installing ------------------------------------------------------------------------------------------------
    async def _install(self, member: str, offer: SnapshotOffer) -> None:
        async with self._making:  # a backup may be creating a snapshot
            await self._install_now(member, offer)

    async def _install_now(self, member: str, offer: SnapshotOffer) -> None:
        path = f"{self._scratch}.incoming"
        logger.info("the leader %s no longer has the log entries that this member needs: fetching its snapshot of "
                    "entry %d", member,
                    offer.index, extra=fields(member=member, index=offer.index))
        try:
            snapshot = await self._fetched(member, offer)
            await self._in_thread(partial(self._folder.restore, snapshot, path))
            try:
                await self._in_thread(partial(self._machine.check, path))
            except ProgramTooOld:
                self._folder.discard(snapshot)
                self._clear("incoming")
                raise
            await self._sync_effects()
        except ProgramTooOld:
            raise  # a retry cannot help, so the node stops
        except (OSError, RaftmftError, FrameError) as error:
            logger.warning("cannot fetch the snapshot of entry %d from %s: %s", offer.index, member, error,
                           extra=fields(member=member, index=offer.index))
            await trio.sleep(FETCH_AGAIN_S)
            return
        if self._driver.alter(lambda replica: replica.install(snapshot, partial(self._load, path))):
            await self._adopt(snapshot)
            await self._in_thread(partial(self._clear, "old"))
            logger.info("installed the snapshot of entry %d", snapshot.index, extra=fields(index=snapshot.index))
        else:
            await self._in_thread(partial(self._folder.discard, snapshot))
            await self._in_thread(partial(self._clear, "incoming"))

    def _load(self, path: str) -> None:
        with suppress(OSError):  # a hard link defers the slow deletion of the old state to a thread
            os.link(self._scratch, f"{self._scratch}.old")
        self._machine.load(path)

    async def _fetched(self, member: str, offer: SnapshotOffer) -> Snapshot:
        """Fetches the offered snapshot and stores it durably."""
        header = await self._get(member, offer.root)
        wanted = read_header(header)
        if (wanted.index, wanted.term) != (offer.index, offer.index_term):
            raise _NotToBeHad("it differs from the snapshot that was offered")
        with SnapshotWriter(self._folder, wanted.index) as writer:
            for start in range(0, len(wanted.blocks), BLOCKS_AHEAD):
                ids = [block for _, block in wanted.blocks[start : start + BLOCKS_AHEAD]]
                blocks = await self._get_all(member, ids)
                await self._in_thread(partial(_add_all, writer, blocks, ids))
            made = await self._in_thread(partial(writer.finish, wanted.term, wanted.configuration, wanted.raw_bytes))
        if made.root != offer.root:
            raise CorruptFile("the fetched blocks do not match the offered snapshot")
        return made

    async def _get_all(self, member: str, ids: list[bytes]) -> list[bytes | bytearray]:
        got: dict[int, bytes | bytearray] = {}
        errors: list[RaftmftError] = []

        async def one(at: int, wanted: bytes) -> None:
            try:
                got[at] = await self._get(member, wanted)
            except RaftmftError as error:
                errors.append(error)

        async with trio.open_nursery() as nursery:
            for at, wanted in enumerate(ids):
                nursery.start_soon(one, at, wanted)
        if errors:
            raise errors[0]
        return [got[at] for at in range(len(ids))]

    async def _get(self, member: str, wanted: bytes) -> bytes | bytearray:
        data = await self._fetch(member, wanted)
        if data is None:
            raise _NotToBeHad("the member no longer has it")
        if digest(data) != wanted:
            raise _NotToBeHad("the received data does not match its hash")
        return data

    async def _in_thread(self, work: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(work, limiter=self._threads)

    def _clear(self, name: str) -> None:
        try:
            os.unlink(f"{self._scratch}.{name}")
        except FileNotFoundError:
            return


def _add_all(writer: SnapshotWriter, blocks: list[bytes | bytearray], ids: list[bytes]) -> None:
    for block, block_id in zip(blocks, ids, strict=True):
        writer.add(block, block_id)

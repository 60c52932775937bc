"""Decides when a snapshot is due and how much log it replaces, and restarts the log after an installed snapshot.

This module is part of the replica and is synchronous. Here, a snapshot is any durable state that can be sent to a
follower: a checkpoint or a snapshot file. snapshotter.py creates, sends and fetches them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Outcome
from raftmft.errors import PromisesLost
from raftmft.raft.engine import Engine
from raftmft.raft.journal import UNLIMITED_BYTES, Journal
from raftmft.raft.messages import SnapshotOffer

SNAPSHOT_ENTRIES = 100_000
SNAPSHOT_BYTES = 64 << 20
"""A snapshot is due after this much new log, which limits how much has to be replayed at startup."""
KEEP_BYTES = 128 << 20
"""How much log is kept for lagging followers even though a snapshot covers it."""
REWRITE_BYTES = 4 << 20
"""How much recent log a repair keeps, so that followers that lag slightly need no snapshot."""
DISK_SHARE = 32
"""The log between two snapshots and KEEP_BYTES are each limited to the size of the disk divided by this number."""
SHARE_SEGMENTS = 8
"""That share has at least this many segments, because only whole segments are deleted."""


class SnapshotPoint(Protocol):
    """The properties of a snapshot (snapshots.py, streaming.py) that compaction needs."""

    @property
    def index(self) -> int:
        """The index of the last entry that the snapshot includes."""

    @property
    def term(self) -> int:
        """The term of that entry."""

    @property
    def configuration(self) -> bytes:
        """The encoded configuration that applies at that entry."""

    @property
    def root(self) -> bytes:
        """The root hash, by which followers request the snapshot."""


class StateMachine(Protocol):
    """The state machine to which entries are applied. See core/machine/state_machine.py."""

    @property
    def applied(self) -> int:
        """The index of the last applied entry."""

    def apply_batch(self, entries: Sequence[CommittedEntry]) -> list[Outcome]:
        """Applies the entries and returns their outcomes in order. `applied` is updated in the same transaction."""


class Compaction:
    """Tracks this member's snapshots and compacts its log. `snapshots` lists those on disk, oldest first.

    Raises PromisesLost if the journal begins after the last entry that the machine has applied.
    """

    def __init__(
        self, engine: Engine, journal: Journal, machine: StateMachine, snapshots: Sequence[SnapshotPoint]
    ) -> None:
        if machine.applied < journal.base_index:
            raise PromisesLost(
                f"{journal.path} begins after entry {journal.base_index}, but the state is only at entry "
                f"{machine.applied}, and no intact snapshot covers the gap"
            )
        self._engine = engine
        self._journal = journal
        self._machine = machine
        self._indexes = [snapshot.index for snapshot in snapshots]
        self._written_at_snapshot = journal.bytes_written
        self._share_bytes = UNLIMITED_BYTES
        self.tight_bytes: int | None = None
        """Replaces the share of the disk while that is almost full."""
        self.work_s = 0.0
        """The total time that applying entries has taken since startup. A replay takes about as long."""
        self.droppable: Callable[[], int] = lambda: machine.applied
        """Returns the index up to which the log may be dropped. Entries can have content that no snapshot contains."""
        if snapshots:
            self._offer(snapshots[-1])

    def fit(self, disk_bytes: int) -> None:
        """Limits the size of the log to a share of a disk of this size."""
        self._share_bytes = disk_bytes // DISK_SHARE
        self._journal.max_segment_bytes = self._share_bytes // SHARE_SEGMENTS

    @property
    def latest_index(self) -> int:
        """The last index that the newest snapshot includes, or 0 if there is no snapshot."""
        return self._indexes[-1] if self._indexes else 0

    @property
    def offered(self) -> tuple[str, SnapshotOffer] | None:
        """The leader and the snapshot that it offers, if it has compacted entries that this member needs."""
        return self._engine.offered

    @property
    def is_base_durable(self) -> bool:
        """False from `install` until the restarted journal is on disk."""
        return self._journal.durable_index >= self._journal.base_index

    @contextmanager
    def deferring_deletions(self, defer: Callable[[Callable[[], None]], None]) -> Iterator[None]:
        """Passes the deletions of the journal's obsolete files to `defer`, instead of running them."""
        previous = self._journal.run_deletion
        self._journal.run_deletion = defer
        try:
            yield
        finally:
            self._journal.run_deletion = previous

    def is_due(self) -> bool:
        """Whether a snapshot is due, given how much was applied since the last one or since startup."""
        if self.latest_index < self._journal.base_index:  # after a repair, there is nothing to offer to followers
            return True
        new_entries = self._machine.applied - max(self.latest_index, self._journal.base_index)
        due_bytes = min(SNAPSHOT_BYTES, self._limit_bytes())
        new_bytes = self._journal.bytes_written - self._written_at_snapshot
        return new_entries >= SNAPSHOT_ENTRIES or (new_entries > 0 and new_bytes >= due_bytes)

    def point(self, index: int) -> tuple[int, bytes] | None:
        """Returns the term and the encoded configuration at `index`, or None if the log does not contain it."""
        term = self._journal.term_at(index)
        return None if term is None else (term, self._engine.configuration_at(index).encode())

    def made(self, snapshot: SnapshotPoint) -> None:
        """Records a new snapshot, which must be durable and verified, and compacts the log.

        The log after the previous snapshot is kept, for a follower that has just fetched that one.
        """
        if snapshot.index == self.latest_index:
            self._offer(snapshot)  # it has replaced the other, whose bytes may differ
        if snapshot.index <= self.latest_index:
            return
        self._indexes = [*self._indexes[-1:], snapshot.index]
        self._written_at_snapshot = self._journal.bytes_written
        self._offer(snapshot)
        # An entry may be the only durable copy of an acknowledged small file, so `droppable` limits the compaction.
        if len(self._indexes) > 1:
            self._journal.compact(min(self._indexes[0], self.droppable()), min(KEEP_BYTES, self._limit_bytes()))

    def repair_base(self) -> int | None:
        """Returns the index for `repair`, or None while entries that are not applied exist only on disk."""
        index = min(self._journal.recent_base(REWRITE_BYTES), self._machine.applied)
        return index if index >= self._journal.memory_base else None

    def repair(self, index: int) -> bool:
        """Has the journal rewritten without the entries up to `index`. Returns False if they are still needed."""
        if index > max(self._journal.base_index, min(self.latest_index, self.droppable())):
            return False
        self._journal.rewrite_after(index)
        return True

    def install(self, snapshot: SnapshotPoint, load: Callable[[], None]) -> bool:
        """Installs an offered snapshot that was fetched to this disk. `load` loads it into the state machine.

        Returns False, without changing anything, if the snapshot is not needed anymore. An exception from `load` is
        propagated, and the node must then stop.
        """
        if not self._engine.install(snapshot.index, snapshot.term, snapshot.configuration):
            return False
        load()
        assert self._machine.applied == snapshot.index
        self._indexes = [snapshot.index]
        self._written_at_snapshot = self._journal.bytes_written
        self._offer(snapshot)
        return True

    def _limit_bytes(self) -> int:
        return self.tight_bytes or self._share_bytes

    def _offer(self, snapshot: SnapshotPoint) -> None:
        self._engine.offer = SnapshotOffer(term=0, index=snapshot.index, index_term=snapshot.term, root=snapshot.root)

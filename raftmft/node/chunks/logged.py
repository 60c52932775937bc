"""Stores the chunks that arrive in the Raft log, as the content of inline uploads (core/fs/inline_uploads.py).

When an inline upload is acknowledged, its chunk is durable in the journals of a majority, but possibly in no chunk
store. Two rules ensure that it never exists only in a log entry that is about to be dropped:

1. An owner appends the chunk to its store when it applies the entry, without syncing. It syncs the store before it
   saves or installs a checkpoint. After a crash, the entries since then are applied again, and append it again.
2. On any other member, and on an owner that cannot write to its store, the chunk is *unconfirmed*. The journal is not
   compacted beyond the entry until a write quorum stores the chunk (confirmation.py). Meanwhile, this member reads it
   from its journal if necessary, because the owners may not have applied the entry yet.

The list of unconfirmed chunks is only in memory. After a restart, it is rebuilt from the journal.

The repair of a damaged journal cannot wait for other members. It moves the unconfirmed chunks to this member's store
instead (`rescue`). A chunk in a damaged entry is one lost copy, like a damaged copy in the store.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence

import trio
from blake3 import blake3

from raftmft.cluster.local_chunks import ChunkLocation, ChunkStorage, LocalChunks
from raftmft.core.as2.commands import As2Receive
from raftmft.core.fs.commands import PublishInline, PutFile, ResumablePut
from raftmft.core.imports.commands import ImportEntry
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Outcome
from raftmft.core.rules.actions.commands import EventEntryInline
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.chunks.sweep import CONTENT_COMMANDS
from raftmft.node.runtime.state import ReplicatedState
from raftmft.raft import stamped
from raftmft.raft.messages import LogEntry
from raftmft.raft.replica import Replica
from raftmft.raft.stretches import LogDamaged
from raftmft.store.errors import StoreBroken

log = logging.getLogger(__name__)

MAX_UNCONFIRMED = 50_000
"""Limits the list of unconfirmed chunks. Further ones are found by reading the journal when the list has shrunk."""
RECALL_ENTRIES = 256
"""The number of entries that `recall` reads at a time."""
_WITH_CHUNK = (PutFile, PublishInline, ResumablePut, ImportEntry, As2Receive, EventEntryInline)


class LoggedChunks:
    """The chunks in this member's log. `owns` returns whether this member is an owner of a chunk."""

    def __init__(
        self,
        state: ReplicatedState,
        replica: Replica,
        storage: ChunkStorage,
        local_chunks: LocalChunks,
        owns: Callable[[bytes], bool],
    ) -> None:
        self._state = state
        self._journal = replica.journal
        self._owns = owns
        self._storage = storage
        self._local_chunks = local_chunks
        self._unsynced: dict[str, ChunkLocation] = {}
        """For each segment, the last chunk in it that has to be synced."""
        self.unconfirmed: dict[bytes, int] = {}
        """The unconfirmed chunks, each with the index of the latest entry that contains it."""
        self.recall_from: int | None = max(self._journal.base_index, 0) + 1
        """The index from which the journal may contain unconfirmed chunks that are not listed, or None."""
        self.last_gap = state.applied
        """The index of the latest entry whose content this member may own without having stored it at that moment."""
        state.subscribe(self._applied, _WITH_CHUNK)
        state.subscribe(self._applied_other, set(CONTENT_COMMANDS) - set(_WITH_CHUNK))
        state.on_installed(self._installed)
        local_chunks.from_log = self.read
        replica.compaction.droppable = self.droppable

    def droppable(self) -> int:
        """Returns the index up to which the journal may be compacted."""
        first_unchecked = self.recall_from or self._state.applied + 1
        return min([first_unchecked, *self.unconfirmed.values()]) - 1

    def is_here(self, chunk_id: bytes) -> bool:
        """Returns whether this member can supply the chunk, from its store or from its log."""
        return chunk_id in self.unconfirmed or self._local_chunks.find(chunk_id) is not None

    def read(self, chunk_id: bytes) -> bytes | None:
        """Returns an unconfirmed chunk, or None for any other and for one whose entry is damaged."""
        index = self.unconfirmed.get(chunk_id)
        if index is None or not (entries := self._readable(index, index)):
            return None
        encoded, _, _ = entries[0]
        command = stamped.envelope_of(encoded).command
        assert isinstance(command, _WITH_CHUNK)
        return command.stored

    def store(self, chunk_id: bytes, data: bytes) -> bool:
        """Appends a chunk to the store unless it is there, and returns whether it is now. `sync` makes it durable."""
        place = self._local_chunks.find(chunk_id)
        if place is None:
            try:
                place = self._storage.append(chunk_id, data)
            except StoreBroken:
                # No client gets this error. A node that continued would acknowledge files that it can never store.
                self._local_chunks.request_sync()
                return False
            except (RaftmftError, OSError) as error:  # the disk's state is reported by space.py
                log.debug(
                    "chunk %s stays in the Raft log: %s", chunk_id.hex()[:16], error, extra=fields(chunk=chunk_id)
                )
                return False
        last = self._unsynced.get(place.segment)
        if last is None or last.offset < place.offset:
            self._unsynced[place.segment] = place
        return True

    async def sync(self) -> None:
        """Makes the chunks that were stored before the call durable. Raises RaftmftError if the disk has failed."""
        places = list(self._unsynced.values())
        await self._local_chunks.durable(*places)
        for place in places:
            if self._unsynced.get(place.segment) is place:
                del self._unsynced[place.segment]

    def skip_recall(self, through: int) -> None:
        """Records that all chunks up to this index are stored by all their owners."""
        if self.recall_from is not None:
            self.recall_from = max(self.recall_from, through + 1)

    def recall(self) -> bool:
        """Lists the unconfirmed chunks of the next entries from `recall_from`. Returns whether it can continue now."""
        first = self.recall_from
        applied = self._state.applied
        if first is None or first > applied:
            self.recall_from = None
            return False
        if len(self.unconfirmed) >= MAX_UNCONFIRMED:
            return False
        entries = self._readable(first, applied)
        for index, chunk_id, _ in chunks_in(entries):
            if not self._local_chunks.find(chunk_id):
                self.unconfirmed[chunk_id] = max(index, self.unconfirmed.get(chunk_id, 0))
        self.recall_from = _index_after(entries, first)
        return True

    async def rescue(self, through: int) -> None:
        """Durably stores the unconfirmed chunks up to this index, which makes it `droppable`. Raises RaftmftError."""
        first = self.droppable() + 1
        while (first := max(first, self._journal.base_index + 1)) <= through:
            entries = self._readable(first, through)
            for index, chunk_id, data in chunks_in(entries):
                is_unlisted = self.recall_from is not None and index >= self.recall_from
                if (is_unlisted or chunk_id in self.unconfirmed) and not self.store(chunk_id, data):
                    raise RaftmftError("the chunk store cannot take the small files in the log; free disk space")
            first = _index_after(entries, first)
            await trio.lowlevel.checkpoint()
        await self.sync()  # first, because the journal may drop the entries as soon as their chunks are unlisted
        self.skip_recall(through)
        for chunk_id in [chunk_id for chunk_id, index in self.unconfirmed.items() if index <= through]:
            del self.unconfirmed[chunk_id]

    def _readable(self, first: int, last: int) -> list[LogEntry]:
        """Returns some entries from `first` on, or none if that one is damaged. The journal records the damage."""
        try:
            return self._journal.slice(first, min(last, first + RECALL_ENTRIES - 1))
        except LogDamaged:
            return []

    def _applied(self, entries: Sequence[CommittedEntry], outcomes: Sequence[Outcome]) -> None:
        for entry, outcome in zip(entries, outcomes, strict=True):
            command = entry.envelope.command
            assert isinstance(command, _WITH_CHUNK)
            has_separate_chunks = command.manifest.size and not command.stored
            if has_separate_chunks or (type(command) is As2Receive and command.body):
                self.last_gap = entry.index  # the entry references chunks that it does not contain
            if outcome.rejection is not None or not _is_intact(command):
                continue
            chunk_id = command.manifest.ids
            if self._owns(chunk_id):
                if self.store(chunk_id, command.stored):
                    continue
                self.last_gap = entry.index
            if len(self.unconfirmed) < MAX_UNCONFIRMED:
                self.unconfirmed[chunk_id] = entry.index
            elif self.recall_from is None:
                self.recall_from = entry.index

    def _applied_other(self, entries: Sequence[CommittedEntry], _: Sequence[Outcome]) -> None:
        self.last_gap = max(self.last_gap, entries[-1].index)

    def _installed(self) -> None:
        """Forgets the previous log. The leader had compacted those entries, so it had confirmed their chunks."""
        self.unconfirmed.clear()
        self.recall_from = None
        self.last_gap = self._state.applied


def chunks_in(entries: list[LogEntry]) -> Iterator[tuple[int, bytes, bytes]]:
    """Yields the index, the id and the content of each chunk in these entries."""
    for entry in stamped.decoded(entries):
        command = entry.envelope.command
        if isinstance(command, _WITH_CHUNK) and _is_intact(command):
            yield entry.index, command.manifest.ids, command.stored


def _index_after(entries: list[LogEntry], first: int) -> int:
    """Returns where to continue after `_readable` has returned `entries` for `first`. A damaged entry is skipped."""
    if not entries:
        return first + 1
    _, last_index, _ = entries[-1]
    return last_index + 1


def _is_intact(command: PutFile | PublishInline | ResumablePut | ImportEntry | As2Receive | EventEntryInline) -> bool:
    """Returns whether the command has a chunk that matches its id. An empty file has none."""
    return blake3(command.stored).digest() == command.manifest.ids

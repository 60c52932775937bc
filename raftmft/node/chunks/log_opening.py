"""Opens the journal of a data directory, and repairs damage that the saved state covers (raft/salvage.py)."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

from raftmft.core.machine.database import index_of
from raftmft.errors import PromisesLost
from raftmft.logs.lines import fields
from raftmft.node.chunks.logged import chunks_in
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DataDir
from raftmft.node.runtime.clean_stop import matches_stamp
from raftmft.raft.anchor import LogImage
from raftmft.raft.checkpoint import StateCheckpoint
from raftmft.raft.disk import OsDisk
from raftmft.raft.journal import Journal
from raftmft.raft.salvage import Salvage
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreFull

log = logging.getLogger(__name__)


class LogOpener:
    """`store()` provides the chunk store, which takes the small files in dropped entries. The methods block."""

    def __init__(self, data_dir: DataDir, store: Callable[[], AbstractContextManager[SegmentStore]]) -> None:
        self._data_dir = data_dir
        self._store = store
        self._path = str(data_dir.journal)
        self.repairs = 0

    def open(self) -> Journal:
        """Opens this member's journal. It can be interrupted at any point.

        Raises PromisesLost if the member had a journal that is lost or damaged beyond repair. Raises CorruptFile or
        ConfigError if another version wrote the journal or the clean-stop marker.
        """
        data_dir = self._data_dir
        had_journal = data_dir.started_mark.exists() or data_dir.state.exists()
        if had_journal and not Journal.exists(self._path):
            raise PromisesLost(f"{data_dir.journal} is lost, and a member must not vote without its Raft log")
        try:
            return Journal(self._path, was_closed=data_dir.was_clean(), on_gap=self._on_gap)
        except PromisesLost as damage:
            image = Salvage(OsDisk(), self._path).proven(self.saved_index(), data_dir.was_clean())
            if image is None:
                raise
            self.replace(image, damage.what)
            base_index, _, _ = image.base
            log.error(
                "%s. The state covers that part, so the Raft log was repaired and now begins after entry %d. "
                "The damaged file is kept in %s; check this disk",
                damage.what,
                base_index,
                data_dir.damaged,
                extra=fields(index=base_index),
            )
        self.repairs += 1
        return Journal(self._path, was_closed=True)

    def saved_index(self) -> int:
        """Returns the index of the state that a start would use, or 0 if there is none."""
        data_dir = self._data_dir
        if (
            data_dir.was_clean()
            and data_dir.state.exists()
            and (matches_stamp(data_dir) if data_dir.is_stamped() else data_dir.state_is_whole())
        ):
            return index_of(str(data_dir.state))
        checkpoint = StateCheckpoint(data_dir.checkpoint)
        if checkpoint.load():
            return checkpoint.index
        return self._snapshot_index()

    def reaches(self, base_index: int) -> bool:
        """Returns whether any saved state includes this entry, even one that was being installed."""
        incoming = StateCheckpoint(self._data_dir.checkpoint).incoming()
        if incoming.load() and incoming.index == base_index:
            return True
        return max(self.saved_index(), self._snapshot_index()) >= base_index

    def replace(self, image: LogImage, what: str) -> None:
        """Makes `image` the journal, and sets the old segments aside, first the one that the report `what` names."""
        salvage = Salvage(OsDisk(), self._path)
        base_index, _, _ = image.base
        self._rescue(salvage, salvage.names, base_index)  # first, because the old entries may have the only copies
        salvage.replace(image)
        old = [Path(name) for name in sorted(reversed(salvage.names), key=lambda name: name not in what)]
        set_aside(self._data_dir.damaged, *old)
        for path in old:
            path.unlink(missing_ok=True)

    def _snapshot_index(self) -> int:
        latest = SnapshotFolder(str(self._data_dir.snapshots)).latest
        return latest.index if latest else 0

    def _on_gap(self, names: list[str], base_index: int) -> None:
        """Handles a gap: a segment is lost, or a power failure has undone the deletion of those before it."""
        if not self.reaches(base_index):
            raise PromisesLost(f"the segment after {names[-1]} is missing, and the state does not cover it")
        self._rescue(Salvage(OsDisk(), self._path), names, base_index)
        log.warning(
            "the Raft log does not continue %s; deleting its entries up to %d, which the state covers",
            names[-1],
            base_index,
            extra=fields(file=names[-1], index=base_index),
        )

    def _rescue(self, salvage: Salvage, names: list[str], through: int) -> None:
        """Stores the chunks of the dropped entries, as their owners may lack them. The sweep removes the surplus."""
        with self._store() as storage:
            try:
                for entry in salvage.entries(names):
                    _, index, _ = entry
                    if index > through:
                        continue
                    for _, chunk_id, data in chunks_in([entry]):
                        if storage.find(chunk_id) is None:
                            storage.append_many([(chunk_id, data)])
            except StoreFull as error:  # Only a running node can free space.
                log.error(
                    "this member's extra copies of the small files in its old Raft log are dropped: %s; check "
                    "the remaining copies with raftmft check",
                    error,
                )
            storage.sync()

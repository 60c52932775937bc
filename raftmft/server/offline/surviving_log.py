"""Provides the log for `raftmft recover`, even if the journal is lost or damaged beyond repair.

What remains of such a journal is copied to a scratch directory. It replaces the journal only together with the entries
that re-create the cluster, so that the member can never vote in its old cluster with an incomplete log.
"""

from __future__ import annotations

import shutil
import time
from contextlib import closing

from raftmft.cluster.repair_marker import Marker
from raftmft.errors import ConfigError, PromisesLost
from raftmft.node.chunks.log_opening import LogOpener
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import load
from raftmft.node.host.volumes import check_disks
from raftmft.raft.anchor import LogImage
from raftmft.raft.checkpoint import StateCheckpoint
from raftmft.raft.disk import OsDisk
from raftmft.raft.journal import Journal
from raftmft.raft.salvage import Salvage
from raftmft.store.disk import SegmentStore

SCRATCH = "recover.log"


class SurvivingLog:
    """The `journal` of a locked data directory. Raises ConfigError if neither a log nor a state remains."""

    def __init__(self, data_dir: DataDir) -> None:
        self._data_dir = data_dir
        self._scratch = data_dir.state.parent / SCRATCH
        self._opener = LogOpener(data_dir, self._store)
        self._remains: LogImage | None = None
        self.loss = ""
        """Describes the damage and what it costs. It is empty if the log is complete."""
        try:
            self.journal = self._open()
        except PromisesLost as damage:
            self.journal = self._open_remains(damage.what)

    def accept(self) -> None:
        """Replaces a damaged journal with its remains and with what has been appended to them."""
        if (image := self._remains) is not None:
            image.entries += self.journal.slice(image.end[0] + 1, self.journal.last_index)
            image.term, image.vote = self.journal.getCurrentTerm(), self.journal.getVotedForNodeId() or ""
            Marker(self._data_dir.repair_mark).reset()  # it may refer to lost entries, whose indexes are used again
            self._opener.replace(image, self.loss)

    def close(self) -> None:
        """Closes the journal, and deletes the scratch directory."""
        self.journal.close()
        shutil.rmtree(self._scratch, ignore_errors=True)

    def _open(self) -> Journal:
        if not Journal.exists(str(self._data_dir.journal)):
            raise PromisesLost(f"{self._data_dir.journal} is lost")
        journal = self._opener.open()
        checkpoint = StateCheckpoint(self._data_dir.checkpoint)
        if checkpoint.load() and (
            checkpoint.index > journal.last_index
            or (checkpoint.index < journal.base_index and not self._opener.reaches(journal.base_index))
        ):
            journal.close()
            raise PromisesLost(f"{journal.path} does not continue the state at entry {checkpoint.index}")
        return journal

    def _open_remains(self, what: str) -> Journal:
        check_disks(self._data_dir)  # the log may only be on a disk that is not mounted
        self._data_dir.journal.parent.mkdir(mode=0o700, exist_ok=True)
        image, highest = Salvage(OsDisk(), str(self._data_dir.journal)).remains(self._opener.saved_index())
        last = image.end[0]
        if not last:
            raise ConfigError(
                f"{what}, so this member cannot be recovered; recover another survivor, or restore a "
                "backup (raftmft restore)"
            )
        lost = f"Entries {last + 1} to at least {highest}" if highest > last else f"Any entries after {last}"
        self._remains = image
        self.loss = f"{what}. {lost} are lost"
        shutil.rmtree(self._scratch, ignore_errors=True)
        self._scratch.mkdir(mode=0o700, parents=True)
        path = str(self._scratch / "journal")
        Salvage(OsDisk(), path).replace(image)
        return Journal(path)

    def _store(self) -> closing[SegmentStore]:
        data_dir = self._data_dir
        check_disks(data_dir)
        return closing(
            SegmentStore(
                data_dir.chunks,
                f"node{time.time_ns():x}",
                load(data_dir.path).segment_bytes,
                on_lost=Marker(data_dir.repair_mark).reset,
            )
        )

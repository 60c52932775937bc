"""Opens and repairs the files of a node, before its event loop starts.

This can take minutes, for example when the first start after an upgrade creates the checkpoint and the chunk index.
Every step survives a kill, and the marker of a clean stop stays in place unless the state is damaged.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from raftmft.cluster.certificates import load_member
from raftmft.cluster.keyring import KeyRing
from raftmft.cluster.renewing import settle
from raftmft.cluster.repair_marker import Marker
from raftmft.errors import PromisesLost
from raftmft.node.chunks.log_opening import LogOpener
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.former_member import kept_segments
from raftmft.node.host.history_file import HistoryFile
from raftmft.node.host.settings import Settings
from raftmft.node.host.volumes import check_disks, label_disks
from raftmft.node.runtime.state import prepare_state
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.store.disk import SegmentStore
from raftmft.store.files import label_identity

log = logging.getLogger(__name__)

REPORT_EVERY_S = 5.0


class NodeFiles:
    """The opened files of a data directory. The constructor blocks, and raises RaftmftError or OSError."""

    def __init__(self, data_dir: DataDir, settings: Settings) -> None:
        self.data_dir = data_dir
        self.seed = data_dir.read_seed()
        settle(data_dir.certificates)
        load_member(data_dir.certificates)
        self.ring = KeyRing.load(data_dir.cluster_key)
        self.history_file = HistoryFile(data_dir, self.seed)
        self.history = self.history_file.open()
        self.had_crashed = data_dir.started_mark.exists() and not data_dir.clean_mark.exists()
        self.run_name = f"{time.time_ns():x}"
        """Makes this process's segment names differ from those of earlier processes."""
        self.repair_mark = Marker(data_dir.repair_mark)
        with _reported("indexing the chunk store"):
            self.storage = SegmentStore(
                data_dir.chunks, f"node{self.run_name}", settings.segment_bytes, on_lost=self.repair_mark.reset
            )
        self.storage.space.keep(kept_segments(data_dir))
        try:
            with _reported("reading the Raft log"):
                opener = LogOpener(data_dir, lambda: nullcontext(self.storage))
                self.journal = opener.open()
                self.log_repairs = opener.repairs
                self.snapshots = SnapshotFolder(str(data_dir.snapshots))
                self.snapshots.drop_beyond(self.journal.last_index)
            with _reported("verifying the state and its checkpoint"):
                self.checkpoint = prepare_state(data_dir, self.journal, self.snapshots)
            self.history_file.begin_run(self.history, self.journal)
        except PromisesLost:  # The process continues, and rejoins as a new member (process.py).
            self.storage.close()
            raise
        check_disks(data_dir)  # again, because a disk may have been mounted meanwhile
        if not label_disks(data_dir):
            self.repair_mark.reset()
        self.label_identity = label_identity(self.storage.directory)


@contextmanager
def _reported(step: str) -> Iterator[None]:
    """Logs `step` at intervals until the block ends."""
    done = threading.Event()
    began = time.monotonic()

    def report() -> None:
        while not done.wait(REPORT_EVERY_S):
            log.info("starting: still %s after %.0f s", step, time.monotonic() - began)

    threading.Thread(target=report, name="start report", daemon=True).start()
    try:
        yield
    finally:
        done.set()

"""Lets a member start only if its cluster is the recorded one (record.py), and records a cluster that is new.

A member whose cluster was recovered or restored without it is *superseded*. With other old members it could form a
second cluster, and its volume may have the only copy of some changes. So it neither starts nor rejoins by itself, but
waits for `raftmft join --replace`.

A record that is unavailable does not keep a member from starting, unless the volume has one of two markers:

    unrecorded   this cluster was created here, and must be recorded before it serves clients
    superseded   an earlier start has found another cluster recorded

Each marker begins with the cluster ID to which it applies, so it has no effect once the member is replaced. In
`unrecorded`, the ID that the new cluster replaces follows, so that it never overwrites the record of a later recovery.
"""

from __future__ import annotations

import logging
import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path

from raftmft.cluster.certificates import write_file
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.former_member import cluster_id_of
from raftmft.server.auto.record import ClusterRecord, RecordUnavailable
from raftmft.server.auto.waiting import MANUAL, Waiting

log = logging.getLogger(__name__)

POLL_S = 2.0
RETRY_S = 15.0
UNRECORDED = "unrecorded"
SUPERSEDED = "superseded"


def record_new_cluster(record: ClusterRecord, data_dir: DataDir, replaced_id: str = "") -> None:
    """Records the cluster that has just been created in the directory. `replaced_id` was recorded before that.

    Raises RecordUnavailable, after which the node records the cluster before it starts.
    """
    cluster_id = data_dir.read_seed().cluster_id
    write_file(marker := data_dir.path / UNRECORDED, f"{cluster_id} {replaced_id}".encode())
    record.write(cluster_id)
    marker.unlink()


def is_current(record: ClusterRecord, data_dir: DataDir, cluster_id: str) -> bool:
    """Returns whether this is the recorded cluster, after recording it if it is new or if no cluster is recorded.

    Raises RecordUnavailable.
    """
    unrecorded = data_dir.path / UNRECORDED
    superseded = data_dir.path / SUPERSEDED
    recorded = record.read()
    if recorded not in ("", cluster_id, *_marked_ids(unrecorded, cluster_id)):
        if not _marked_ids(superseded, cluster_id):
            with suppress(OSError):  # The disk may be full.
                write_file(superseded, cluster_id.encode())
        return False
    if recorded != cluster_id:
        record.write(cluster_id)
    unrecorded.unlink(missing_ok=True)
    superseded.unlink(missing_ok=True)
    return True


def may_start(record: ClusterRecord, data_dir: DataDir, waiting: Waiting) -> bool:
    """Returns True once the directory's member may start, or False once it has been replaced. It has no timeout.

    The directory is not locked meanwhile. If the check is impossible now, a thread completes it later.
    """
    cluster_id = cluster_id_of(data_dir)
    if cluster_id is None:  # The node repairs a damaged seed.
        _check_later(record, data_dir)
        return True
    while cluster_id_of(data_dir) == cluster_id:
        try:
            if is_current(record, data_dir, cluster_id):
                return True
            waiting.report(
                "this volume belongs to a cluster that a recovery or restore has replaced; copy it if it "
                "may have later uploads, which the new cluster deletes, and then run "
                f"raftmft join --replace in this container; see {MANUAL}",
                "Superseded",
            )
        except RecordUnavailable as error:
            if not any(_marked_ids(data_dir.path / name, cluster_id) for name in (UNRECORDED, SUPERSEDED)):
                log.warning("starting, although %s", error)
                _check_later(record, data_dir)
                return True
            waiting.report(str(error), "RecordUnavailable")
        time.sleep(POLL_S)
    return False


def _check_later(record: ClusterRecord, data_dir: DataDir, retry_s: float = RETRY_S) -> None:
    def check() -> None:
        while True:
            time.sleep(retry_s)
            with suppress(RecordUnavailable):
                if cluster_id := cluster_id_of(data_dir):
                    if not is_current(record, data_dir, cluster_id):
                        log.error("a recovery or restore has replaced this member's cluster; stopping")
                        os.kill(os.getpid(), signal.SIGTERM)
                    return

    threading.Thread(target=check, name="cluster record", daemon=True).start()


def _marked_ids(marker: Path, cluster_id: str) -> list[str]:
    """Returns the IDs in a marker, or none if it does not apply to this cluster."""
    try:
        found = marker.read_text(errors="replace").split(" ", 1)
    except OSError:
        return []
    return found if found[0] == cluster_id else []

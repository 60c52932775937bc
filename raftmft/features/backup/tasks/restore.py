"""Reads a restored cluster's content from its backup (features/backup/restore/source.py). It never writes to the
target.
"""

from __future__ import annotations

from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

from raftmft.errors import RaftmftError
from raftmft.features.backup.tasks.task import Task
from raftmft.repository.errors import BlobUnavailable, ObjectDamaged
from raftmft.repository.snapshots import lost_ids, read_snapshot, snapshot_ids
from raftmft.repository.storage.base import ObjectMissing
from raftmft.store.writer import SegmentWriter

# After this much, the node is told of the progress, and may delay its answer to yield to clients.
STEP_BYTES = 8 << 20
STEP_CHUNKS = 2048


def connect(task: Task) -> None:
    """Learns which packs the target has. An empty mount point must not pass for a backup that has lost its packs."""
    task.repository.check_identity()
    task.repository.refresh()
    task.repository.check_identity()


def require_snapshot(task: Task, snapshot: str) -> None:
    """Raises RaftmftError unless the target has the snapshot."""
    task.repository.check_identity()
    if snapshot not in snapshot_ids(task.repository):
        raise RaftmftError(
            f"{task.repository} does not have the snapshot {snapshot}, which is being restored; give a "
            "target with a copy of that backup"
        )


def read(task: Task, chunk_id: bytes) -> bytes:
    """Returns one verified chunk."""
    return task.repository.read(chunk_id)


def listed(task: Task, ids: list[bytes]) -> list[bytes]:
    """Returns those of the chunks that a pack contains, even a retired one."""
    return list({place.id for place in task.repository.catalog.use(lambda cache: cache.places(ids))})


def copy(
    task: Task, ids: list[bytes], writer: str, segment_bytes: int, reserve_bytes: int, snapshot: str
) -> dict[str, Any]:
    """Writes chunks to new segments of the node's chunk store, and has the node adopt each one once it is durable.

    The result lists the chunks that the backup has lost as `missing`, except those that the cluster had lost before
    the snapshot. `error` is set if others could not be read.
    """
    missing: list[bytes] = []
    failure = ""

    def skip(chunk_id: bytes, error: RaftmftError) -> None:
        nonlocal failure
        if isinstance(error, BlobUnavailable):
            missing.append(chunk_id)
        else:
            failure = str(error)

    def hand_over(segment: str) -> None:
        segments.sync()
        task.ask("adopt", segment)

    current = ""
    step_bytes = 0
    step_chunks = 0
    handing_over: Future[None] | None = None
    segments = SegmentWriter(task.chunks, writer, segment_bytes, reserve_bytes=reserve_bytes)
    with closing(segments), ThreadPoolExecutor(1) as syncing:
        for chunk_id, data in task.repository.read_many(ids, skip):
            segment = segments.append(chunk_id, data).segment
            if segment != current:
                if handing_over is not None:
                    handing_over.result()
                handing_over = syncing.submit(hand_over, current) if current else None
                current = segment
            step_bytes += len(data)
            step_chunks += 1
            if step_bytes >= STEP_BYTES or step_chunks >= STEP_CHUNKS:
                task.ask("advance", step_chunks)
                step_bytes = step_chunks = 0
        if handing_over is not None:
            handing_over.result()
    if current:
        task.ask("adopt", current)
    if missing:
        with suppress(BlobUnavailable, ObjectDamaged, ObjectMissing):
            lost = lost_ids(task.repository, read_snapshot(task.repository, snapshot))
            missing = [chunk_id for chunk_id in missing if chunk_id not in lost]
    return {"missing": missing, "error": failure}

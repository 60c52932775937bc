"""Takes over the segments that an ended worker has left unfinished."""

from __future__ import annotations

import errno
import logging
from pathlib import Path

import trio

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.workers.workers import Worker
from raftmft.store.errors import StoreBroken
from raftmft.store.index import ChunkIndex
from raftmft.wire.worker.control import EXIT_DISK_FAILED
from raftmft.wire.worker.copies import COPIES

log = logging.getLogger(__name__)


def check_exit(worker: Worker, directory: Path) -> None:
    """Raises StoreBroken if the worker ended because its disk failed. The kernel may not report that a second time."""
    if worker.process.returncode == EXIT_DISK_FAILED:
        raise StoreBroken(
            f"{directory}: worker {worker.number} could not write or sync its data; "
            "check the disk, then restart the node"
        )


async def adopt_segments(worker: Worker, directory: Path, index: ChunkIndex) -> None:
    """Syncs, indexes and finishes the worker's segments. Raises StoreBroken after an I/O error."""
    for writer in (worker.name, worker.name + COPIES):
        try:
            await trio.to_thread.run_sync(index.adopt_all, writer)
        except (RaftmftError, OSError) as error:
            if isinstance(error, OSError) and error.errno == errno.EIO:
                raise StoreBroken(
                    f"{directory}: the data of worker {worker.number} cannot be synced "
                    f"({error.strerror}); check the disk, then restart the node"
                ) from error
            # The next start scans these segments again. Acknowledged chunks are already in the index.
            log.error(
                "the segments of worker %d could not be finalized: %s",
                worker.number,
                error,
                extra=fields(worker=worker.number),
            )

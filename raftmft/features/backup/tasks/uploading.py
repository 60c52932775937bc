"""Every member's part of a run: packs chunks from the local store, and sends them to the target."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

from raftmft.core.manifest import MAX_STORED
from raftmft.features.backup.tasks.task import Task
from raftmft.repository.errors import BlobUnavailable
from raftmft.repository.storage.base import ObjectUnreadable
from raftmft.store.errors import ChunkCorrupt
from raftmft.store.format import RECORD_HEADER, Location
from raftmft.store.reader import SegmentReader


def upload(task: Task, chunks: list[Any], bytes_per_s: int) -> dict[str, Any]:
    """Stores one pack. Returns its size, and the ids of the chunks that no member could supply.

    Each of `chunks` is an id, followed by the segment, offset and length of a local copy if there is one. A chunk that
    has no such copy, or whose copy has moved or is damaged, comes from the callback "chunk". Every chunk is verified.
    """
    task.pacer.bytes_per_s = bytes_per_s
    if "is_checked" not in task.shared:  # A directory may not be mounted on this host.
        task.repository.check_identity()
        task.shared["is_checked"] = True
    missing: list[bytes] = []

    def read_all(reader: SegmentReader) -> Iterator[tuple[bytes, bytes | memoryview]]:
        buffer = memoryview(bytearray(RECORD_HEADER + MAX_STORED))
        for chunk_id, *place in chunks:
            try:
                data = (
                    reader.read_into(Location(*place), chunk_id, buffer)
                    if place
                    else chunk_from_anywhere(task, chunk_id)
                )
            except ChunkCorrupt:
                data = chunk_from_anywhere(task, chunk_id)
            if data is None:
                missing.append(chunk_id)
            else:
                yield chunk_id, data

    with closing(SegmentReader(task.chunks)) as reader:
        return {"bytes": task.repository.write_pack(read_all(reader)), "missing": missing}


def chunk_from_anywhere(task: Task, chunk_id: bytes) -> bytes | None:
    """Returns a chunk from the callback "chunk", or else from the target, where a retired pack may still have it."""
    content: bytes | None = task.ask("chunk", chunk_id)
    if content is None and task.repository.reader.best_places([chunk_id]):
        with suppress(BlobUnavailable, ObjectUnreadable):
            return task.repository.read(chunk_id)
    return content

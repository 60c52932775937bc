"""Counts the copies of full chunks in the nodes' segments. A test that uses this needs the timings STEADY_COPIES."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.store import format
from tests.support.cluster.harness import Cluster, wait_for


def full_chunks(path: Path) -> list[bytes]:
    """The ids of the full chunks in a segment."""
    with open(path, "rb") as file:
        salt = format.parse_segment_header(file.read(format.SEGMENT_HEADER), str(path))
        if salt is None:  # it is being made
            return []
        codec = format.RecordCodec(salt)
        position = format.SEGMENT_HEADER
        found = []
        while True:
            file.seek(position)
            header = file.read(format.RECORD_HEADER)
            record = codec.parse(header, position) if len(header) == format.RECORD_HEADER else None
            if record is None:
                return found
            if record.length >= CHUNK_SIZE and record.chunk_id != format.GAP:
                found.append(record.chunk_id)
            position = record.end


def stored(cluster: Cluster) -> list[Counter[bytes]]:
    """The copies of full chunks in the segments of each node."""
    return [
        Counter(chunk_id for _, ids in cluster.segments(name, full_chunks) for chunk_id in ids)
        for name in cluster.names
    ]


def assert_added(cluster: Cluster, before: list[Counter[bytes]], count: int) -> None:
    """Asserts that each node has gained exactly `count` copies since `before`.

    An upload is acknowledged before its last copies have arrived, and `settle` does not wait for those.
    """

    def added() -> list[int]:
        return [(now - then).total() for now, then in zip(stored(cluster), before, strict=True)]

    wait_for(f"{count} new copies on each node", lambda: min(added()) >= count)
    cluster.settle()
    assert added() == [count] * len(before)

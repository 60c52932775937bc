"""Workers store the copies of uploads, and one that dies in the middle loses none that it has acknowledged."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.store import format, scan
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.process_tree import workers_of

pytestmark = pytest.mark.contract("guarantees")

CHUNKS = 24


def stored(cluster: Cluster, name: str, pattern: str = "*.seg") -> set[bytes]:
    """Returns the ids of the full chunks in these segments."""

    def ids_in(path: Path) -> list[bytes]:
        with open(path, "rb") as file:
            salt = format.parse_segment_header(file.read(format.SEGMENT_HEADER), path.name) or b""
            return [chunk_id for chunk_id, _, length in scan.headers(file.fileno(), salt) if length >= CHUNK_SIZE]

    return {chunk_id for _, ids in cluster.segments(name, ids_in, pattern) for chunk_id in ids}


def test_the_only_copies_survive_the_worker_that_is_receiving_them(clusters: Clusters, tmp_path: Path) -> None:
    cluster = clusters(2, replicas=1)
    one, two = cluster.names
    cluster.pin(one)
    contents = {name: os.urandom(CHUNKS * CHUNK_SIZE) for name in ("before", "during")}
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
    cluster.sftp(one, f"put {tmp_path / 'before'} before\n")
    received = stored(cluster, two, "*.copies-*.seg")
    kept = stored(cluster, one)
    assert received and len(received) + len(kept) == CHUNKS == len(received | kept)

    (worker,) = workers_of(cluster.pid(two))
    with ThreadPoolExecutor(1) as thread:
        upload = thread.submit(cluster.sftp, one, f"put {tmp_path / 'during'} during\n")
        wait_for("further copies", lambda: stored(cluster, two) - received)
        os.kill(worker, signal.SIGKILL)
        upload.result()
    wait_for("another worker", lambda: set(workers_of(cluster.pid(two))) - {worker})
    assert list(cluster.segments(two, Path.stat, "*.copies-*.hint")), "the node has finished the worker's segment"
    cluster.sftp(one, "".join(f"get {name} {tmp_path / name}.back\n" for name in contents))
    assert all((tmp_path / f"{name}.back").read_bytes() == content for name, content in contents.items())

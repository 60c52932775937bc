"""Erased content leaves the data directory of every member."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftmft.store import format, scan
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.injection import FAST_REPAIR, FAST_SWEEP
from tests.support.live_files import read_existing

pytestmark = pytest.mark.timings(
    {
        **FAST_SWEEP,
        **FAST_REPAIR,
        "node.chunks.erasure.POLL_S": 0.2,
        "node.chunks.erasure.ABSENT_AFTER_S": 0.5,
        "core.erasure.marker.ERASED_WITHIN_S": 0,  # so the status names every member that has not confirmed
    }
)
SIZES = {"inline": 200, "staged": 300_000, "large": 2_500_000}
CHUNKS_PER_SET = 5
NEEDLE_BYTES = 32


def chunks_in(segment: Path) -> set[bytes]:
    with open(segment, "rb") as file:
        salt = format.parse_segment_header(file.read(format.SEGMENT_HEADER), str(segment))
        records = scan.headers(file.fileno(), salt) if salt else []
        return {os.pread(file.fileno(), length, offset) for _, offset, length in records}


def stored_chunks(cluster: Cluster, name: str) -> set[bytes]:
    return {chunk for _, chunks in cluster.segments(name, chunks_in) for chunk in chunks}


def upload_set(cluster: Cluster, local: Path, remote: str) -> set[bytes]:
    """Uploads one new file of each size, and returns the stored form of their chunks once all members have them."""
    first = cluster.names[0]
    before = stored_chunks(cluster, first)
    local.mkdir(exist_ok=True)
    for name, size in SIZES.items():
        (local / name).write_bytes(os.urandom(size))
    cluster.sftp(first, f"-mkdir {remote}\nput {local}/* {remote}\n")

    def new_chunks() -> set[bytes]:
        everywhere = set.intersection(*(stored_chunks(cluster, name) for name in cluster.names)) - before
        return everywhere if len(everywhere) == CHUNKS_PER_SET else set()

    return wait_for("the copies", new_chunks)


def files_with(cluster: Cluster, name: str, chunks: set[bytes]) -> dict[bytes, list[Path]]:
    """Searches a whole data directory for the start, the middle and the end of each chunk."""
    found: dict[bytes, list[Path]] = {}
    files = [path for path in (cluster.folder / name).rglob("*") if path.is_file()]
    for path, content in read_existing(files, Path.read_bytes):
        content = content.rstrip(b"\0")  # preallocated space
        for chunk in chunks:
            starts = (0, len(chunk) // 2, len(chunk) - NEEDLE_BYTES)
            if any(chunk[start : start + NEEDLE_BYTES] in content for start in starts):
                found.setdefault(chunk[:NEEDLE_BYTES], []).append(path)
    return found


def overdue(cluster: Cluster) -> str:
    entries = cluster.status()["attention"]
    return "".join(entry["text"] for entry in entries if entry["kind"] == "overdue-erasure")


def test_erased_chunks_leave_all_members_including_one_that_was_down(cluster: Cluster, tmp_path: Path) -> None:
    *running, absent = cluster.names
    cluster.run("retention", "set", "/demo", "--versions", "5")
    upload_set(cluster, tmp_path / "before", "before")
    erased = upload_set(cluster, tmp_path / "patient", "patient")
    erased |= upload_set(cluster, tmp_path / "patient", "patient")  # the first set becomes versions
    upload_set(cluster, tmp_path / "after", "after")
    for name in cluster.names:
        found = files_with(cluster, name, erased)
        assert len(found) == len(erased)
        assert any(path.name.startswith("journal") for paths in found.values() for path in paths)

    cluster.kill(absent)
    cluster.leader()
    cluster.run("file", "erase", "/demo/patient", "--recursive", "--reason", "a request", "--yes")
    wait_for("the running members to confirm", lambda: f"disks of member {absent}." in overdue(cluster))
    for name in running:
        assert not files_with(cluster, name, erased)

    cluster.restart(absent)
    wait_for("all members to confirm", lambda: not overdue(cluster))
    for name in cluster.names:
        assert not files_with(cluster, name, erased)
    for folder in ("before", "after"):
        cluster.sftp(absent, f"get -r {folder} {tmp_path}/got-{folder}\n")
        for name in SIZES:
            assert (tmp_path / f"got-{folder}" / name).read_bytes() == (tmp_path / folder / name).read_bytes()

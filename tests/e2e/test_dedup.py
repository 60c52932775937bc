"""What a home has is neither stored nor sent again; what only another home has is, unless dedup.scope is cluster."""

from __future__ import annotations

import os
from collections import Counter
from pathlib import Path

import pytest

from raftmft.store import format
from tests.e2e.harness import Cluster
from tests.e2e.timeouts import STEADY_GOSSIP

MIB = 1 << 20

pytestmark = pytest.mark.timings(STEADY_GOSSIP)


def full_chunks(path: Path) -> list[bytes]:
    """The ids of those in a segment."""
    with open(path, "rb") as file:
        salt = format.parse_segment_header(file.read(format.SEGMENT_HEADER), str(path))
        if salt is None:  # it is being made
            return []
        codec, position, found = format.RecordCodec(salt), format.SEGMENT_HEADER, []
        while True:
            file.seek(position)
            header = file.read(format.RECORD_HEADER)
            record = codec.parse(header, position) if len(header) == format.RECORD_HEADER else None
            if record is None:
                return found
            if record.length >= MIB and record.chunk_id != format.GAP:
                found.append(record.chunk_id)
            position = record.end


def stored(cluster: Cluster) -> list[Counter[bytes]]:
    """The copies of full chunks in the segments of each node."""
    return [Counter(chunk_id for _, ids in cluster.segments(name, full_chunks) for chunk_id in ids)
            for name in cluster.names]


def added(cluster: Cluster, before: list[Counter[bytes]]) -> list[int]:
    """How many copies each node has gained, once no copy is on its way any more."""
    cluster.settle()
    return [(now - then).total() for now, then in zip(stored(cluster), before, strict=True)]


@pytest.fixture
def dump(tmp_path: Path) -> Path:
    """12 MiB and some that nobody has."""
    path = tmp_path / "dump"
    path.write_bytes(os.urandom(12 * MIB + 77))
    return path


def everywhere(cluster: Cluster, name: str, content: bytes, folder: Path, user: str = "demo") -> None:
    for node in cluster.names:
        cluster.sftp(node, f"get {name} {folder}/got\n", user=user)
        assert (folder / "got").read_bytes() == content


def test_what_the_home_has_is_stored_and_sent_once(cluster: Cluster, dump: Path, tmp_path: Path) -> None:
    one, two, three = cluster.names
    start = stored(cluster)
    cluster.sftp(one, f"mkdir dd\nput {dump} dd/monday\n")
    assert added(cluster, start) == [12, 12, 12]
    before = stored(cluster)
    for node, name in ((two, "tuesday"), (one, "monday"), (three, "wednesday")):
        cluster.sftp(node, f"put {dump} dd/{name}\n")
        everywhere(cluster, f"dd/{name}", dump.read_bytes(), tmp_path)
        assert added(cluster, before) == [0, 0, 0], f"{name} through {node}"
    changed = bytearray(dump.read_bytes())
    changed[5 * MIB + 1] ^= 1
    dump.write_bytes(changed)
    cluster.sftp(two, f"put {dump} dd/thursday\n")
    everywhere(cluster, "dd/thursday", bytes(changed), tmp_path)
    assert added(cluster, before) == [1, 1, 1], "the one that changed"


def test_what_only_another_home_has_is_stored_again_unless_the_setting_says_otherwise(
        cluster: Cluster, dump: Path, tmp_path: Path) -> None:
    one, two, three = cluster.names
    public = Path(cluster.about["users"][0]["key"] + ".pub")
    for user in ("other", "third"):
        cluster.run("user", "add", user, "--key", str(public))
    start = stored(cluster)
    cluster.sftp(one, f"put {dump} theirs\n")
    assert added(cluster, start) == [12, 12, 12]
    before = stored(cluster)
    cluster.sftp(two, f"put {dump} mine\n", user="other")
    assert added(cluster, before) == [12, 12, 12]
    everywhere(cluster, "mine", dump.read_bytes(), tmp_path, "other")
    cluster.run("config", "set", "dedup.scope", "cluster")
    cluster.settle()
    before = stored(cluster)
    cluster.sftp(three, f"put {dump} mine\n", user="third")
    everywhere(cluster, "mine", dump.read_bytes(), tmp_path, "third")
    assert added(cluster, before) == [0, 0, 0]

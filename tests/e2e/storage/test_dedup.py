"""What a home has is neither stored nor sent again; what only another home has is, unless dedup.scope is cluster."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster
from tests.support.cluster.stored_copies import assert_added, stored
from tests.support.cluster.timeouts import STEADY_COPIES

MIB = 1 << 20
CHUNKS = tiers.scaled(4, 12)

pytestmark = pytest.mark.timings(STEADY_COPIES)


@pytest.fixture(scope="module")
def cluster(module_clusters: Clusters) -> Cluster:
    """For both tests. What one home stores does not depend on dedup.scope."""
    return module_clusters(3)


@pytest.fixture
def dump(tmp_path: Path) -> Path:
    """New content of CHUNKS full chunks and a short one."""
    path = tmp_path / "dump"
    path.write_bytes(os.urandom(CHUNKS * MIB + 77))
    return path


def everywhere(cluster: Cluster, name: str, content: bytes, folder: Path, user: str = "demo") -> None:
    for node in cluster.names:
        cluster.sftp(node, f"get {name} {folder}/got\n", user=user)
        assert (folder / "got").read_bytes() == content


def test_duplicate_content_within_a_home_is_stored_once(cluster: Cluster, dump: Path, tmp_path: Path) -> None:
    one, two, three = cluster.names
    start = stored(cluster)
    cluster.sftp(one, f"mkdir dd\nput {dump} dd/monday\n")
    assert_added(cluster, start, CHUNKS)
    before = stored(cluster)
    for node, name in ((two, "tuesday"), (one, "monday"), (three, "wednesday")):
        cluster.sftp(node, f"put {dump} dd/{name}\n")
        everywhere(cluster, f"dd/{name}", dump.read_bytes(), tmp_path)
        assert_added(cluster, before, 0)
    changed = bytearray(dump.read_bytes())
    changed[2 * MIB + 1] ^= 1
    dump.write_bytes(changed)
    cluster.sftp(two, f"put {dump} dd/thursday\n")
    everywhere(cluster, "dd/thursday", bytes(changed), tmp_path)
    assert_added(cluster, before, 1)  # the chunk that changed


def test_content_is_deduplicated_across_homes_only_with_cluster_scope(
    cluster: Cluster, dump: Path, tmp_path: Path
) -> None:
    one, two, three = cluster.names
    public = Path(cluster.about["users"][0]["key"] + ".pub")
    for user in ("other", "third"):
        cluster.run("user", "add", user, "--key", str(public))
    start = stored(cluster)
    cluster.sftp(one, f"put {dump} theirs\n")
    assert_added(cluster, start, CHUNKS)
    before = stored(cluster)
    cluster.sftp(two, f"put {dump} mine\n", user="other")
    assert_added(cluster, before, CHUNKS)
    everywhere(cluster, "mine", dump.read_bytes(), tmp_path, "other")
    cluster.run("config", "set", "dedup.scope", "cluster")
    cluster.settle()
    before = stored(cluster)
    cluster.sftp(three, f"put {dump} mine\n", user="third")
    everywhere(cluster, "mine", dump.read_bytes(), tmp_path, "third")
    assert_added(cluster, before, 0)

"""What single clients are known for, beyond the table of test_scenarios.py: new keys amid transfers, segments, sync."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.clients.base import Client
from tests.support.clients.programs import Lftp, Rclone
from tests.support.clients.scenarios import MIB, Place, contents, doors, judge
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for


@pytest.fixture(scope="module")
def shared_cluster(module_clusters: Clusters) -> Cluster:
    """Not pinned: these clients open several connections at once, which different members then serve."""
    cluster = module_clusters(3)
    cluster.unpin()
    return cluster


@pytest.fixture
def place(shared_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> Place:
    """A directory of the server's of this test's own."""
    own = tmp_path / "client"
    own.mkdir()
    return Place(doors(shared_cluster, own), f"/{request.node.name}", tmp_path)


def need(client: Client) -> None:
    if client.missing():
        pytest.skip(client.missing())


def test_openssh_changes_keys_every_8_mib_both_ways(shared_cluster: Cluster, place: Place) -> None:
    one, two, _ = shared_cluster.names
    local = place.file("large", 24 * MIB + 1)
    back = place.folder / "back"
    for node, command in ((one, f"put {local} {place.remote}/large"), (two, f"get {place.remote}/large {back}")):
        done = shared_cluster.sftp(node, f"{command}\n", "-v", "-o", "RekeyLimit=8M")
        assert len(re.findall(rb"SSH2_MSG_NEWKEYS received", done.stderr)) >= 3, "the first keys, and two more"
    assert back.read_bytes() == local.read_bytes()


def test_lftp_gets_segments_and_mirrors_what_changed(shared_cluster: Cluster, place: Place) -> None:
    lftp = Lftp()
    need(lftp)
    one, two, three = place.doors
    local = place.file("large", 8 * MIB)
    tree = place.folder / "tree"
    # Held back until other connections are there: else the first one takes their segments over.
    user = "segments"
    shared_cluster.run("user", "add", user, "--key", f"{one.key}.pub", "--download-rate", "100000")
    judge.put(replace(one, user=user), local, "/large")
    with ThreadPoolExecutor(1) as pool:
        getting = pool.submit(lftp._do, replace(two, user=user), f"pget -n 3 /large -o {place.folder}/back")
        wait_for(
            "the upload, and two segments at least",
            lambda: len({record["session"] for record in shared_cluster.audit("--kind", "open", "--user", user)}) >= 3,
        )
        shared_cluster.run("user", "set", user, "--download-rate", "0")
        getting.result()
    assert (place.folder / "back").read_bytes() == local.read_bytes()
    tree.mkdir()
    for name in ("stays", "changes", "goes"):
        (tree / name).write_text(name)
    lftp.put_tree(one, tree, f"{place.remote}/tree")
    (tree / "changes").write_text("of another size")
    (tree / "goes").unlink()
    lftp._do(two, f"mirror -R --delete --parallel=3 {tree} {place.remote}/tree")
    judge.get_tree(three, f"{place.remote}/tree", place.folder / "seen")
    assert contents(place.folder / "seen") == contents(tree)


def test_rclone_syncs_and_finds_what_differs(place: Place) -> None:
    rclone = Rclone()
    need(rclone)
    one, two, three = place.doors
    tree = place.folder / "tree"
    remote = f"{place.remote}/tree"
    (tree / "sub").mkdir(parents=True)
    for name in ("stays", "changes", "sub/goes"):
        (tree / name).write_text(name)
    rclone._do(one, "sync", str(tree), f"r:{remote}")
    (tree / "changes").write_text("now other")
    (tree / "sub" / "goes").rename(tree / "came")
    rclone._do(two, "sync", str(tree), f"r:{remote}")
    judge.get_tree(three, remote, place.folder / "seen")
    assert contents(place.folder / "seen") == {
        "stays": b"stays",
        "changes": b"now other",
        "came": b"sub/goes",
        "sub": None,
    }
    rclone._do(three, "check", "--download", str(tree), f"r:{remote}")
    (place.folder / "other").write_text("NOW OTHER")
    judge.put(one, place.folder / "other", f"{remote}/changes")
    with pytest.raises(AssertionError, match="1 differences found"):
        rclone._do(two, "check", "--download", str(tree), f"r:{remote}")

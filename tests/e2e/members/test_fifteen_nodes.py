"""A cluster of fifteen real nodes keeps every acknowledged file when seven are killed, two of them voters."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import Cluster, wait_for

pytestmark = pytest.mark.soak
NODES = 15
KILLED = 7
SMALL = 4096
LARGE = 5 << 20


@pytest.fixture
def fifteen(tmp_path: Path) -> Iterator[Cluster]:
    """A cluster that `raftmft dev` runs, so that the command is tested at this size too."""
    cluster = Cluster(tmp_path / "cluster", NODES)
    try:
        yield cluster.start()
    finally:
        cluster.destroy()


def upload(cluster: Cluster, nodes: list[str], local: Path, prefix: str) -> list[str]:
    """Uploads three small files and a large one through each of the nodes, and returns their names."""
    names = []
    for node in nodes:
        sizes = {f"{prefix}-{node}-{number}": size for number, size in enumerate((SMALL, SMALL, SMALL, LARGE))}
        for name, size in sizes.items():
            (local / name).write_bytes(os.urandom(size))
        cluster.sftp(node, "".join(f"put {local / name} {name}\n" for name in sizes))
        names += sizes
    return names


def download(cluster: Cluster, node: str, names: list[str], local: Path) -> None:
    """Downloads the files, and compares them with the local ones."""
    cluster.sftp(node, "".join(f"get {name} {local / name}.back\n" for name in names))
    for name in names:
        assert (local / f"{name}.back").read_bytes() == (local / name).read_bytes(), name
        (local / f"{name}.back").unlink()


def test_acknowledged_files_survive_the_failure_of_seven_nodes(fifteen: Cluster, tmp_path: Path) -> None:
    """With three copies, some chunks are stored only on killed nodes. Those return with their nodes."""
    old = upload(fifteen, fifteen.names, tmp_path, "old")
    leader = fifteen.leader()
    wait_for("five voters", lambda: len(fifteen.status(leader)["voting"]["voters"]) == 5)
    voting = fifteen.status(leader)["voting"]
    voters = sorted(voting["voters"], key=lambda name: name != leader)
    order = [*voters[:2], *voting["non_voters"], *voters[2:]]
    killed = order[:KILLED]
    survivors = order[KILLED:]
    fifteen.kill(*killed)
    fifteen.settle(*survivors, copies=False)

    client = Client(fifteen.node(survivors[0])["data_dir"], None)
    shown = {name: client.get("/api/v1/file", path=f"/demo/{name}") for name in old}
    assert all(shown[name]["size"] == (tmp_path / name).stat().st_size for name in old)
    readable = [name for name in old if all(chunk["holders"] for chunk in shown[name]["chunks"])]
    for name in set(old) - set(readable):
        missing = [chunk for chunk in shown[name]["chunks"] if not chunk["holders"]]
        assert all(len(set(chunk["owners"]) & set(killed)) >= 2 for chunk in missing), "a write quorum had stored it"
        if fifteen.sftp(survivors[0], f"get {name} {tmp_path}/unstored\n", check=False).returncode == 0:
            # A member serves an inline upload from its Raft log until it has confirmed the copies.
            assert shown[name]["size"] == SMALL, name
            assert (tmp_path / "unstored").read_bytes() == (tmp_path / name).read_bytes(), name
    download(fifteen, survivors[0], readable, tmp_path)
    new = upload(fifteen, survivors, tmp_path, "new")
    download(fifteen, survivors[-1], new, tmp_path)
    wait_for("new voters", lambda: len(set(fifteen.status(survivors[0])["voting"]["voters"]) - set(killed)) == 5)
    assert fifteen.status(survivors[0])["can_lose"]["members"] == 0, "some files have no copy left"

    fifteen.restart(*killed)
    fifteen.settle()
    download(fifteen, killed[0], old + new, tmp_path)

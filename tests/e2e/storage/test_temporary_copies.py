"""What a dead member held is copied to others after a while, and those let go when it is back."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_REPAIR, FAST_SWEEP
from tests.support.cluster.stored_copies import stored

MIB = 1 << 20


@pytest.mark.timings(FAST_REPAIR, FAST_SWEEP, {"node.chunks.sweep.LOOK_EVERY_S": 1.0})
def test_the_chunks_of_a_dead_member_get_temporary_copies_until_it_returns(clusters: Clusters, tmp_path: Path) -> None:
    four = clusters(4, replicas=2)
    file = tmp_path / "file"
    file.write_bytes(os.urandom(16 * MIB))
    leader = four.leader()
    dead, *others = sorted(four.names, key=lambda name: name == leader)
    four.run("config", "set", "repair.after_s", "1")
    four.sftp(others[0], f"put {file} file\n")

    def holders() -> list[tuple[set[str], set[str]]]:
        shown = Client(four.node(others[0])["data_dir"], None).get("/api/v1/file", path="/demo/file")
        return [(set(chunk["owners"]), set(chunk["holders"])) for chunk in shown["chunks"]]

    wait_for("all copies, and no more", lambda: all(owners == held for owners, held in holders()), 120)
    assert any(dead in owners for owners, _ in holders())

    def download() -> None:
        four.sftp(others[1], f"get file {tmp_path}/back\n")
        assert (tmp_path / "back").read_bytes() == file.read_bytes()

    before = stored(four)
    download()
    assert all(now.keys() <= then.keys() for now, then in zip(stored(four), before, strict=True)), "it stores nothing"
    four.run("config", "set", "replication.transport", "direct")
    download()
    four.kill(dead)
    download()
    wait_for("copies in its place", lambda: all(len(held - {dead}) >= 2 for _, held in holders()), 120)
    four.restart(dead)
    wait_for("the owners' copies alone", lambda: all(owners == held for owners, held in holders()), 120)

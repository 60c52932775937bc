"""Limits of bandwidth hold for the sum through all nodes. How closely they are reached is for transfer/bandwidth.py."""

from __future__ import annotations

import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftmft.coordination.bandwidth import BURST_S
from tests.support.cluster.harness import Cluster, wait_for

RATE = 300_000
SIZE = 250_000


def test_all_nodes_share_one_limit_and_a_change_reaches_live_sessions(cluster: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "source"
    back = tmp_path / "back"
    source.write_bytes(os.urandom(SIZE))
    cluster.run(
        "user",
        "add",
        "paced",
        "--key",
        cluster.about["users"][0]["key"] + ".pub",
        "--upload-rate",
        str(RATE),
        "--download-rate",
        "100",
    )
    with ThreadPoolExecutor() as pool:
        began_s = time.monotonic()
        list(pool.map(lambda name: cluster.sftp(name, f"put {source} {name}\n", user="paced"), cluster.names))
        assert time.monotonic() - began_s >= 3 * SIZE / RATE - BURST_S

        getting = pool.submit(cluster.sftp, "n2", f"get n1 {back}\n", user="paced")
        wait_for("the download", back.exists)
        cluster.run("user", "set", "paced", "--upload-rate", "0")
        assert not getting.done()
        cluster.run("user", "set", "paced", "--download-rate", "0")
        getting.result()
    assert back.read_bytes() == source.read_bytes()

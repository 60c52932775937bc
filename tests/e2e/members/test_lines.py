"""The lines that tests and benchmarks put between the members of a cluster."""

from __future__ import annotations

import itertools
import os
import time

from tests.support.cluster.harness import wait_for
from tests.support.cluster.lines import Lines


def test_traffic_between_members_is_counted_delayed_and_limited(clusters, tmp_path):
    cluster = clusters(3, start=False)
    size = 500_000
    (tmp_path / "file").write_bytes(os.urandom(size))
    with Lines(cluster) as lines:
        lines.set_rate(size, "n3")
        before = lines.tcp_bytes(receiver="n3")
        began = time.monotonic()
        cluster.sftp("n1", f"put {tmp_path}/file\n")
        wait_for("the third copy", lambda: lines.tcp_bytes(receiver="n3") > before + size)
        assert time.monotonic() - began >= 0.9  # bytes are counted when they enter the queue
        assert lines.tcp_bytes("n1") > size

        lines.set_round_trip(0.1)
        began = time.monotonic()
        cluster.sftp("n1", "mkdir a\nrmdir a\n" * 3)
        assert time.monotonic() - began >= 0.6
        wait_for("gossip", lambda: all(lines.gossip_bytes(*pair) for pair in itertools.permutations(cluster.names, 2)))

"""The fixtures do what other tests rely on: private copies, pinned sessions, injected timings, and `settle`."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import pytest

from tests.support.cluster import injection, settling
from tests.support.process_tree import workers_of


def test_copies_of_a_cluster_template_share_no_state(templates, tmp_path) -> None:
    for name in ("first", "second"):
        cluster = templates.copy(tmp_path / name, 1, 1, 3, {})
        try:
            cluster.start().run("user", "add", "anna")  # a conflict if she exists
        finally:
            templates.release(cluster)
        assert not cluster.running()


def test_sessions_are_served_where_they_are_pinned(cluster) -> None:
    cluster.pin("n1", "n3")
    for name in ("n1", "n1", "n2", "n2"):
        cluster.sftp(name, "ls\n")
    assert [record["member"] for record in cluster.audit("--kind", "login")] == ["n3", "n3", "n2", "n2"]


def test_settle_waits_for_gossip_and_copies(cluster, tmp_path) -> None:
    cluster.kill("n3")
    cluster.settle()
    assert [cluster.status(name)["members"][2]["state"] for name in ("n1", "n2")] == ["dead", "dead"]
    (tmp_path / "file").write_bytes(os.urandom(3 << 20))
    cluster.sftp("n1", f"put {tmp_path / 'file'}\n")
    cluster.restart("n3")
    cluster.settle()
    assert sum(size for _, size in cluster.segments("n3", lambda path: path.stat().st_blocks * 512)) >= 3 << 20


def test_settle_waits_for_a_worker_with_old_settings(lone) -> None:
    (worker,) = workers_of(lone.pid("n1"))
    os.kill(worker, signal.SIGSTOP)
    lone.run("config", "set", "session.keepalive_s", "30")
    assert lone.status()["outdated_workers"] == 1
    with pytest.raises(AssertionError, match="workers of n1 have old settings"):
        settling.settle({"n1": lone.folder / "n1"}, limit_s=0)
    os.kill(worker, signal.SIGCONT)
    lone.settle()
    assert lone.status()["outdated_workers"] == 0


def test_timings_reach_constants_defaults_and_dataclasses(tmp_path) -> None:
    timings = {"node.chunks.reclaimer.SETTLE_S": 0.125, "raft.timing.RaftTiming.stall_s": 0.25}
    program = (
        injection.prelude(tmp_path, timings)
        + """
import inspect
from raftmft.node.chunks import reclaimer
from raftmft.raft.timing import RaftTiming
print(reclaimer.SETTLE_S, inspect.signature(reclaimer.Reclaimer).parameters["settle_s"].default, RaftTiming().stall_s)
"""
    )
    assert subprocess.check_output([sys.executable, "-c", program]).split() == [b"0.125", b"0.125", b"0.25"]


@pytest.mark.parametrize(
    ("path", "reason"),
    [("node.chunks.sweep.NO_SUCH_S", "there is no timing"), ("cluster.links.PING_PERIOD_S", "is read at import")],
)
def test_a_timing_that_would_have_no_effect_is_refused(tmp_path, path, reason) -> None:
    with pytest.raises(AssertionError, match=reason):
        injection.prelude(tmp_path, {path: 1.0})

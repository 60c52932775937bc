"""Promises 1 and 6 of docs/contract.md, with real processes and OpenSSH's client: any node may be killed at any time,
even all at once; what was acknowledged is there afterwards, whole, through every node. `./scripts/soak kills` does as
many rounds as one likes.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.soaks.kill_rounds import KINDS, run_round
from tests.support.cluster.templates import ForkedCluster

pytestmark = [pytest.mark.slow, pytest.mark.contract(1)]

MARKS = {"all": pytest.mark.promise(1), "leader": pytest.mark.soak}
"""The demo and the drill in tests/e2e/members/test_graceful_stop.py also kill the leader during uploads, and check the
files.
"""


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=MARKS.get(kind, [])) for kind in KINDS])
def test_acknowledged_files_survive_sigkill(cluster: ForkedCluster, tmp_path: Path, kind: str) -> None:
    if kind == "follower":  # one client loses the node that relays its session, another the node that serves it
        for name, to in (("n1", "n2"), ("n2", "n3"), ("n3", "n1")):
            cluster.pin(name, to)
    found = run_round(cluster, kind, 0, tmp_path)
    assert not found.lost
    assert found.acknowledged and found.interrupted, "the kill came too early or too late to prove anything"

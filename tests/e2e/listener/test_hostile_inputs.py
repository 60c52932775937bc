"""A node that hears thousands of hostile inputs on all its ports keeps nothing of them, and serves on."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.fuzz.node import SHARES, besiege, grown
from tests.support.cluster.harness import Cluster

INPUTS = 3000
"""./scripts/fuzz node sends 100,000."""


@pytest.fixture
def one(tmp_path: Path) -> Iterator[Cluster]:
    """Started as in production, since the memory of its processes is compared."""
    cluster = Cluster(tmp_path / "c", 1)
    try:
        yield cluster.start()
    finally:
        cluster.stop()


def test_hostile_inputs_on_every_port_leave_nothing_behind(one: Cluster) -> None:
    siege, before, after = besiege(one, INPUTS)
    assert siege.sent.total() > INPUTS * 0.9 and siege.sent.keys() == SHARES.keys()
    assert siege.cut["session"] + siege.unanswered["session"] < siege.sent["session"] // 100, "hardly any was heard"
    assert not grown(before, after)
    log = one.folder.with_suffix(".log").read_text() + "".join(file.read_text() for file in one.folder.glob("*.log"))
    assert "Traceback" not in log, log[log.index("Traceback") - 500 :][:3000]

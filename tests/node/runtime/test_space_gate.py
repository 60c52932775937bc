"""The stages of a disk whose reserve runs out."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftmft.coordination.shortage import Shortage, of_cluster
from raftmft.core import commands as c
from raftmft.node.runtime.reserve_keeper import ReserveKeeper, judge
from raftmft.node.runtime.space_gate import LOGIN_BURST, LOGIN_EVERY_S, NO_SPACE, SpaceGate
from raftmft.node.services.failure_limits import COUNT_S, Failed, FailureLimiter

pytestmark = pytest.mark.slow


def test_the_shortage_thresholds_have_hysteresis():
    shortage = Shortage.NONE
    assert [shortage := judge(floors, shortage) for floors in (4.1, 3.9, 2.9, 3.2, 4.1, 4.6)] == [0, 1, 2, 2, 1, 0]


async def test_a_wal_that_cannot_be_truncated_does_not_hide_a_shortage(tmp_path):
    floor = 1024
    (tmp_path / "state.db-wal").write_bytes(bytes(6 * floor))
    checkpointer = SimpleNamespace(
        truncates_wal=True, checkpoint=SimpleNamespace(size_bytes=0, index=0), machine=SimpleNamespace(applied=1)
    )
    keeper = ReserveKeeper(
        SimpleNamespace(path=tmp_path, chunks=tmp_path, state=tmp_path / "state.db"),
        SimpleNamespace(compaction=SimpleNamespace()),
        checkpointer,
        None,
        None,
        None,
    )
    keeper._measured(int(2.5 * floor), floor)
    assert keeper.shortage is Shortage.SEVERE


def test_a_member_without_space_restricts_clients_only_if_the_majority_needs_it():
    assert [of_cluster(reachable, 3) for reachable in ([0, 2, 0], [0, 2], [2, 0, 1], [9, 9], [])] == [0, 2, 1, 2, 0]


def test_a_polling_client_is_limited_and_others_can_still_log_in_and_delete():
    def logs_in(address, now_s):
        return gate.refusal(c.Login("n1", 1, "ann", address, "password", 1, None, 0), now_s) is None

    gate = SpaceGate()
    gate.shortage = Shortage.CRITICAL
    assert sum(logs_in(f"192.0.2.1:{port}", 0) for port in range(1000)) == LOGIN_BURST
    assert logs_in("192.0.2.2:1", 0) and logs_in("192.0.2.1:1", LOGIN_EVERY_S)
    assert gate.refusal(c.OpenRead(1, (b"file",)), 0) is NO_SPACE
    assert gate.refusal(c.Remove(1, (b"file",)), 0) is None


def test_any_number_of_failures_becomes_one_count():
    limiter = FailureLimiter()
    limiter.only_counts = True
    for session in range(1000):
        limiter.add(Failed("kind", "reason", "", "ann", "", session, ()), 0)
    limiter.release_due(COUNT_S)
    assert [failed.times for failed in limiter.ready] == [1000]

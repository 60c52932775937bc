"""The callback forms of proposals and read barriers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
import trio.testing

from raftmft.core.commands import Envelope, NoOp
from raftmft.core.outcome import Outcome
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown
from raftmft.raft.driver import RaftDriver
from raftmft.raft.messages import AppendEntries, decode
from tests.support.raft.cluster import LiveCluster, quick_disk, until  # noqa: F401
from tests.support.virtual_time import virtual_time  # noqa: F401

COMMAND = Envelope(NoOp(b"x"))


@pytest.fixture
async def cluster(tmp_path: Path, nursery: trio.Nursery) -> AsyncIterator[LiveCluster]:
    cluster = LiveCluster(nursery, tmp_path)
    await cluster.start()
    yield cluster
    await cluster.stop()


async def leading(cluster: LiveCluster) -> RaftDriver:
    driver = (await cluster.leader()).driver
    assert driver
    await driver.propose(COMMAND, timeout_s=5)
    await trio.testing.wait_all_tasks_blocked()
    return driver


async def test_the_proposals_of_a_batch_share_the_round_that_flush_runs(cluster: LiveCluster) -> None:
    driver = await leading(cluster)
    sent = list[object]()
    results = list[object]()
    await until(lambda: driver._syncing is None)
    cluster.drop = lambda source, target, body: bool(sent.append(decode(body)))
    driver._poller.in_batch = True
    driver.submit(COMMAND, 5, results.append)
    driver.submit(COMMAND, 5, results.append)
    assert not sent and not driver._wake.is_set()
    driver._poller.in_batch = False
    driver.flush()
    assert {len(message.entries) for message in sent if isinstance(message, AppendEntries)} == {2}
    await until(lambda: len(results) == 2)
    assert all(isinstance(result, Outcome) and result.ok for result in results)


async def test_a_callback_may_call_the_driver_and_may_fail(
    cluster: LiveCluster, caplog: pytest.LogCaptureFixture
) -> None:
    driver = await leading(cluster)
    results = list[object]()

    def again(_: object) -> None:
        driver.read_then(5, results.append)
        driver.submit(COMMAND, 5, results.append)
        driver.flush()
        raise ValueError("a defect of the caller")

    driver.submit(COMMAND, 5, again)
    await until(lambda: len(results) == 2)
    assert {type(result) for result in results} == {int, Outcome}
    assert not driver.has_failed and "a defect of the caller" in caplog.text


async def test_every_callback_is_called_once_when_the_node_stops(cluster: LiveCluster) -> None:
    driver = await leading(cluster)
    results = list[object]()
    host = await cluster.leader()
    cluster.cut = {host.name}
    driver.submit(COMMAND, 5, results.append)
    driver.read_then(5, results.append)
    await host.stop()
    driver.submit(COMMAND, 5, results.append)
    driver.read_then(5, results.append)
    assert [type(result) for result in results] == [NoQuorum, OutcomeUnknown, NotApplied, NotApplied]

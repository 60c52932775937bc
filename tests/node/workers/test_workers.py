"""Session workers as the node sees them."""

from __future__ import annotations

import socket
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.errors import RaftmftError
from raftmft.node.workers.workers import Worker, Workers
from raftmft.wire.worker.handover import NewLogFile
from raftmft.wire.worker.message import WorkerMessage

pytestmark = pytest.mark.slow


async def never(*_: Any) -> None:
    raise AssertionError("it is not asked")


async def test_a_stop_is_clean_though_a_worker_is_not_ready_yet() -> None:
    asked = []

    class Link:
        def __init__(self, refusal: str) -> None:
            self.refusal = refusal

        async def request(self, message: WorkerMessage) -> None:
            asked.append(message.NAME)
            if self.refusal:
                raise RaftmftError(self.refusal)

    workers = Workers(2, never, never, lambda starts: f"w{starts}", ())
    for number, refusal in enumerate(("the worker is not ready", "")):
        workers.live[number] = SimpleNamespace(link=Link(refusal))  # type: ignore[assignment]
    await workers.drain(20)
    assert asked == ["drain", "drain"]


async def test_traffic_totals_survive_worker_restarts() -> None:
    seen: list[tuple[int, int]] = []

    def handle(worker: Worker, *_: object) -> None:
        seen.append(workers.moved)
        worker.bytes_in = 1000
        worker.bytes_out = 10
        seen.append(workers.moved)
        worker.process.kill()

    async def gone(_: Worker) -> None:
        seen.append(workers.moved)
        if len(seen) == 6:
            nursery.cancel_scope.cancel()

    workers = Workers(1, handle, gone, lambda starts: f"w{starts}", ())
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(workers.run)
    assert seen == [(0, 0), (1000, 10), (1000, 10), (1000, 10), (2000, 20), (2000, 20)]


async def test_hand_overs_do_not_wait_for_each_other_on_a_busy_node() -> None:
    """They would time out in a rush, although the worker is reading."""
    here, there = trio.socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    worker = Worker(0, "w", None, None, here)
    with here, there:
        with trio.testing.assert_no_checkpoints():
            await worker.pass_file(NewLogFile(), 2)
        assert await there.recv(100)

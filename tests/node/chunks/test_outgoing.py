"""The node has workers send chunks, and sends one itself only to a member that it hears and the worker cannot reach."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftmft.cluster.put_state import Demand
from raftmft.cluster.replicator import Replicator
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.node.chunks.outgoing import OutgoingCopies, WorkerChunk
from raftmft.wire.worker.copies import ChunksSent, ReleaseChunk, SendChunk
from tests.support.node.serving import responded

ID = bytes(32)


class Sender:
    """The member "a" and its worker, which holds chunk 7 for the owners "b" and "c"."""

    def __init__(self) -> None:
        self.name = "w"
        self.link = self
        self.is_gone = False
        self.told = []
        self.sent_by_node = []
        self.heard = {"b", "c"}
        self.copies = OutgoingCopies(self.chain, self.heard.__contains__, None)
        self.replicator = Replicator("a", self.chain, lambda _: True, self.heard.__contains__, lambda _: "bc")
        self.notify = self.told.append

    async def request(self, _: Any) -> bytes:
        if self.is_gone:
            raise trio.BrokenResourceError
        return b"data"

    async def chain(self, members: Any, _: bytes, data: bytes, on_result: Any) -> None:
        for member in members:
            self.sent_by_node.append((member, data))
            on_result(member, "")

    def submit(self, reply: Any) -> None:
        chunk = WorkerChunk(self.copies, self, ID, 7, CHUNK_SIZE)
        self.replicator.begin_put(chunk, "bc", Demand(lambda: 1), reply, lambda: reply.send(None))

    async def report(self, results: Any = (), failures: Any = ()) -> None:
        self.copies.sent(self, ChunksSent(results, failures))
        await wait_all_tasks_blocked()


@pytest.mark.parametrize("ending", ["stored", "no data connection", "member down", "worker gone"])
async def test_a_held_chunk_is_released_after_its_last_copy(ending: str, mock_clock: Any) -> None:
    one = Sender()
    async with trio.open_nursery() as nursery:
        await nursery.start(one.replicator.run)
        nursery.start_soon(responded, one.submit)
        await wait_all_tasks_blocked()
        await one.report([(0, "b", "")])
        await one.report([(0, "c", "not forwarded")])
        assert one.told == [SendChunk(0, ID, 7, ["b", "c"]), SendChunk(1, ID, 7, ["c"])] and one.copies.in_flight_bytes
        if ending == "member down":
            one.heard.remove("c")
        if ending == "worker gone":
            one.is_gone = True
            one.copies.forget(one)
            await wait_all_tasks_blocked()
        else:
            await (one.report([(1, "c", "")]) if ending == "stored" else one.report(failures=[(1, "no connection")]))
        assert one.told[2:] == [ReleaseChunk(7)] and not one.copies.in_flight_bytes
        assert one.sent_by_node == ([("c", b"data")] if ending == "no data connection" else [])
        assert one.replicator.owed == (ending in ("member down", "worker gone"))
        nursery.cancel_scope.cancel()

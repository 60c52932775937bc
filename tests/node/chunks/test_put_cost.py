"""A put that goes as planned needs no task or timer of its own, and any other put still gets one in time."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftmft.cluster.bulk import MAX_IN_FLIGHT_BYTES
from raftmft.cluster.replicator import CHAIN_PATIENCE_S, MAX_BACKGROUND_BYTES, RETRY_S, NotEnoughHolders, Replicator
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.members.placement import StorageMember
from raftmft.errors import OutcomeUnknown, RaftmftError
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.outgoing import OutgoingCopies
from raftmft.node.workers.responder import Responder
from raftmft.wire.link import Call
from raftmft.wire.worker.chunks import PutChunk
from raftmft.wire.worker.copies import ChunksSent, SendChunk
from tests.support.node.layouts import fixed_policy


class Member(trio.abc.Instrument):
    """The member "a" of three, with its worker and that worker's link. It counts the tasks of the process."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.name = "w"
        self.link = self
        self.is_gone = False
        self.orders = list[SendChunk]()
        self.notify = self.orders.append
        self.start_task = nursery.start_soon
        self.tasks = 0
        self._numbers = count()
        unused: Any = None
        store: Any = SimpleNamespace(check=lambda *_: None, index=SimpleNamespace(add=lambda *_: None))
        self.replicator = Replicator("a", unused, lambda _: True, lambda _: True, lambda _: "abc")
        self.outgoing = OutgoingCopies(unused, lambda _: False, unused)
        self.chunks = Chunks(
            "a",
            store,
            self.replicator,
            unused,
            unused,
            lambda: [StorageMember(member, 1) for member in "abc"],
            lambda: 3,
            SimpleNamespace(epoch=lambda: 7),
            fixed_policy(lambda: 2),
            unused,
            InUse(lambda _: True, lambda *_: True, unused),
            self.outgoing,
        )
        self.chunks.begin(1, self, 7)

    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        self.tasks += 1

    def answer(self, reply: Responder[None]) -> None:
        """The tests read the responder."""

    def put(self) -> Responder[None]:
        """Reports a chunk. All have the same id, and therefore the same chain."""
        reply = Responder[None](self, Call(1, "chunk.put", None, "", {}))
        self.chunks.put(self, PutChunk(1, bytes(32), "w-1", next(self._numbers) * CHUNK_SIZE, CHUNK_SIZE), reply)
        return reply

    def stored(self, order: int, position: int) -> None:
        """Reports that the member at this position of an order's chain has stored its copy."""
        self.outgoing.sent(self, ChunksSent([(order, self.orders[order].members[position], "")], []))


@pytest.fixture
async def member(nursery: trio.Nursery) -> AsyncIterator[Member]:
    member = Member(nursery)
    member.running = trio.CancelScope()

    async def run(task_status: trio.TaskStatus[None]) -> None:
        with member.running:
            await member.replicator.run(task_status=task_status)

    await nursery.start(run)
    trio.lowlevel.add_instrument(member)
    yield member
    trio.lowlevel.remove_instrument(member)


async def test_a_hundred_puts_share_one_task_and_end_with_the_write_quorum(member: Member, autojump_clock: Any) -> None:
    for order in range(100):
        reply = member.put()
        assert len(member.orders) == order + 1
        await trio.sleep(RETRY_S / 1000)
        assert not reply.is_over
        member.stored(order, 0)
        assert reply.is_over and reply.error is None
        member.stored(order, 1)
    member.chunks.check_all_held(1)
    assert member.tasks == 1 and not member.outgoing.in_flight_bytes


async def test_each_late_put_bypasses_a_silent_member_after_its_own_patience(
    member: Member, autojump_clock: Any
) -> None:
    replies = [member.put()]
    await trio.sleep(RETRY_S / 2)
    replies.append(member.put())
    await trio.sleep(CHAIN_PATIENCE_S - RETRY_S * 3 / 4)
    for order, reply in enumerate(replies, 2):
        assert len(member.orders) == order
        await trio.sleep(RETRY_S / 2)
        assert member.orders[order].members == member.orders[0].members[1:]
        member.stored(order, 0)
        await wait_all_tasks_blocked()
        assert reply.is_over and reply.error is None


async def test_a_failed_order_is_replaced_without_a_pause(member: Member, autojump_clock: Any) -> None:
    reply = member.put()
    member.outgoing.sent(member, ChunksSent([], [(0, "no connection")]))
    await wait_all_tasks_blocked()
    member.stored(1, 0)
    await wait_all_tasks_blocked()
    assert reply.is_over and reply.error is None and trio.current_time() == 0


async def test_a_full_backlog_delays_the_reply_until_it_shrinks(member: Member, autojump_clock: Any) -> None:
    for order in range(MAX_BACKGROUND_BYTES // CHUNK_SIZE + 1):
        reply = member.put()
        member.stored(order, 0)
    await wait_all_tasks_blocked()
    assert not reply.is_over
    member.stored(0, 1)
    await wait_all_tasks_blocked()
    assert reply.is_over and reply.error is None and not member.replicator.owed


async def test_an_order_waits_for_its_budget(member: Member, autojump_clock: Any) -> None:
    fitting = MAX_IN_FLIGHT_BYTES // CHUNK_SIZE - 1
    for _ in range(fitting + 1):
        member.put()
    await wait_all_tasks_blocked()
    assert len(member.orders) == fitting
    member.stored(0, 0)
    await wait_all_tasks_blocked()
    assert len(member.orders) == fitting + 1


async def test_an_abandoned_put_fails_its_upload_and_orders_nothing_more(member: Member, autojump_clock: Any) -> None:
    member.put().fail(OutcomeUnknown("the link has ended"))
    await trio.sleep(2 * CHAIN_PATIENCE_S)
    assert len(member.orders) == 1
    with pytest.raises(RaftmftError, match="the link has ended"):
        member.chunks.check_all_held(1)


async def test_a_watched_put_fails_when_the_member_stops(member: Member, autojump_clock: Any) -> None:
    reply = member.put()
    member.running.cancel()
    await trio.sleep(2 * RETRY_S)
    assert isinstance(reply.error, NotEnoughHolders)

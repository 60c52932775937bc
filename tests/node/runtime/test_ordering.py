"""The node proposes a client's overlapping changes in order, and the state machine applies them only in order."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.outcome import Code
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.ordering import RequestOrder
from raftmft.node.workers.responder import Responder
from raftmft.raft import stamped
from raftmft.wire.link import Call
from tests.support.core.machine_world import World, path

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]


class Node:
    """A real epoch and state machine. The test decides when each proposal is applied."""

    async def start(self) -> Node:
        self.world, self.order, self.proposals, self.results = World(":memory:"), RequestOrder(), [], {}
        self.world.rise(CURRENT.newest)
        self.world.user()
        self.epoch = Epoch(self, "id-n1", lambda: CURRENT.newest)
        await self.epoch.begin()
        self.session = self.world.login()
        return self

    async def propose(self, envelope, timeout_s):
        return self.world.apply(envelope.command)

    def submit(self, envelope, timeout_s, done):
        entry = stamped.command_of(envelope, 0)
        assert stamped.is_routine(entry)
        self.proposals.append((stamped.envelope_of(entry), done))

    def mkdir(self, number: int, name: str, *step) -> None:
        def answer(reply):
            self.results[number] = reply.error and reply.error.code

        command = c.Mkdir(self.session, path(name), None)
        reply = Responder(SimpleNamespace(answer=answer), Call(number, "fs.mkdir", None, "", {}))
        self.order.add(
            number, number - 1, partial(reply.start_at, lambda _: reply.after_commit(self.epoch, command, *step))
        )

    def apply(self, *positions: int) -> None:
        for position in positions:
            sent, done = self.proposals[position]
            done(self.world.apply(sent.command, identity=sent.id, acked_below=sent.acked_below, after=sent.after))


@pytest.mark.parametrize(
    ("first", "log", "results"),
    [
        ("a", (0, 1, 2), [None, None, None]),
        ("a", (1, 0, 2), [None, Code.OUT_OF_ORDER, Code.OUT_OF_ORDER]),
        ("missing/a", (0, 1, 2), [Code.NOT_FOUND, None, None]),
        ("a" * 300, (0, 1, 2), [Code.NAME_TOO_LONG, Code.OUT_OF_ORDER, Code.OUT_OF_ORDER]),
    ],
    ids=["in order", "overtaken", "final refusal", "other refusal"],
)
async def test_a_change_is_applied_only_after_the_final_result_of_its_predecessor(first, log, results):
    node = await Node().start()
    for number, name in enumerate((first, "b", "b/c"), 1):
        node.mkdir(number, name)
    assert len(node.proposals) == 3
    node.apply(*log)
    assert [node.results[number] for number in (1, 2, 3)] == results
    assert node.world.replayed().digest() == node.world.machine.digest()


async def test_a_change_may_arrive_between_the_outcome_and_the_reply_of_its_predecessor():
    node = await Node().start()
    node.mkdir(1, "a", lambda _: None)
    node.apply(0)
    node.mkdir(2, "a/b")
    node.apply(1)
    assert node.results == {2: None}


async def test_a_change_that_arrives_before_its_predecessor_is_not_proposed():
    node = await Node().start()
    node.mkdir(2, "a")
    assert (node.results, node.proposals) == ({2: Code.OUT_OF_ORDER}, [])


async def test_a_failure_propagates_through_a_long_queue_of_dependent_changes():
    node = await Node().start()
    first = []
    node.order.add(1, 0, first.append)
    for number in range(2, 502):
        node.mkdir(number, "a")
    first[0].ended(LookupError())
    assert list(node.results.values()) == [Code.OUT_OF_ORDER] * 500

"""One replica whose messages and time a test controls."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest

from raftmft.core.commands import Envelope, NoOp, UserAdd
from raftmft.raft import patches, stamped
from raftmft.raft.engine import CANDIDATE, LEADER
from raftmft.raft.journal import Journal
from raftmft.raft.messages import (
    AppendEntries,
    AppendReply,
    ForwardedCommands,
    LogEntry,
    PreVote,
    PreVoteReply,
    RaftMessage,
    Vote,
    decode,
    encode,
)
from raftmft.raft.proposals import Proposal
from raftmft.raft.replica import Replica
from raftmft.wire.commands import encode_envelope
from tests.sim.disk import SimDisk
from tests.sim.machine import MemoryMachine

IDS = ["a", "b", "c"]
NO_OPS: list[LogEntry] = [(b"\x01", index, 1) for index in range(2, 12)]
Sent = list[tuple[str, RaftMessage]]
ROUTINE = Envelope(NoOp(b"file traffic"))
URGENT = Envelope(UserAdd("alice"))


class Bench:
    """One replica, messages by hand, time by hand."""

    def __init__(
        self, me: str = "b", ids: list[str] = IDS, disk: SimDisk | None = None, machine: MemoryMachine | None = None
    ) -> None:
        self.disk = disk or SimDisk()
        self.now = 1000.0
        self.machine = machine or MemoryMachine()
        self.ids = ids
        self.me = me

    def start(self) -> Bench:
        self.replica = Replica(
            self.me, self.ids, Journal("j", disk=self.disk), self.machine, rng=Random(1), wall_ms=lambda: 5
        )
        for other in self.ids:
            if other != self.me:
                self.replica.connected(other)
        self.replica.engine._last_tick = self.now
        return self

    @property
    def engine(self):  # type: ignore[no-untyped-def]
        return self.replica.engine

    def tell(self, member: str, message: RaftMessage) -> list[tuple[str, RaftMessage]]:
        self.replica.receive(member, encode(message))
        return self.flush()

    def flush(self) -> list[tuple[str, RaftMessage]]:
        """What leaves, with the disk in between."""
        work = self.replica.collect()
        if work.batch is not None:
            self.replica.persist(work.batch)
            self.replica.persisted(work.batch)
        return [(out.member, decode(out.body)) for out in (*work.early, *work.late)]

    def tick(self, seconds: float = 0.02) -> list[tuple[str, RaftMessage]]:
        """Time passes in ticks; returns what the last of them sent."""
        end = self.now + seconds
        sent: list[tuple[str, RaftMessage]] = []
        while self.now < end - 1e-9:
            self.now += 0.02
            self.replica.tick()
            sent = self.flush()
        return sent

    def ask(self) -> PreVote:
        """Time passes until it asks for pre-votes."""
        while True:
            questions = [m for _, m in self.tick() if isinstance(m, PreVote)]
            if questions:
                return questions[0]

    def stand(self) -> list[tuple[str, RaftMessage]]:
        """It hears no leader, asks, gets its pre-votes and is a candidate; what that sent."""
        question = self.ask()
        for other in self.engine.configuration.voters:
            if other != self.me:
                self.tell(other, PreVoteReply(question.term, question.round, True))
        sent = self.tick()
        assert self.engine.state() == CANDIDATE
        return sent

    def lead(self) -> Bench:
        """Makes it the leader of a term, its no-op committed."""
        self.stand()
        voters = [other for other in self.ids if other != self.me][: len(self.ids) // 2]
        for voter in voters:
            self.tell(voter, Vote(self.engine.term()))
        assert self.engine.state() == LEADER
        for voter in voters:
            self.acknowledge(voter)
        self.tick()
        assert self.engine.commit_index() == self.replica.journal.last_index
        return self

    def acknowledge(self, member: str) -> None:
        last = self.replica.journal.last_index
        self.tell(member, AppendReply(self.engine.term(), True, last, last + 1))

    def propose(self, text: bytes = b"x") -> Proposal:
        proposal = Proposal(encode_envelope(Envelope(NoOp(text))), self.now + 5, lambda: None)
        self.replica.propose(proposal)
        return proposal


@pytest.fixture
def routine_no_ops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stamped, "ROUTINE", stamped.prefixes([NoOp]))


@pytest.fixture
def leader(routine_no_ops: None) -> Iterator[Bench]:
    """b leads five and has just sent heartbeats. The others have its whole log, and e and d answer most quickly."""
    bench = Bench(ids=list("abcde"))
    with patches.use_clock(lambda: bench.now):
        bench.start().lead()
        for member, latency_s in (("a", 0.004), ("c", 0.02), ("d", 0.002), ("e", 0.001)):
            bench.acknowledge(member)
            bench.engine.progress[member].latency_s = latency_s
        bench.tick()
        while not bench.tick():
            pass
        yield bench


def step(bench: Bench, envelope: Envelope | None = None) -> Sent:
    """Runs a round between two ticks, with a new proposal if one is given."""
    if envelope is not None:
        bench.replica.propose(Proposal(encode_envelope(envelope), bench.now + 5, lambda: None))
    bench.replica.step()
    return bench.flush()


def with_entries(sent: Sent) -> str:
    return "".join(member for member, message in sent if isinstance(message, AppendEntries) and message.entries)


def forward(bench: Bench, member: str) -> Sent:
    bench.tell(member, ForwardedCommands(bench.engine.term(), 1, [(1, encode_envelope(ROUTINE))]))
    return step(bench)

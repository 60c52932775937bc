"""Decides whether two members may exchange Raft messages, from their histories (cluster/DESIGN.md).

Raft assumes that a disk never forgets what it has synced. A reverted or cloned virtual machine breaks that assumption
while its files and certificate stay valid. Every finding here rests on something that cannot happen otherwise:

- A member records each *run* durably before it connects, so its list has every run that another member has seen.
- A durable term never decreases, and a committed entry on a disk is never truncated. What a member had during one run,
  it therefore had at the start of the next.
- Entries at one index are equal if both are committed, or if they have the same term.

The module has no clock, randomness, network or files of its own, so the simulation runs the same code as the node.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from blake3 import blake3

from raftmft.core.members import timeline
from raftmft.errors import CorruptFile
from raftmft.raft.journal import Journal
from raftmft.raft.replica import Replica
from raftmft.wire.history import (
    ID_BYTES,
    MAX_RUNS,
    EntrySample,
    Finding,
    HistoryAccount,
    HistoryVerdict,
    LogPosition,
    Run,
)

COMMITTED_SAMPLES = 3
"""One is not enough, because no-ops and configurations have no timestamp and can be equal in two histories."""


class HistoryStanding(Enum):
    """What a member has learned about itself. Only an INTACT member opens peer links."""

    INTACT = "intact"
    REVERTED = "reverted"
    REJOINING = "rejoining"
    CLONE = "clone"


class GreetingAction(Enum):
    """What one side does after a greeting. All but LINK close the connection."""

    LINK = auto()
    RETRY = auto()
    REFUSE_CLONE = auto()
    REFUSE_REVERTED = auto()
    REPORT_FORK = auto()
    ISOLATE = auto()
    REJOIN = auto()
    EXIT = auto()


class Sighting(NamedTuple):
    """Another member's latest known run, and the term and committed entry that were on its disk during that run."""

    run: Run
    position: LogPosition


@dataclass(slots=True)
class HistoryRecord:
    """What a member stores about its own history and that of the others."""

    runs: tuple[Run, ...] = ()
    sightings: dict[str, Sighting] = field(default_factory=dict)
    standing: HistoryStanding = HistoryStanding.INTACT

    def begin_run(self, run_id: bytes, journal: Journal) -> None:
        """Adds a run with a random id. The record must be durable before the member connects to another."""
        origin = self.runs[-1].origin if self.runs else run_id
        number = self.runs[-1].number + 1 if self.runs else 1
        run = Run(origin, number, id=run_id, term=journal.getCurrentTerm(), entry=journal.last_index)
        self.runs = (*self.runs, run)[-MAX_RUNS:]


def has_gone_back(account: HistoryAccount, seen: Sighting) -> bool:
    """Returns whether the member lacks something that it had when it was seen, which must be before its account."""
    runs = account.runs
    oldest = runs[0]
    if seen.run in runs:
        later = runs[runs.index(seen.run) + 1 :]
    elif seen.run.origin == oldest.origin and seen.run.number >= oldest.number:
        return True  # the member has forgotten a run that its record would still list
    else:  # the run is too old to be listed, or the member has begun a new record
        later = runs
    reached = LogPosition(later[0].term, later[0].entry) if later else LogPosition(account.term, account.last)
    return reached.term < seen.position.term or reached.entry < seen.position.entry


def decide(mine: Finding, theirs: HistoryVerdict, *, has_quorum: bool) -> GreetingAction:
    """Combines this member's finding about a peer with the peer's verdict on this member."""
    finding = max(mine, theirs.finding)
    if finding is Finding.CLONE:
        if mine is Finding.CLONE:
            return GreetingAction.REFUSE_CLONE
        return (
            GreetingAction.RETRY if has_quorum else GreetingAction.EXIT
        )  # of two copies, the one that the leader knows stays
    if finding in (Finding.FORKED, Finding.MISMATCH):
        return GreetingAction.REPORT_FORK
    if finding is Finding.UNDECIDED:
        return GreetingAction.RETRY
    if theirs.finding is Finding.REVERTED:
        return GreetingAction.REJOIN if theirs.can_readmit else GreetingAction.ISOLATE
    return GreetingAction.REFUSE_REVERTED if mine is Finding.REVERTED else GreetingAction.LINK


class ReplicaHistory:
    """Describes one replica's history, and compares others with it. `read_timeline` returns that of its state."""

    def __init__(self, replica: Replica, record: HistoryRecord, read_timeline: Callable[[], bytes]) -> None:
        self.record = record
        self._replica = replica
        self._read_timeline = read_timeline
        self._engine = replica.engine
        self._journal = replica.journal
        self._replays_to = self.position().entry  # the committed entry at the start

    def position(self) -> LogPosition:
        """Returns the term and the committed entry that are on this member's disk."""
        return LogPosition(self._engine.durable_term, min(self._engine.commit_index(), self._journal.durable_index))

    def account(self, nonce: bytes) -> HistoryAccount:
        """Returns what this member says about itself in a greeting."""
        journal = self._journal
        commit = self._engine.commit_index()
        indexes = sorted({journal.last_index, *range(commit, commit - COMMITTED_SAMPLES, -1)})
        return HistoryAccount(
            nonce=nonce,
            is_reverted=self.record.standing is not HistoryStanding.INTACT,
            term=self._engine.term(),
            base=journal.base_index,
            commit=commit,
            last=journal.last_index,
            applied=self._replica.machine.applied,
            timeline=self._read_timeline(),
            runs=self.record.runs,
            samples=tuple(filter(None, map(self._sample, indexes))),
        )

    def judge(self, account: HistoryAccount, seen: Sighting | None) -> Finding:
        """Compares a peer's account with this log and state, and with a sighting from before the account was made."""
        commit = self._engine.commit_index()
        committed = min(commit, account.commit)
        differing = [
            (own, sample)
            for sample in account.samples
            if (own := self._sample(sample.entry)) is not None and own != sample
        ]
        if any(own.entry <= committed for own, _ in differing):
            return Finding.FORKED
        if committed - COMMITTED_SAMPLES < max(self._journal.base_index, account.base):
            # One side may have compacted the sampled entries, so the timelines of the states are compared too.
            applied = self._replica.machine.applied
            if timeline.differ(self._read_timeline(), account.timeline, min(applied, account.applied)):
                return Finding.FORKED
            if self._engine.applied() < min(self._replays_to, committed):
                return Finding.UNDECIDED  # after a crash, the timeline is incomplete until the log is applied again
        if account.is_reverted or (seen is not None and has_gone_back(account, seen)):
            return Finding.REVERTED
        return Finding.MISMATCH if any(own.term == sample.term for own, sample in differing) else Finding.CONSISTENT

    def can_readmit(self, member: str) -> bool:
        """Returns whether this member has a leader, and peer links to a majority of the voters apart from `member`."""
        engine = self._engine
        voters = engine.configuration.voters
        present = sum(voter == engine.member or engine.connected_to(voter) for voter in voters if voter != member)
        return engine.has_quorum() and engine.leader() != member and 2 * present > len(voters)

    def accept(self, member: str, run: Run) -> None:
        """Records the run with which a peer link is opened."""
        seen = self.record.sightings.get(member)
        self.record.sightings[member] = Sighting(run, seen.position if seen else LogPosition(0, 0))

    def advance(self, member: str, position: LogPosition) -> None:
        """Records a position of a member that is linked in its accepted run."""
        run, known = self.record.sightings[member]
        self.record.sightings[member] = Sighting(
            run, LogPosition(max(known.term, position.term), max(known.entry, position.entry))
        )

    def observe(self, member: str) -> None:
        """Like `advance`, with what Raft's messages have shown. A leader has every committed entry on its disk."""
        engine = self._engine
        if (progress := engine.progress.get(member)) is not None and progress.match:
            self.advance(member, LogPosition(engine.term(), min(progress.match, engine.commit_index())))
        elif engine.leader() == member:
            self.advance(member, LogPosition(engine.term(), engine.commit_index()))

    def _sample(self, index: int) -> EntrySample | None:
        if not self._journal.base_index < index <= self._journal.last_index:
            return None
        try:
            command, _, term = self._journal.slice(index, index)[0]
        except CorruptFile:
            return None  # damage says nothing about the history, and the scrub reports it
        return EntrySample(index, term, blake3(command).digest(ID_BYTES))

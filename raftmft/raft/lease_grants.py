"""The leader's side of read leases: it grants them, and commits only what their holders have (DESIGN.md).

The leader renews all leases in *rounds*. It sends a LeaseCall, and every member replies with a LeaseRequest, which also
confirms the term. Once a majority has replied, no other leader can have been elected before the round began. The leader
then takes its own lease and grants the others. None of them runs beyond `lease_s` after the beginning of the round, so
all have expired `lease_s` after the next election.

`Engine.holders` maps each member that may hold a lease to the time after which it certainly holds none.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from raftmft.raft.base import LEADER
from raftmft.raft.engine import Engine
from raftmft.raft.leases import MAX_BACKLOG, ReadLease, commands_after
from raftmft.raft.messages import LeaseCall, LeaseGrant, LeaseRequest

CLOCK_MARGIN = 1.1
"""The leader waits this much longer than a lease lasts, because its clock may run faster than the holder's."""
ROUNDS_PER_LEASE = 4
SUSPENSION_LEASES = 5
"""A holder that has delayed commits for a whole round gets no lease for this many times `lease_s`."""
UNREACHABLE_HOLDER = ""
"""A holder that this leader cannot reach, so that its lease has to expire."""


@dataclass(slots=True)
class _Round:
    """One round of renewals. `required` is the index that a member must have acknowledged to get a lease."""

    number: int
    began_s: float
    required: int
    nonces: dict[str, int] = field(default_factory=dict)
    is_confirmed: bool = False


class LeaseGrants:
    """Runs the rounds while this member is the leader. `lease` is this member's own, and provides host and clock."""

    def __init__(self, engine: Engine, lease: ReadLease) -> None:
        self._engine = engine
        self._lease = lease
        self._round: _Round | None = None
        self._replicated = 0  # the highest index that a majority has, whether or not the holders have it
        self._required_next = 0
        self._suspended_until_s: dict[str, float] = {}
        engine.on_elected = self._inherit_leases
        engine.limit_commit = self._limit_commit

    # --- committing --------------------------------------------------------------------------------------------------
    def _limit_commit(self, index: int) -> int:
        """Returns the highest index up to `index`, which a majority has, that all holders have as well."""
        self._replicated = index
        progress = self._engine.progress
        for member in self._engine.holders:
            index = min(index, progress[member].match if member in progress else 0)
        return index

    def _inherit_leases(self) -> None:
        """Treats every other member as a holder, because this new leader does not know what its predecessor granted."""
        engine = self._engine
        self._round = None
        self._replicated = 0
        self._required_next = 0
        engine.holders.clear()
        if not self._may_have_leases():
            return
        holders = list(engine.progress)
        configurations = engine.journal.configurations
        if configurations and configurations[-1][0] > engine.commit_index():
            # A member that is being removed keeps its lease until the removal is committed.
            holders.append(UNREACHABLE_HOLDER)
        engine.holders.update(dict.fromkeys(holders, self._lease.clock() + engine.timing.lease_s * CLOCK_MARGIN))

    def _may_have_leases(self) -> bool:
        """Whether leases are on in the applied state, or may be on after any later entry of the log."""
        engine = self._engine
        host = self._lease.host
        if host is None:
            return False
        applied = engine.applied()
        last = engine.journal.last_index
        if host.is_enabled() or last - applied > MAX_BACKLOG:
            return True
        return any(host.may_enable(entry.envelope.command) for entry in commands_after(engine.journal, applied))

    # --- the rounds --------------------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Forgets expired leases, and begins a round if one is due. Call it about every tick_s, also during a sync."""
        engine = self._engine
        host = self._lease.host
        if host is None or engine.state() != LEADER:
            engine.holders.clear()
            return
        now_s = self._lease.clock()
        for times_s in (engine.holders, self._suspended_until_s):
            for member in [member for member, until_s in times_s.items() if until_s <= now_s]:
                del times_s[member]
        is_due = self._round is None or now_s - self._round.began_s >= engine.timing.lease_s / ROUNDS_PER_LEASE
        # Until an entry of its own term is committed, a leader does not know how much its predecessors committed.
        if is_due and host.is_enabled() and engine.journal.term_at(engine.commit_index()) == engine.term():
            self._begin_round(now_s)

    def _begin_round(self, now_s: float) -> None:
        engine = self._engine
        previous = self._round
        number = 1 if previous is None else previous.number + 1
        # A member has one round to acknowledge what a majority has.
        is_continued = previous is not None and now_s - previous.began_s < engine.timing.lease_s
        required = self._required_next if is_continued else engine.commit_index()
        self._round = _Round(number, began_s=now_s, required=required)
        self._required_next = max(self._replicated, engine.commit_index())
        call = LeaseCall(engine.term(), number)
        for member in sorted(engine.progress):
            if engine.connected_to(member):
                engine.outbox.early(member, call)
        self._confirm(self._round)

    def on_request(self, member: str, request: LeaseRequest) -> None:
        """Handles a member's reply to a call. It must be of the term in which this member is the leader."""
        round_ = self._round
        if round_ is None or request.round != round_.number or member not in self._engine.progress:
            return
        round_.nonces[member] = request.nonce
        if round_.is_confirmed:
            self._grant(round_, member)
        else:
            self._confirm(round_)

    def _confirm(self, round_: _Round) -> None:
        """Takes and grants the leases of this round if a majority of the voters has replied."""
        engine = self._engine
        voters = engine.configuration.voters
        confirming = {engine.member, *round_.nonces}.intersection(voters)
        if 2 * len(confirming) <= len(voters):
            return
        round_.is_confirmed = True
        self._lease.extend(engine.commit_index(), round_.began_s + engine.timing.lease_s)
        for member in round_.nonces:
            self._grant(round_, member)

    def _grant(self, round_: _Round, member: str) -> None:
        engine = self._engine
        now_s = self._lease.clock()
        left_s = round_.began_s + engine.timing.lease_s - now_s
        nonce = round_.nonces[member]
        if nonce and left_s > 0 and self._is_eligible(round_, member, now_s):
            engine.holders[member] = max(engine.holders.get(member, 0.0), now_s + left_s * CLOCK_MARGIN)
            grant = LeaseGrant(engine.term(), nonce, index=engine.commit_index(), duration_ms=int(left_s * 1000))
            engine.outbox.early(member, grant)

    def _is_eligible(self, round_: _Round, member: str, now_s: float) -> bool:
        """Whether the member keeps up with the majority, and the next leader will know that it is a member."""
        engine = self._engine
        host = self._lease.host
        progress = engine.progress.get(member)
        committed = engine.configuration_at(engine.commit_index())
        if host is None or not host.is_enabled() or progress is None or member in self._suspended_until_s:
            return False
        if progress.match < round_.required or member in engine.avoided:
            if member in engine.holders:
                self._suspended_until_s[member] = now_s + SUSPENSION_LEASES * engine.timing.lease_s
            return False
        if member in engine.distant:
            return False  # every commit would wait for it
        return member in committed.voters or member in committed.learners

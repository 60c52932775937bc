"""Elections: pre-votes, votes and leadership transfer. replication.py and engine.py add log replication.

A member that has not heard from a leader first runs a *pre-vote* (Ongaro's dissertation, 9.6): it asks whether the
others would vote for it in the next term. This changes no state on either side. It raises its term and becomes a
candidate only if a majority of the voters agrees within one round. A member that was partitioned for minutes, or
removed without knowing it, therefore cannot disrupt the cluster.

Timeouts expire only at ticks, so in a large cluster several members often begin a pre-vote at the same moment. They
would all win it and then split the vote. A member therefore abandons a pre-vote that it has just begun if it receives
one from a member with a longer log, or with an equal log and a lower id.

A member that has heard from its leader within `election_min_s` rejects both pre-votes and votes, and does not adopt the
candidate's term (*leader stickiness*, 4.2.3). So does a leader that a majority has answered within that time. An
election that the leader requested (TimeoutNow) is marked as such and is exempt.

A member whose term is higher than the leader's cannot win a vote either, but it answers the leader's entries with its
term. The leader then steps down, and one election brings all members to the same term. Without this, the member could
never rejoin.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from raftmft.raft import patches
from raftmft.raft.base import CANDIDATE, FOLLOWER, LEADER, BaseEngine
from raftmft.raft.messages import RANDOM_BITS, PreVote, PreVoteReply, RequestVote, TimeoutNow, Vote
from raftmft.raft.transport import RaftPeer

RECHECK_S = 0.4
"""A delayed pre-vote is considered again after a random time of up to this long."""
HEAD_START_TIMEOUTS = 3
"""An avoided member leaves an election to the others for this many times `election_max_s`."""
DISTANT_TIMEOUTS = 1.1
"""A distant member waits until the leader has been silent for this many times `election_max_s`. That does not add to
the other waits."""


@dataclass(slots=True)
class _Round:
    """One pre-vote round. Only replies with its number count, and each voter counts once."""

    number: int
    term: int
    began_at: float
    granted: set[str] = field(default_factory=set)
    won: bool = False


class Elections(BaseEngine):
    """One member's votes and candidacies."""

    _round: _Round | None = None
    _silence = (-1, 0.0)
    """Identifies the leader's current silence, by the term and `heard_leader_at`."""
    _due_since = 0.0
    """When this member's election first became due during that silence."""
    is_transfer_candidate = False
    """Whether this member's latest candidacy was requested by the leader."""
    distant: frozenset[str] = frozenset()
    """The members that should lead only if no other can, and get no lease. The node sets it."""

    # --- becoming a candidate ----------------------------------------------------------------------------------------
    def _onTick(self, timeToWait: float = 0.0) -> None:
        self._check_election_deadline()
        super()._onTick(timeToWait)

    def _check_election_deadline(self) -> None:
        """Runs before pysyncobj's tick, which starts an election once the deadline has passed. Postpones that deadline
        and starts a pre-vote, unless a pre-vote was won or is not needed.
        """
        if (
            self.state() == LEADER
            or self._SyncObj__raftElectionDeadline >= patches.monotonic()
            or not (self.is_alone or self._SyncObj__connectedNodes)
        ):
            return
        if self._delays_pre_vote():
            self._SyncObj__raftElectionDeadline = patches.monotonic() + self._rng.uniform(0.5, 1) * RECHECK_S
            return
        is_transfer = self._SyncObj__transferInProgress
        if is_transfer or self.is_alone or (self._round is not None and self._round.won):
            self._round = None
            self.is_transfer_candidate = is_transfer
            return
        self._postpone_election()
        self._round = _Round(number=self._rng.getrandbits(RANDOM_BITS), term=self.term(), began_at=patches.monotonic())
        question = PreVote(self.term(), self._round.number, *self._log_end())
        for voter in sorted(node.id for node in self._SyncObj__otherNodes):
            self.outbox.late(voter, question)

    def _delays_pre_vote(self) -> bool:
        """Whether a due pre-vote waits, because the leader may only be overloaded or another member should lead."""
        if self._SyncObj__transferInProgress or self.is_alone or self._round is not None:
            return False
        now = patches.monotonic()
        leader = self._SyncObj__raftLeader
        if leader is not None and self.connected_to(leader) and now - self.heard_leader_at < self._grace_s:
            return True
        if self.member in self.distant and now - self.heard_leader_at < DISTANT_TIMEOUTS * self.timing.election_max_s:
            return True
        silence = (self.term(), self.heard_leader_at)
        if silence != self._silence:
            self._silence = silence
            self._due_since = now
        return self.member in self.avoided and now - self._due_since < HEAD_START_TIMEOUTS * self.timing.election_max_s

    def _postpone_election(self) -> None:
        self._round = None
        super()._postpone_election()

    def _log_end(self) -> tuple[int, int]:
        """Returns the index and the term of the last entry."""
        journal = self.journal
        term = journal.term_at(journal.last_index)
        assert term is not None
        return journal.last_index, term

    # --- pre-votes ---------------------------------------------------------------------------------------------------
    def _on_pre_vote(self, node: RaftPeer, message: PreVote) -> None:
        """Replies without changing the term or the vote. Like a vote, the reply waits for the sync, because a member
        that cannot write could not vote either.
        """
        granted = message.term >= self.term() and not self._hears_leader() and self._is_up_to_date(message)
        self.outbox.late(node.id, PreVoteReply(self.term(), message.round, granted))
        if granted and self._gives_way_to(node, message):
            self._round = None

    def _gives_way_to(self, node: RaftPeer, message: PreVote) -> bool:
        """Whether a granted pre-vote takes precedence over this member's own. Only one that has just begun gives way,
        because the other member may be unable to win, for example if it receives nothing.
        """
        own = self._round
        if own is None or own.won or patches.monotonic() - own.began_at > self.timing.tick_s:
            return False
        return (message.last_index, message.last_term) != self._log_end() or node < self.member

    def _on_pre_vote_reply(self, node: RaftPeer, message: PreVoteReply) -> None:
        round_ = self._round
        if (
            not message.granted
            or round_ is None
            or round_.number != message.round
            or round_.term != self.term()
            or node not in self._SyncObj__otherNodes
        ):
            return
        round_.granted.add(node.id)
        if 2 * (1 + len(round_.granted)) > 1 + len(self._SyncObj__otherNodes):
            round_.won = True
            self._SyncObj__raftElectionDeadline = float("-inf")

    def _hears_leader(self) -> bool:
        """Whether this member is a working leader or is in contact with one, so that an election is unnecessary."""
        if self.state() == LEADER:
            return self._majority_within(self.timing.election_min_s)
        return patches.monotonic() - self.heard_leader_at < self.timing.election_min_s

    def _is_up_to_date(self, candidate: PreVote | RequestVote) -> bool:
        """Whether the candidate's log is at least as recent as this one. Only such a candidate may get a vote, so that
        every leader has all committed entries.
        """
        last_index, last_term = self._log_end()
        return (candidate.last_term, candidate.last_index) >= (last_term, last_index)

    # --- votes -------------------------------------------------------------------------------------------------------
    def _is_disruptive(self, message: RequestVote) -> bool:
        """Whether the vote request must be ignored, including its term, because of leader stickiness."""
        return not message.handed_over and message.term > self.term() and self._hears_leader()

    def _on_request_vote(self, node: RaftPeer, message: RequestVote) -> None:
        if message.term < self.term() or self.state() == LEADER:
            return
        if not message.handed_over and self._hears_leader():
            return
        if not self._is_up_to_date(message):
            return
        if self._SyncObj__votedForNodeId not in (None, node.id):
            return
        self._SyncObj__setCurrentTerm(message.term, node.id)
        self._postpone_election()
        # Sent after the sync: a member that forgot its vote in a crash could help elect a second leader in this term.
        self.outbox.late(node.id, Vote(message.term))

    def _on_vote(self, node: RaftPeer, message: Vote) -> None:
        if message.term != self.term() or self.state() != CANDIDATE or node not in self._SyncObj__otherNodes:
            return
        if self._votes_term != message.term:
            self._votes_term = message.term
            self._votes = set()
        self._votes.add(node.id)
        self._SyncObj__votesCount = 1 + len(self._votes)
        if 2 * self._SyncObj__votesCount > 1 + len(self._SyncObj__otherNodes):
            self._SyncObj__onBecomeLeader()

    def _adopt_term(self, term: int) -> None:
        """Becomes a follower in a later term, whose leader is not known yet."""
        self._SyncObj__setCurrentTerm(term, votedForNodeId=None)
        self._SyncObj__transferInProgress = False
        self._round = None
        self.heard_leader_at = float("-inf")
        self._SyncObj__setState(FOLLOWER)
        self._set_leader(None)

    def _set_leader(self, node: RaftPeer | None) -> None:
        if self._SyncObj__raftLeader != node:
            self._SyncObj__raftLeader = node
            self._SyncObj__onLeaderChanged()

    # --- leadership transfer -----------------------------------------------------------------------------------------
    def _on_timeout_now(self, node: RaftPeer, message: TimeoutNow) -> None:
        if (
            message.term == self.term()
            and self._SyncObj__raftLeader == node
            and self.member in self.configuration.voters
            and self.member not in self.avoided
        ):
            # A delayed heartbeat may still arrive, and it must not postpone this election.
            self._SyncObj__transferInProgress = True
            self._SyncObj__raftElectionDeadline = float("-inf")

    def hand_over(self, to: str | None = None) -> str | None:
        """Asks a working follower with the whole log (`to`, if given) to take over, and returns its id. Returns None if
        there is no such follower, this member is not the leader, or it still waits for its predecessor's read leases.
        """
        if self.state() != LEADER:
            return None
        if self.holders and self.journal.term_at(self.commit_index()) != self.term():
            return None  # the successor would begin the wait for earlier leases again, so nothing might ever commit
        last = self.journal.last_index
        ready = [
            member
            for member, progress in self.progress.items()
            if progress.match == last
            and member in self.configuration.voters
            and self.connected_to(member)
            and to in (None, member)
            and member not in self.avoided
        ]
        if not ready:
            return None
        near = [member for member in ready if member not in self.distant]
        successor = min(near or ready)
        # Sent before the sync: it does not depend on this disk, and a stalled disk is one reason for a transfer.
        self.outbox.early(successor, TimeoutNow(self.term()))
        return successor

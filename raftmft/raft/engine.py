"""A safe subclass of pysyncobj's SyncObj. The library keeps its elections, terms and step-down logic.

The following behavior is replaced. For each item, a test in tests/raft shows the unmodified library failing.

- Appending compares entries and truncates only from the first real conflict, never below the commit index. It commits
  and acknowledges only up to the last entry that the message verified. The library truncates on any delayed message.
- Elections use pre-votes and leader stickiness (elections.py).
- Acknowledgments and votes count only in their own term, and each voter counts once. A higher term in any message makes
  a leader or candidate step down. The library's acknowledgments carry no term.
- A leader commits when an acknowledgment arrives, and counts its own copy only once it is on disk (replication.py).
- Entries are applied in slices by replica.py, not in the tick. The library's compaction and pickling are disabled.
- Membership is the latest configuration in the log (configuration.py). The library applies changes without safeguards.
- Progress streams entries within a window. The library resends everything after each acknowledgment.
- A late tick, after the process was paused, postpones the election so that a live leader is not disrupted.
"""

from __future__ import annotations

from raftmft.raft import patches
from raftmft.raft.base import CANDIDATE, FOLLOWER, LEADER
from raftmft.raft.messages import (
    AppendEntries,
    AppendReply,
    LogEntry,
    PreVote,
    PreVoteReply,
    RaftMessage,
    RequestVote,
    SnapshotOffer,
    TimeoutNow,
    Vote,
)
from raftmft.raft.replication import Replication
from raftmft.raft.transport import RaftPeer


class Contradicted(AssertionError):
    """A leader's log differs from an entry that is committed here, so their histories have forked. The log is kept."""

    def __init__(self, index: int) -> None:
        super().__init__(f"the leader contradicts the committed entry {index}")


class Engine(Replication):
    """One member's consensus logic. It synchronously turns messages and ticks into journal records and messages."""

    _verified_term = 0
    _verified_index = 0
    """The messages of the leader of `_verified_term` have shown that the logs match up to this index."""
    _repeated_at = float("-inf")
    """When an acknowledgment was last repeated during a slow sync."""
    _acknowledged = (0, 0)
    """(term, index) of the last acknowledgment of an AppendEntries."""
    _acknowledged_at = float("-inf")

    # --- messages --------------------------------------------------------------------------------------------------
    def receive(self, member: str, message: RaftMessage) -> bool:
        """Handles a decoded message from another member. Returns False if it is invalid and was dropped.

        The sender need not be in this log's configuration, because a leader is legitimate even if this log does not
        list it yet (Ongaro's dissertation, 4.2.2). The peer links admit only the members that the state lists.
        """
        if member == self.member:
            return False
        # Pre-votes and disruptive vote requests are handled first, because they must not raise this member's term.
        if type(message) is PreVote:
            self._on_pre_vote(RaftPeer(member), message)
            return True
        if type(message) is RequestVote and self._is_disruptive(message):
            return True
        if message.term > self._SyncObj__raftCurrentTerm:
            self._adopt_term(message.term)
        if type(message) is AppendEntries:
            return self._on_append_entries(member, message)
        if type(message) is AppendReply:
            return self._on_append_reply(member, message)
        if type(message) is SnapshotOffer:
            return self._on_snapshot_offer(member, message)
        if type(message) is RequestVote:
            self._on_request_vote(RaftPeer(member), message)
        elif type(message) is Vote:
            self._on_vote(RaftPeer(member), message)
        elif type(message) is PreVoteReply:
            self._on_pre_vote_reply(RaftPeer(member), message)
        elif type(message) is TimeoutNow:
            self._on_timeout_now(RaftPeer(member), message)
        return True

    def _on_append_entries(self, member: str, message: AppendEntries) -> bool:
        journal = self.journal
        term = self.term()
        prev = message.prev_index
        if message.term < term:
            # The reply informs a deposed leader of the newer term.
            self.outbox.late(member, AppendReply(term, ok=False, prev_index=prev, next_index=prev))
            return True
        if self.state() == LEADER:
            return False
        self._on_leader_message(member)
        self._SyncObj__leaderCommitIndex = message.commit_index
        own_term = journal.term_at(prev)
        if prev < journal.base_index:
            # Entries below the base are committed, so they match. The leader continues after the commit index.
            self.outbox.late(member, AppendReply(term, ok=True, prev_index=prev, next_index=self.commit_index() + 1))
            return True
        if own_term != message.prev_term:
            hint = self._next_index_hint(prev, own_term)
            self.outbox.late(member, AppendReply(term, ok=False, prev_index=prev, next_index=hint))
            return True
        if message.entries:
            self._merge(message.entries)
        # Later entries in this log may be from a deposed leader, so they are neither committed nor acknowledged.
        verified = prev + len(message.entries)
        if self._verified_term != term or verified > self._verified_index:
            self._verified_term = term
            self._verified_index = verified
        if (commit := min(message.commit_index, verified)) > self.commit_index():
            self._set_commit(commit)
        if message.entries or self._needs_reply(term, verified):
            self._acknowledged = (term, verified)
            self._acknowledged_at = patches.monotonic()
            # Sent after the sync: an acknowledged entry must survive a power failure.
            self.outbox.late(member, AppendReply(term, ok=True, prev_index=prev, next_index=verified + 1))
        return True

    def _needs_reply(self, term: int, verified: int) -> bool:
        """Whether a message without entries needs a reply. It does not if the same was just acknowledged."""
        if self._acknowledged < (term, verified):
            return True
        return patches.monotonic() - self._acknowledged_at > self.timing.heartbeat_s / 2

    def _on_leader_message(self, member: str) -> None:
        """Records a message from the leader of the current term."""
        self.heard_leader_at = patches.monotonic()
        if not self._SyncObj__transferInProgress:
            self._postpone_election()
        if self._SyncObj__raftLeader != member:
            self._set_leader(RaftPeer(member))
        if self._SyncObj__raftState != FOLLOWER:
            self._SyncObj__setState(FOLLOWER)

    def _on_snapshot_offer(self, member: str, message: SnapshotOffer) -> bool:
        """Treats the offer as a heartbeat and stores it in `offered`. snapshotter.py fetches the snapshot."""
        journal = self.journal
        term = self.term()
        index = message.index
        if message.term < term:
            self.outbox.late(member, AppendReply(term, ok=False, prev_index=index, next_index=index))
            return True
        if self.state() == LEADER:
            return False
        self._on_leader_message(member)
        if index <= self.commit_index() or journal.term_at(index) == message.index_term:
            self.offered = None
            next_index = max(index, self.commit_index()) + 1
            self.outbox.late(member, AppendReply(term, ok=True, prev_index=index, next_index=next_index))
        else:
            self.offered = (member, message)
            # This log may be longer than the leader's, if it has a tail from an older term that is not truncated yet.
            next_index = min(index, journal.last_index + 1)
            self.outbox.late(member, AppendReply(term, ok=False, prev_index=index, next_index=next_index))
        return True

    def install(self, index: int, term: int, configured: bytes) -> bool:
        """Restarts the log after (index, term), for a snapshot that the state machine is about to load.

        Returns False and keeps the log if this member is not a follower or already has that entry.
        """
        self.offered = None
        if self.state() != FOLLOWER or index <= self.commit_index() or self.journal.term_at(index) == term:
            return False
        leader = self._SyncObj__raftLeader
        self._restart_log_after(index, term, configured)
        self._verified_term = self.term()
        self._verified_index = index
        if leader is not None:
            self.outbox.late(leader.id, AppendReply(self.term(), ok=True, prev_index=index, next_index=index + 1))
        return True

    def _merge(self, entries: list[LogEntry]) -> None:
        """Appends those of the leader's entries that this log lacks.

        It truncates only at an entry with another term, so that a delayed message never removes acknowledged entries.
        """
        journal = self.journal
        _, first_index, _ = entries[0]
        if first_index <= journal.last_index:
            matching = 0
            for _, index, term in entries:
                own_term = journal.term_at(index)
                if own_term == term:
                    matching += 1
                    continue
                if own_term is not None:
                    if index <= self.commit_index():
                        raise Contradicted(index)
                    self._truncate_from(index)
                    self._on_uncertain(index)
                break
            entries = entries[matching:]
        self.append(entries)

    def _next_index_hint(self, prev: int, own_term: int | None) -> int:
        """Returns the index that the leader should try next: the log's end, or the conflicting term's start."""
        journal = self.journal
        commit = self.commit_index()
        if own_term is None:
            return journal.last_index + 1
        if prev <= commit:
            raise Contradicted(prev)
        while prev - 1 > commit and journal.term_at(prev - 1) == own_term:
            prev -= 1
        return prev

    # --- during a slow sync ------------------------------------------------------------------------------------------
    def beat(self, syncing_s: float) -> None:
        """Does the work that needs no disk. Call it about every tick_s during a sync, when no tick may run. `syncing_s`
        is how long the sync has taken so far.

        A leader sends heartbeats and entries, and steps down if necessary. A follower repeats the acknowledgment of its
        durable entries. After `stall_s`, a leader transfers its leadership if the others form a majority without it,
        and a follower stops responding, so that a dead disk cannot block the cluster indefinitely.
        """
        stalled = syncing_s >= self.timing.stall_s
        now = patches.monotonic()
        if self.state() == LEADER:
            if not self._majority_within(max(self.timing.step_down_s, self._grace_s)):
                self._step_down()
            elif stalled and self._majority_within(self.timing.election_min_s, counts_leader=False):
                self.hand_over()
                self._step_down()
            else:
                self.replicate(heartbeat=True)
        elif not stalled and now >= self._repeated_at + self.timing.heartbeat_s:
            self._repeated_at = now
            self._repeat_acknowledgment()

    def _repeat_acknowledgment(self) -> None:
        """Answers the leader before the sync ends, which is safe only for a term and entries that are durable."""
        leader = self._SyncObj__raftLeader
        term = self._verified_term
        index = min(self._verified_index, self.journal.durable_index)
        if leader is not None and index and self._hears_leader() and term == self.term() == self.durable_term:
            self.outbox.early(leader.id, AppendReply(term, ok=True, prev_index=index, next_index=index + 1))

    # --- peer links --------------------------------------------------------------------------------------------------
    def _SyncObj__onNodeConnected(self, node: RaftPeer) -> None:
        super()._SyncObj__onNodeConnected(node)
        self._link_changed(node)

    def _SyncObj__onNodeDisconnected(self, node: RaftPeer) -> None:
        super()._SyncObj__onNodeDisconnected(node)
        self._link_changed(node)
        if node == self._SyncObj__raftLeader:
            self._on_uncertain(None)

    def _link_changed(self, node: RaftPeer) -> None:
        # The last acknowledgment may have been lost.
        self._acknowledged = (0, 0)
        self._acknowledged_at = float("-inf")
        super()._link_changed(node)


__all__ = ["CANDIDATE", "FOLLOWER", "LEADER", "Contradicted", "Engine"]

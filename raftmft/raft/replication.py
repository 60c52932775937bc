"""The leader's side of log replication: which follower is sent what and when, and the commit rule.

Most entries are *routine*: logins, logouts and the file commands of sessions (stamped.py). Only the member that
proposed one waits for it, and every other member passes a read barrier before it answers from its state. The leader
therefore sends a routine entry immediately only to

- the followers that forwarded it, and those that hold a read lease,
- *active* followers, whose sessions have just waited for the log and are likely to read next, and
- as many of the quickest voters as a majority needs in addition.

A follower that lacks entries when it reads has to sync them first. If more followers are active than a majority needs,
those with fast disks are left to do that, because it costs them little and keeps the leader's work bounded.

The others receive it with the next heartbeat, so they pay for one message and one sync per batch. A follower whose
acknowledgment is late is replaced in the next round, and in the next tick everybody is sent the entries. Likewise, a
new commit index is sent on its own only to a follower that waits for it. The others learn it with their next message.

All other entries, such as bans, options and changes of membership, are *urgent*: they and their commit are sent to
everybody immediately. Only the steps of rules wait for the end of a paced round (pacing.py), because a busy site has
one in most rounds. None of this affects safety, because Raft tolerates any delay of a message.
"""

from __future__ import annotations

from dataclasses import replace
from operator import attrgetter

from raftmft.raft import patches
from raftmft.raft.base import LEADER
from raftmft.raft.elections import Elections
from raftmft.raft.messages import MAX_BATCH_BYTES, MAX_BATCH_COUNT, AppendEntries, AppendReply, within_bytes
from raftmft.raft.progress import FollowerProgress
from raftmft.raft.stretches import LogDamaged
from raftmft.raft.transport import RaftPeer

MAX_DEFERRED_ENTRIES = 64
"""A follower is sent its batch before the next heartbeat once it lacks this many entries."""
SLACK_S = 0.005
"""A follower that is sent entries anyway replaces a quicker one in the majority if it is at most this much slower."""
FAST_S = 0.002
"""A follower whose best latency is below this may be left to catch up when it reads."""
DISTANT_S = 0.008
"""If the quickest majority has a higher latency, rounds overlap. With more than MIN_ACTIVE active followers, the
latency may be caused by load, so they do not."""
MIN_ACTIVE = 2
"""This many active followers are always sent entries immediately, so that none has to catch up in a cluster of three.
"""
SLOW_BEATS = 2
"""Heartbeats are this many times further apart for a learner that lacks nothing, and while rounds are paced."""

_MessageCache = dict[tuple[int, bool], AppendEntries]
"""The messages of one round, by (first index, with entries). Followers share them, so that each is encoded once."""


class Replication(Elections):
    """Sends entries and commit indexes as the leader, and counts the acknowledgments."""

    is_replication_due = False
    """Whether `replicate` may have something to send even if no entry is appended."""
    is_paced = False
    """Whether the followers that a commit does not need are sent nothing until `release` (pacing.py)."""
    _planned = 0
    """The followers that need the entries up to this index immediately have been chosen."""
    _ranked: tuple[FollowerProgress, ...] = ()
    """The connected voters, quickest first."""
    _quick_s = 0.0
    """The highest latency with which a follower is relied on for a majority, as long as enough others are on time."""
    _overlaps = False
    """Whether a round may begin before the last one is committed, however many voters there are."""
    _sends_to_all_until = float("-inf")

    # --- rounds ------------------------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Runs pysyncobj's tick, with its elections and heartbeats, and everything that `step` does."""
        if self.state() == LEADER:
            self._advance_commit()
            self._rank()
        super().tick()
        if self.state() == LEADER:
            self.replicate()

    def step(self) -> None:
        """Appends or forwards new commands and sends what is due. It leaves everything that is timed to `tick`."""
        if self.state() == LEADER:
            # With more than three voters, a round costs several messages. New commands therefore wait until the last
            # round is committed or the next tick, so that they share one.
            if self.followers_needed <= 1 or self._overlaps or self.commit_index() == self.journal.last_index:
                self._on_append()
            self.replicate()
        elif self.is_election_due:
            self.tick()
        else:
            self._on_append()

    def synced(self) -> None:
        """Also counts the leader's own copy of the entries that have become durable."""
        super().synced()
        if self.state() == LEADER:
            self._advance_commit()

    def hand_over(self, to: str | None = None) -> str | None:
        """Also stops deferring entries for a while, because only a follower with the whole log can take over."""
        self._sends_to_all_until = patches.monotonic() + self.timing.election_max_s
        self._make_all_due()
        return super().hand_over(to)

    def release(self) -> None:
        """Ends a paced round, so that everything that was held back is sent."""
        for progress in self.progress.values():
            progress.is_held = False
        self.is_replication_due = True
        self.outbox.release()

    # --- acknowledgments ---------------------------------------------------------------------------------------------
    def _on_append_reply(self, member: str, message: AppendReply) -> bool:
        """Handles an acknowledgment or a refusal. Returns False if no correct follower can have sent it."""
        # A reply from an earlier term is about a log that may have changed since, so it must not count toward a commit.
        if self._SyncObj__raftState != LEADER or message.term != self._SyncObj__raftCurrentTerm:
            return True
        progress = self.progress.get(member)
        last = self.journal.last_index
        if progress is None:
            return True  # the sender has been removed from the configuration
        if not message.ok and message.prev_index > last:
            return True  # a reply to a message that this member sent as the leader of an earlier term
        if message.next_index > last + 1 or message.prev_index > last:
            return False
        if not message.ok and message.prev_index == 1:
            return False  # every log begins with the same entry 1
        now = self._SyncObj__lastResponseTime[member] = patches.monotonic()
        if message.ok:
            progress.acknowledged(message.next_index - 1, now)
            if progress.match > self._SyncObj__raftCommitIndex:
                self._advance_commit()
            if progress.next <= progress.due:
                self._send_to(member, progress, {}, heartbeat=False)
        elif progress.refused(message.prev_index, hint=max(2, message.next_index)):  # entry 1 is never sent
            progress.due = last
            self._send_to(member, progress, {}, heartbeat=True)
        return True

    def _advance_commit(self) -> None:
        """Commits the last entry of this term that is on the disks of a majority, including the leader's own, and of
        all lease holders.
        """
        index = self.journal.durable_index
        if index <= self._SyncObj__raftCommitIndex:
            return
        if self.followers_needed:
            matches = sorted([self.progress[voter].match for voter in self._SyncObj__otherNodes])
            index = min(index, matches[-self.followers_needed])
        if self.holders:
            index = self.limit_commit(index)
        # A later leader could still replace an entry of an earlier term that a majority has (the Raft paper, 5.4.2).
        if index > self._SyncObj__raftCommitIndex and self.journal.term_at(index) == self.term():
            self._set_commit(index)
            self.is_replication_due = True

    # --- choosing the followers --------------------------------------------------------------------------------------
    def awaited(self, member: str, first: int, last: int) -> FollowerProgress | None:
        """Records that the follower waits for the commit of the entries at `first` and `last`, and of some between."""
        progress = self.progress.get(member)
        if progress is not None:
            progress.active_until = patches.monotonic() + self.timing.heartbeat_s
            progress.awaits(first, last)
        return progress

    def expedite(self, member: str, index: int) -> None:
        """Sends the follower what it still needs in order to apply the entry at `index`, as soon as possible."""
        progress = self.awaited(member, index, index)
        if progress is not None and progress.announced_commit < index and member in self._SyncObj__connectedNodes:
            progress.is_held = False
            self._send_to(member, progress, {}, heartbeat=False)

    def _rank(self) -> None:
        """Orders the voters by their latency, and sends to everybody if a commit is waiting for a late one."""
        now = patches.monotonic()
        connected = self._SyncObj__connectedNodes
        needed = self.followers_needed
        voters = [
            progress
            for member, progress in self.progress.items()
            if member in connected and member in self._SyncObj__otherNodes
        ]
        self._ranked = tuple(sorted(voters, key=attrgetter("latency_s")))
        on_time = [progress for progress in self._ranked if progress.late_at > now]
        quickest = on_time[:needed]
        self._quick_s = quickest[-1].latency_s + SLACK_S if quickest else 0.0
        is_distant = self._quick_s > DISTANT_S + SLACK_S
        self._overlaps = is_distant and sum(now < one.active_until for one in self.progress.values()) <= MIN_ACTIVE
        last = self.journal.last_index
        if self.commit_index() < last and sum(one.due >= last and not one.is_held for one in on_time) < needed:
            self._make_all_due()

    def _make_all_due(self) -> None:
        """Makes the whole log due for every follower."""
        for progress in self.progress.values():
            progress.due = self.journal.last_index
            progress.is_held = False
        self.is_replication_due = True

    def _plan(self) -> None:
        """Chooses the followers to which the new entries are due. It runs in every round, so its steps are inline."""
        now = patches.monotonic()
        last = self.journal.last_index
        first = self._planned + 1
        self._planned = last
        is_urgent = self.urgent_index >= first
        if is_urgent:
            for progress in self.progress.values():
                progress.awaits(first, self.urgent_index)
        may_wait_for_round = self.is_paced and self.unpaced_index < first
        if (is_urgent and not may_wait_for_round) or now < self._sends_to_all_until:
            self._make_all_due()
            return
        if self.is_paced:
            self._plan_paced(now, last)
            return
        # The followers that wait for a new entry, hold a lease, or lack a whole batch.
        places = max(self.followers_needed, MIN_ACTIVE)
        for member, progress in self.progress.items():
            if progress.due >= first or member in self.holders or last - progress.next >= MAX_DEFERRED_ENTRIES:
                progress.due = last
                places -= 1
        # Active followers while places remain, and all of them that are too slow to catch up when they read.
        for progress in self.progress.values():
            if now < progress.active_until and progress.due < last and (places > 0 or progress.best_latency_s > FAST_S):
                progress.due = last
                places -= 1
        # Those chosen so far count toward the majority if they are quick and on time.
        missing = self.followers_needed
        for progress in self._ranked:
            if progress.due == last and progress.late_at > now and progress.latency_s <= self._quick_s:
                missing -= 1
        # The quickest of the remaining voters that are on time complete it.
        for progress in self._ranked:
            if missing > 0 and progress.late_at > now and (progress.due < last or progress.latency_s > self._quick_s):
                progress.due = last
                missing -= 1
        if missing > 0:
            self._make_all_due()

    def _plan_paced(self, now: float, last: int) -> None:
        """Sends the new entries only to the followers that the commit needs. Others get them with the commit index."""
        majority = [progress for progress in self._ranked if progress.late_at > now][: self.followers_needed]
        for member, progress in self.progress.items():
            progress.is_held = progress not in majority and member not in self.holders
            if not progress.is_held or now < progress.active_until or last - progress.next >= MAX_DEFERRED_ENTRIES:
                progress.due = last
        if len(majority) < self.followers_needed:
            self._make_all_due()

    def _win(self) -> None:
        self._planned = self.journal.last_index
        self._ranked = ()
        self.urgent_index = self._planned + 1  # the no-op that pysyncobj appends
        super()._win()

    # --- sending -----------------------------------------------------------------------------------------------------
    def _SyncObj__sendAppendEntries(self) -> None:
        self.replicate(heartbeat=True)

    def replicate(self, *, heartbeat: bool = False) -> None:
        """Sends the connected followers what is due. With `heartbeat`, which is set at every tick, those that have not
        been updated for a while are sent a message with all that they lack.
        """
        if self.progress and self._planned != self.journal.last_index:
            self._plan()
        self.is_replication_due = False
        commit = self._SyncObj__raftCommitIndex
        connected = self._SyncObj__connectedNodes
        shared: _MessageCache = {}
        for member, progress in self.progress.items():
            if member not in connected:
                continue
            if heartbeat and self._is_heartbeat_due(member, progress):
                progress.due = self.journal.last_index
                progress.updated_at = patches.monotonic()
                progress.heartbeat()
                self._send_to(member, progress, shared, heartbeat=True)
            elif progress.next <= progress.due or progress.awaits_from <= commit:
                self._send_to(member, progress, shared, heartbeat=False)

    def _is_heartbeat_due(self, member: str, progress: FollowerProgress) -> bool:
        is_idle_learner = (
            member not in self._SyncObj__otherNodes and progress.announced_commit == self.journal.last_index
        )
        beats = SLOW_BEATS if self.is_paced or is_idle_learner else 1
        return patches.monotonic() > progress.updated_at + beats * self.timing.heartbeat_s

    def _send_to(self, member: str, progress: FollowerProgress, shared: _MessageCache, *, heartbeat: bool) -> None:
        """Sends the due entries that the follower's window allows. If there are none, it sends one message without
        entries for a heartbeat, or for a commit that the follower waits for.
        """
        if member in self.demoted and self.withholds_demotion():
            return
        if progress.is_held and not heartbeat:
            return
        if progress.next <= self.journal.base_index:
            if heartbeat and self.offer is not None:
                self.outbox.early(member, replace(self.offer, term=self.term()))
            return
        commit = self._SyncObj__raftCommitIndex
        # A message shows the follower only which of the entries up to its own end are committed.
        must_send = heartbeat or (progress.awaits_from <= commit and progress.awaits_from < progress.next)
        while True:
            with_entries = progress.next <= progress.due and progress.may_send()
            if not with_entries and not must_send:
                return
            key = (progress.next, with_entries)
            if key not in shared:
                try:
                    shared[key] = self._message(progress.next, with_entries)
                except LogDamaged:  # The repair drops these entries, and the follower is then offered a snapshot.
                    if heartbeat:
                        self.outbox.early(member, self._message(progress.next, with_entries=False), progress.lost)
                    return
            message = shared[key]
            end = message.prev_index
            if with_entries:
                _, end, _ = message.entries[-1]
                progress.sent(end, message.size_bytes, patches.monotonic())
            if end == self.journal.last_index:
                progress.updated_at = patches.monotonic()
            progress.announced(commit if commit < end else end)  # min() would cost a call for each message
            self.outbox.early(member, message, progress.lost)
            must_send = False

    def _message(self, first: int, with_entries: bool) -> AppendEntries:
        journal = self.journal
        prev_term = journal.term_at(first - 1)
        assert prev_term is not None
        message = AppendEntries(
            self._SyncObj__raftCurrentTerm, self.commit_index(), prev_index=first - 1, prev_term=prev_term, entries=[]
        )
        if with_entries:
            entries = journal.slice(first, min(journal.last_index, first + MAX_BATCH_COUNT - 1))
            message.entries, message.size_bytes = within_bytes(entries, MAX_BATCH_BYTES)
        return message

    # --- peer links --------------------------------------------------------------------------------------------------
    def _link_changed(self, node: RaftPeer) -> None:
        if progress := self.progress.get(node):
            progress.lost()
            progress.heartbeat()
            self._rank()

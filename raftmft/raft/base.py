"""Wraps the state, members and tick of pysyncobj's SyncObj in our own names. engine.py adds the message handling.

library.pyi declares the private names that are overridden or read here.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from random import Random

from raftmft.raft import configuration, patches, stamped
from raftmft.raft.configuration import Configuration
from raftmft.raft.journal import Journal
from raftmft.raft.library import _RAFT_STATE, SyncObj, SyncObjConf
from raftmft.raft.messages import MAX_BATCH_BYTES, LogEntry, SnapshotOffer
from raftmft.raft.progress import FollowerProgress
from raftmft.raft.timing import RaftTiming
from raftmft.raft.transport import RaftOutbox, RaftPeer

patches.install()

LEADER = _RAFT_STATE.LEADER
CANDIDATE = _RAFT_STATE.CANDIDATE
FOLLOWER = _RAFT_STATE.FOLLOWER


class _NullPoller:
    """Replaces the poller that pysyncobj calls at the end of a tick, because the engine has no sockets."""

    def poll(self, timeout: float) -> None:
        """Does nothing."""


class BaseEngine(SyncObj):
    """One member's terms, roles and configuration.

    `founders` are the voters until the log contains a configuration. The list is empty for a host that joined later.
    `on_append` is called in each round to append commands (on the leader) or to forward them.
    `on_uncertain(first)` is called when the fate of the proposals at index `first` and above has become unknown, and
    `on_uncertain(None)` when that is true of the proposals that were forwarded to a leader.
    """

    def __init__(
        self,
        member: str,
        founders: list[str],
        journal: Journal,
        timing: RaftTiming,
        rng: Random,
        *,
        on_append: Callable[[], None],
        on_uncertain: Callable[[int | None], None],
    ) -> None:
        # These must be set before SyncObj.__init__, which calls overridden methods and reads every attribute.
        self.member = member
        self.journal = journal
        self.timing = timing
        self.progress: dict[str, FollowerProgress] = {}
        self.urgent_index = journal.last_index
        """All entries after this index are routine (replication.py)."""
        self.unpaced_index = journal.last_index
        """All entries after this index may wait for the end of a paced round."""
        self.heard_leader_at = float("-inf")
        self.durable_term = self._taken_term = journal.getCurrentTerm()
        self._rng = rng
        self._on_append = on_append
        self._on_uncertain = on_uncertain
        self._votes_term = 0
        self._votes: set[str] = set()
        """The other members that have voted for this one in `_votes_term`."""
        self._wins_after_sync = False
        self.demoted: set[str] = set()
        """On a leader, the member that the latest configuration demotes, until `withholds_demotion` is false."""
        self.offer: SnapshotOffer | None = None
        """The snapshot that this member, as leader, offers to lagging followers. Its term is set when it is sent."""
        self.offered: tuple[str, SnapshotOffer] | None = None
        """The sender and the latest offer of a snapshot that this member needs and has not installed yet."""
        self.holders: dict[str, float] = {}
        """On a leader, the members that may hold a read lease. lease_grants.py keeps it and sets the two callbacks."""
        self.limit_commit: Callable[[int], int] = lambda index: index
        self.on_elected: Callable[[], None] = lambda: None
        self.avoided: frozenset[str] = frozenset()
        """The members that should neither lead nor hold a lease. The node sets it."""
        self.vote_s = 0.0
        """How long a majority needs to sync a vote, or 0 unless its disks are slow. The node sets it."""
        self._grace_s = 0.0
        self._commit_before_tick = 0
        conf = SyncObjConf(
            autoTick=False,
            autoTickPeriod=timing.tick_s,
            appendEntriesUseBatch=True,
            commandsWaitLeader=False,
            appendEntriesPeriod=timing.heartbeat_s,
            raftMinTimeout=timing.election_min_s,
            raftMaxTimeout=timing.election_max_s,
            leaderFallbackTimeout=timing.step_down_s,
            connectionTimeout=max(3.0, timing.election_max_s),  # only validated, as the engine has no connections
            dynamicMembershipChange=False,
            useFork=False,
            appendEntriesBatchSizeBytes=MAX_BATCH_BYTES,
            journalFile=journal,
            fullDumpFile=None,
        )
        base = Configuration(tuple(sorted(founders)))
        self._configurations = [(0, base), *_configurations_in(journal)]
        """(index, configuration), oldest first."""
        others = [RaftPeer(voter) for voter in self.configuration.voters if voter != member]
        self.followers_needed = (len(others) + 1) // 2
        """How many other voters form a majority together with this member."""
        super().__init__(RaftPeer(member), others, conf, nodeClass=RaftPeer, transportClass=RaftOutbox)
        self._poller = _NullPoller()
        self.outbox = self._SyncObj__transport
        self._last_tick = patches.monotonic()

    # --- members -----------------------------------------------------------------------------------------------------
    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, whether or not it is committed."""
        return self._configurations[-1][1]

    @property
    def is_alone(self) -> bool:
        """Whether no other member's vote or acknowledgement is needed."""
        return not self._SyncObj__otherNodes

    def is_settled(self) -> bool:
        """Whether this leader may change the configuration: the last change and an entry of its term are committed."""
        commit = self.commit_index()
        return (
            self.state() == LEADER
            and self._configurations[-1][0] <= commit
            and self.journal.term_at(commit) == self.term()
        )

    def step_towards(self, listed: Collection[str], ready: Collection[str], surplus: Collection[str]) -> bool:
        """Appends the next configuration toward `listed`, if one is needed and allowed. Returns whether it did."""
        if not self.is_settled():
            return False
        step = configuration.next_step(self.configuration, self.member, listed, ready, surplus)
        if step is None:
            return False
        self.append([(step.encode(), self.journal.last_index + 1, self.term())])
        return True

    def withholds_demotion(self) -> bool:
        """Whether the member in `demoted` must not be sent the log yet, because no majority has its demotion.

        If the leader failed now, the others might need its vote. With the longest log it would refuse them, and as a
        learner it would not become a candidate itself.
        """
        index, _ = self._configurations[-1]
        copies = sum(self.progress[voter].match >= index for voter in self._SyncObj__otherNodes)
        if copies >= self.followers_needed and self.journal.durable_index >= index:
            self.demoted = set()
        return bool(self.demoted)

    def _find_demoted(self) -> None:
        """Sets `demoted` to the voter that the latest configuration makes a learner, unless that is committed."""
        index, latest = self._configurations[-1]
        before = self.configuration_at(index - 1) if index > self.commit_index() else latest
        self.demoted = set(before.voters).intersection(latest.learners)

    def append(self, entries: list[LogEntry]) -> None:
        """Appends entries that directly follow the end of the log. A configuration among them applies immediately."""
        self.journal.extend(entries)
        for command, index, _ in entries:
            if not stamped.is_routine(command):
                self.urgent_index = index
                if not stamped.is_among(command, stamped.RULE_STEPS):
                    self.unpaced_index = index
                if command[:1] == configuration.KIND:
                    self._configurations.append((index, configuration.decode(command)))
                    self._adopt_configuration()

    def configuration_at(self, index: int) -> Configuration:
        """Returns the configuration that applied when the log ended at `index`, which must not be below the base."""
        return next(value for at, value in reversed(self._configurations) if at <= index)

    def _restart_log_after(self, index: int, term: int, configured: bytes) -> None:
        """Restarts the log after (index, term), which the state machine has reached but this log does not contain."""
        assert self.state() == FOLLOWER and index > self.commit_index()
        self.journal.reset_to(index, term, configured)
        self._configurations = [self._configurations[0], *_configurations_in(self.journal)]
        self._adopt_configuration()
        self.set_applied(index)
        # The snapshot may contain any proposal of this member, whether its index is known or it was only forwarded.
        self._on_uncertain(0)
        self._on_uncertain(None)

    def _truncate_from(self, index: int) -> None:
        """Discards the entries from `index` on, and reverts the configurations among them."""
        self.journal.truncate_from(index)
        if self._configurations[-1][0] >= index:
            self._configurations = [(at, value) for at, value in self._configurations if at < index]
            self._adopt_configuration()

    def _adopt_configuration(self) -> None:
        """Copies the current configuration into the attributes from which pysyncobj computes majorities."""
        others = {RaftPeer(voter) for voter in self.configuration.voters if voter != self.member}
        if self.member not in self.configuration.voters:
            self._SyncObj__raftElectionDeadline = math.inf
            self._SyncObj__transferInProgress = False
        elif self._SyncObj__raftElectionDeadline == math.inf:
            self._postpone_election()
        self._SyncObj__otherNodes = others
        self.followers_needed = (len(others) + 1) // 2
        if self.state() != LEADER:
            return
        self._find_demoted()
        now = patches.monotonic()
        wanted = sorted([*(node.id for node in others), *self.configuration.learners])
        self.progress = {
            member: self.progress.get(member) or FollowerProgress(self.journal.last_index + 1) for member in wanted
        }
        answered_at = self._SyncObj__lastResponseTime
        self._SyncObj__lastResponseTime = {member: answered_at.get(member, now) for member in wanted}
        # pysyncobj's commit rule sees no acknowledgments, because replication.py decides what is committed.
        self._SyncObj__raftMatchIndex = dict.fromkeys(wanted, 0)

    # --- state -------------------------------------------------------------------------------------------------------
    def state(self) -> int:
        """Returns LEADER, CANDIDATE or FOLLOWER."""
        return self._SyncObj__raftState

    def leader(self) -> str | None:
        """Returns the id of the leader, which may be this member, or None if no leader was heard from recently."""
        node = self._SyncObj__raftLeader
        if node is None:
            return None
        if node != self.member and patches.monotonic() - self.heard_leader_at >= self.timing.election_max_s:
            return None
        return node.id

    def term(self) -> int:
        """Returns the current term."""
        return self._SyncObj__raftCurrentTerm

    def commit_index(self) -> int:
        """Returns the index of the last entry that is known to be committed."""
        return self._SyncObj__raftCommitIndex

    def applied(self) -> int:
        """Returns the index of the last entry that was passed to the state machine."""
        return self._SyncObj__raftLastApplied

    def set_applied(self, index: int) -> None:
        """Records the applied index. At startup this may raise the commit index, as applied entries are committed."""
        self._SyncObj__raftLastApplied = index
        if index > self._SyncObj__raftCommitIndex:
            self._set_commit(index)

    def _set_commit(self, index: int) -> None:
        self._SyncObj__raftCommitIndex = index
        self.journal.setRaftCommitIndex(index)

    def connected_to(self, member: str) -> bool:
        """Whether there is a peer link to `member`."""
        return member in self._SyncObj__connectedNodes

    def contacts(self) -> dict[str, float]:
        """Returns the seconds since each other member last answered this leader. Empty if this is not the leader."""
        if self.state() != LEADER:
            return {}
        now = patches.monotonic()
        return {str(member): now - at for member, at in self._SyncObj__lastResponseTime.items()}

    def has_quorum(self) -> bool:
        """Whether a majority answered this leader within step_down_s, or this follower heard from its leader within
        election_max_s.
        """
        if self.state() == LEADER:
            return self._majority_within(self.timing.step_down_s)
        return self.leader() is not None

    def _majority_within(self, seconds: float, *, counts_leader: bool = True) -> bool:
        """Whether a majority of the voters answered this leader within `seconds`."""
        contacts = self.contacts()
        answered = sum(contacts.get(node, math.inf) < seconds for node in self._SyncObj__otherNodes)
        if counts_leader:
            answered += 1
        return 2 * answered > 1 + len(self._SyncObj__otherNodes)

    # --- the tick --------------------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Runs elections, heartbeats and new commands."""
        now = patches.monotonic()
        if now - self._last_tick > self.timing.election_min_s / 2:
            # No tick has run for a while (a pause or a slow sync), so the leader's silence may not be a failure.
            self._postpone_election()
        self._last_tick = now
        if self.member not in self.configuration.voters:
            self._SyncObj__raftElectionDeadline = math.inf
        self._commit_before_tick = self.commit_index()
        self._onTick(0.0)

    @property
    def is_election_due(self) -> bool:
        """Whether a message has made this member's election due, so that it should not wait for the next tick."""
        return self._SyncObj__raftElectionDeadline == -math.inf

    def taken(self) -> None:
        """Records that all changes so far are being written to disk. `synced` reports when they are durable."""
        self._taken_term = self.term()

    def synced(self) -> None:
        """Records that all changes before `taken` are durable. The vote of a sole voter counts from here on."""
        self.durable_term = self._taken_term
        if self._wins_after_sync and self.state() == CANDIDATE:
            self._win()
        self._wins_after_sync = False

    def set_grace(self, grace_s: float) -> None:
        """Lets a connected leader, or a leader's majority, be silent for this long if the timeouts are shorter."""
        self._grace_s = grace_s
        self.conf.leaderFallbackTimeout = max(self.timing.step_down_s, grace_s)

    def _step_down(self) -> None:
        self._SyncObj__setState(FOLLOWER)
        self._SyncObj__raftLeader = None
        self._SyncObj__onLeaderChanged()

    def _postpone_election(self) -> None:
        self._SyncObj__raftElectionDeadline = patches.monotonic() + self._SyncObj__generateRaftTimeout()

    def _SyncObj__generateRaftTimeout(self) -> float:
        # An election takes two syncs in a row. With slow disks, each one would time out before its votes arrive.
        timing = self.timing
        return self._rng.uniform(timing.election_min_s + 2 * self.vote_s, timing.election_max_s + 4 * self.vote_s)

    def _SyncObj__applyLogEntries(self) -> bool:
        # pysyncobj calls this directly after its commit rule, which lets a sole voter commit its whole log. That is
        # undone before anything is sent, because only the rule in replication.py considers the disk and the leases.
        if self.commit_index() > self._commit_before_tick:
            self._set_commit(self._commit_before_tick)
        return False

    def _SyncObj__tryLogCompaction(self) -> None:
        return None

    def _checkCommandsToApply(self) -> None:
        self._on_append()

    def _SyncObj__onBecomeLeader(self) -> None:
        if self._SyncObj__otherNodes:
            self._win()
        else:
            # A sole voter wins in the tick in which it becomes a candidate, before its vote is on disk. See `synced`.
            self._wins_after_sync = True

    def _win(self) -> None:
        """Becomes the leader. pysyncobj then appends the no-op that begins the term."""
        next_index = self.journal.last_index + 1
        others = [node.id for node in self._SyncObj__otherNodes]
        self.progress = {
            member: FollowerProgress(next_index) for member in sorted([*others, *self.configuration.learners])
        }
        self._find_demoted()
        self.on_elected()
        super()._SyncObj__onBecomeLeader()

    def _SyncObj__setState(self, new_state: int) -> None:
        if self.state() == LEADER and new_state != LEADER:
            self.progress = {}
            self._postpone_election()
        super()._SyncObj__setState(new_state)

    def _SyncObj__onLeaderChanged(self) -> None:
        self._on_uncertain(None)

    def _SyncObj__onMessageReceived(self, node: RaftPeer, message: object) -> None:
        raise AssertionError("messages come through Engine.receive")


def _configurations_in(journal: Journal) -> list[tuple[int, Configuration]]:
    """Returns (index, configuration) for the configuration at the log's base and for each one in the log."""
    return [(index, configuration.decode(command)) for index, command in journal.configurations]

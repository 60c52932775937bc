"""This member's Raft replica. It consumes messages, proposals and ticks, and produces messages, batches and outcomes.

It is synchronous and has no event loop, thread or real clock, so a simulation can drive it step by step. Its driver
(driver.py, tests/sim) must keep this order, which is called the outbox barrier:

    tick() -> work = collect() -> send work.early -> persist(work.batch), in a thread -> persisted() -> send work.late
    step() may replace tick(), as long as tick() is called about every tick_s.
    apply() may be called between any of these steps, and receive() and hurry() at any time. While a batch is being
    persisted, call beat() about every tick_s instead of tick(), so that a slow disk does not stop the heartbeats.

As a result, no vote, term or acknowledgment is sent before it is on disk. Entries are sent before the leader's own
sync, but the engine counts the leader's copy only after it. Only entries that are on the local disk are applied.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random

from raftmft.core.commands import ClusterResume, EventRetry, ExpireMember, MemberBoot, OpenRead, PlanStep, PutFile
from raftmft.core.imports.commands import ImportEntry
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.core.recalls.commands import FileRecall
from raftmft.core.retention.commands import FileRestore
from raftmft.core.rules.actions.commands import EventEntryInline
from raftmft.errors import PromisesLost
from raftmft.logs.lines import fields
from raftmft.raft import patches, stamped
from raftmft.raft.clocks import Clocks
from raftmft.raft.compaction import Compaction, SnapshotPoint, StateMachine
from raftmft.raft.configuration import Configuration
from raftmft.raft.engine import CANDIDATE, FOLLOWER, LEADER, Engine
from raftmft.raft.journal import Journal, JournalBatch
from raftmft.raft.lease_grants import LeaseGrants
from raftmft.raft.leases import ReadLease
from raftmft.raft.messages import (
    MAX_BATCH_BYTES,
    MAX_BATCH_COUNT,
    RANDOM_BITS,
    AppendEntries,
    AppendReply,
    ForwardedCommands,
    ForwardReply,
    LeaseCall,
    LeaseMessage,
    LeaseRequest,
    LogEntry,
    decode,
    within_bytes,
)
from raftmft.raft.pacing import AppendPacer
from raftmft.raft.proposals import Proposal, ProposalTable
from raftmft.raft.readindex import ReadIndex, ReadMessage
from raftmft.raft.timing import RaftTiming
from raftmft.raft.transport import Outgoing
from raftmft.wire.frames import FrameError

logger = logging.getLogger(__name__)

MAX_TICK_COUNT = 4096
MAX_TICK_BYTES = 4 << 20
"""The limits for the commands that one tick appends or forwards."""
MAX_APPEND_PAUSE_S = 0.5
MAX_UNCOMMITTED_BYTES = 32 << 20
"""Above this limit, a leader leaves commands in the queue until a majority has caught up."""
APPLY_SLICE_S = 0.005

# The number of entries in one apply batch, which is adjusted to take about APPLY_SLICE_S.
MIN_APPLY = 16
FIRST_APPLY = 64
MAX_APPLY = 1024

MIN_LIGHT_APPLY = 64
"""A batch may always be filled up to this size with the commands in _LIGHT."""
_LIGHT = stamped.prefixes([PutFile, OpenRead, ImportEntry, EventEntryInline, FileRecall, FileRestore])
"""These commands are cheap, and cheaper together."""
MAX_APPLY_BYTES = 4 << 20
"""The limit for the commands in one apply batch, because entries may contain file content."""
_ENDS_BATCH = frozenset({PlanStep, ExpireMember, MemberBoot, ClusterResume, EventRetry})
"""Commands that are repeated to divide long work. A member that catches up must not join them into one step again."""
ELECTION_MARGIN_TICKS = 4
"""A follower skips ticks only while its election is more than this many ticks away."""
DROP_LOG_INTERVAL_S = 10.0
_REFUSED = 0
"""The index in a ForwardReply for a command that was not appended."""
_ROLES = {LEADER: "leader", CANDIDATE: "candidate", FOLLOWER: "follower"}


@dataclass(frozen=True, slots=True)
class RaftStatus:
    """The replica's status at one moment. On a leader, `contacts` has the seconds since each other member answered, and
    `matched` has the last index that each has acknowledged.
    """

    member: str
    role: str
    leader: str | None
    term: int
    commit_index: int
    applied_index: int
    last_index: int
    has_quorum: bool
    contacts: dict[str, float] = field(default_factory=dict)
    matched: dict[str, int] = field(default_factory=dict)
    dropped_messages: int = 0
    configuration: Configuration = Configuration()
    is_settled: bool = False
    has_lease: bool = False


@dataclass(slots=True)
class ReplicaWork:
    """The result of `collect`: messages to send now, a batch to persist, and messages to send after that."""

    early: list[Outgoing]
    batch: JournalBatch | None
    late: list[Outgoing]


class Replica:
    """One member's replica. See Engine for `founders`. `snapshots` lists those on disk, oldest first.

    Raises PromisesLost if the machine is ahead of the journal, which means that the journal was lost or replaced, or if
    the machine is behind the journal's base.
    """

    def __init__(
        self,
        member: str,
        founders: Sequence[str],
        journal: Journal,
        machine: StateMachine,
        *,
        timing: RaftTiming | None = None,
        rng: Random | None = None,
        snapshots: Sequence[SnapshotPoint] = (),
        wall_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        rng = rng or Random()
        self.member = member
        self.journal = journal
        self.machine = machine
        self.table = ProposalTable()
        self.engine = Engine(
            member,
            list(founders),
            journal,
            timing or RaftTiming(),
            rng,
            on_append=self._take_commands,
            on_uncertain=self._uncertain,
        )
        self.pacer = AppendPacer(self.engine)
        self.reads = ReadIndex(self.engine, first=rng.getrandbits(RANDOM_BITS))
        self.lease = ReadLease(self.engine, rng)
        self._grants = LeaseGrants(self.engine, self.lease)
        if machine.applied > journal.last_index:
            raise PromisesLost(
                f"{journal.path} ends at entry {journal.last_index}, but the state is at entry {machine.applied}: the "
                "journal was lost or replaced"
            )
        self.engine.set_applied(max(1, machine.applied))
        self.compaction = Compaction(self.engine, journal, machine, snapshots)
        self.clocks = Clocks(wall_ms)
        self.engine.outbox.clock_ms = self.clocks.own_ms
        self._boot = rng.getrandbits(RANDOM_BITS)
        self._last_forwarded: dict[str, tuple[int, int, int]] = {}
        """(term, boot, request id) of the last command that each member has forwarded."""
        self._paused_until = float("-inf")
        self._uncommitted: deque[tuple[int, int]] = deque()
        """(last index, size in bytes) of each round that this leader has appended and not yet seen committed."""
        self._uncommitted_bytes = 0
        self._apply_count = FIRST_APPLY
        self._apply_to = 0  # the end of the committed log at the last tick
        self._is_apply_paused = False
        self._more_commands = False
        self._persisting_since = 0.0
        self.last_sync = (float("-inf"), 0.0)
        """When `persist` last returned, and how many seconds it took."""
        self._wanted_members: tuple[Collection[str], Collection[str], Collection[str]] | None = None
        self._dropped = 0
        self._dropped_logged_at = float("-inf")

    # --- driven from outside -----------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Runs the engine's timers and `step`. It must not be called while a batch is being persisted."""
        self._more_commands = False
        self.engine.tick()
        self._apply_to = self.engine.commit_index()

    def step(self) -> None:
        """Appends or forwards the queued commands. It must not be called while a batch is being persisted."""
        self._more_commands = False
        if self.pacer.interval_s:
            self.pacer.advance()
        self.engine.step()

    def collect(self) -> ReplicaWork:
        """Takes the messages and journal records that were produced since the last call."""
        engine = self.engine
        outbox = engine.outbox
        if self.lease.is_held:
            self.lease.update()  # workers that read under the lease must know of an entry before it is acknowledged
        batch = self.journal.take()
        engine.taken()
        if batch is None:
            engine.synced()
        else:
            self._persisting_since = patches.monotonic()
        return ReplicaWork(outbox.take_early(), batch, outbox.take_late())

    def beat(self) -> list[Outgoing]:
        """Returns the messages that may be sent while a batch is being persisted. See Engine.beat."""
        self.engine.beat(patches.monotonic() - self._persisting_since)
        self._apply_to = self.engine.commit_index()
        return self.engine.outbox.take_early()

    def tick_leases(self) -> None:
        """Renews and expires read leases. Call it about every tick_s, also during a sync, and then call `hurry`."""
        if self.lease.is_held:
            self.lease.update()
        self._grants.tick()

    def hurry(self) -> list[Outgoing]:
        """Advances reads and announces commits without waiting for a round or a sync, and returns the messages that may
        be sent now.
        """
        if self.pacer.interval_s:
            self.pacer.advance()
        if self.engine.is_replication_due:
            self.engine.replicate()
        self.reads.tick()
        return self.engine.outbox.take_early()

    def persist(self, batch: JournalBatch) -> None:
        """Blocks until the batch is on disk, so call it in a thread. After JournalFailed, the node must stop."""
        began_s = time.monotonic()
        self.journal.put(batch)
        ended_s = time.monotonic()
        self.last_sync = (ended_s, ended_s - began_s)

    def persisted(self, batch: JournalBatch) -> None:
        """Marks the batch as durable. Call it after `persist` has returned and before sending the late messages."""
        self.journal.settle(batch)
        self.engine.synced()

    @property
    def persisting_s(self) -> float:
        """How long the current batch has been in progress, or 0.0 if there is none."""
        return patches.monotonic() - self._persisting_since if self.journal.is_writing else 0.0

    def wants_tick(self) -> bool:
        """Whether a round would find work even if no message or proposal arrives."""
        journal = self.journal
        return self._more_commands or (journal.durable_index < journal.last_index and self.engine.state() == LEADER)

    def may_skip_tick(self) -> bool:
        """Whether this is a follower without a lease whose election cannot become due during the next ticks."""
        engine = self.engine
        timing = engine.timing
        max_silence_s = timing.election_min_s - ELECTION_MARGIN_TICKS * timing.tick_s
        return (
            engine.state() == FOLLOWER
            and not self.lease.is_held
            and patches.monotonic() - engine.heard_leader_at < max_silence_s
        )

    def can_apply(self) -> bool:
        """Whether any entries are committed and on the local disk, but not applied yet."""
        return min(self.engine.commit_index(), self.journal.durable_index) > self.engine.applied()

    def is_apply_due(self) -> bool:
        """Whether `apply` should be called. Routine entries that nobody here waits for are left until the next tick, so
        that they are applied in one batch.
        """
        engine = self.engine
        applied = engine.applied()
        commit = engine.commit_index()
        if commit <= applied or self.journal.durable_index <= applied or self._is_apply_paused:
            return False
        return (
            applied < self._apply_to
            or applied < engine.urgent_index
            or self.reads.is_behind
            or self.lease.is_held
            or self.table.awaits_any(commit)
        )

    def pause_apply(self, is_paused: bool) -> None:
        """Keeps `is_apply_due` false, or ends that. Entries are still replicated and committed meanwhile."""
        self._is_apply_paused = is_paused

    def propose(self, proposal: Proposal) -> None:
        """Queues a proposal for the next tick. Raises NotApplied if the queue is full."""
        self.table.add(proposal)

    def want_members(self, listed: Collection[str], ready: Collection[str], surplus: Collection[str] = ()) -> None:
        """Requests one step toward a configuration whose members are `listed`. See configuration.next_step.

        The leader takes the step in its next tick, if it may. The request is then dropped, so it must be repeated.
        """
        self._wanted_members = (listed, ready, surplus)

    def install(self, snapshot: SnapshotPoint, load: Callable[[], None]) -> bool:
        """See Compaction.install."""
        self.lease.drop()
        return self.compaction.install(snapshot, load)

    def connected(self, member: str) -> None:
        """Records that a peer link to `member` was established."""
        self.engine.outbox.connected(member)

    def disconnected(self, member: str) -> None:
        """Records that the peer link to `member` was lost, possibly with messages in transit."""
        self.engine.outbox.disconnected(member)

    def receive(self, member: str, body: bytes) -> bool:
        """Handles a message from `member`, as identified by its certificate. Invalid messages are dropped and counted.

        Returns whether a round is needed now. If not, `hurry` and `apply` do all the urgent work. That is the case for
        reads, for commit announcements, and for acknowledgments unless commands are waiting for a commit.

        Raises Contradicted if a member contradicts a committed entry. Its peer link must then be closed.
        """
        try:
            message = decode(body)
        except FrameError as error:
            self._drop(member, str(error))
            return False
        if not self.engine.receive(member, message):
            self._drop(member, "the sender is not a member, or the message is inconsistent")
        elif type(message) is AppendReply:
            if message.clock_ms:
                self.clocks.heard(member, message.clock_ms, patches.monotonic())
            return self.engine.outbox.is_pending or (self.table.has_queued() and self.pacer.is_open())
        elif type(message) is ForwardedCommands:
            self._on_forward(member, message)
            return self.pacer.is_open()
        elif type(message) is ForwardReply:
            for request, index in message.placed:
                self.table.answered(request, index, message.term, self.engine.applied())
            return self.engine.outbox.is_pending
        elif type(message) is AppendEntries:
            return self.engine.outbox.is_pending
        elif isinstance(message, ReadMessage):
            if not self.reads.receive(member, message):
                self._drop(member, "it confirms a term that this member leads")
            return False
        elif isinstance(message, LeaseMessage):
            self._on_lease_message(member, message)
            return False
        return True

    def _on_lease_message(self, member: str, message: LeaseMessage) -> None:
        if message.term != self.engine.term():
            return
        if self.engine.state() == LEADER:
            if isinstance(message, LeaseRequest):
                if message.nonce:  # a lease requires the whole log, so its entries cannot be deferred
                    self.engine.expedite(member, self.journal.last_index)
                self._grants.on_request(member, message)
        elif isinstance(message, LeaseCall):
            self.lease.on_call(member, message)
        elif not isinstance(message, LeaseRequest):
            self.lease.on_grant(message)

    def _drop(self, member: str, reason: str) -> None:
        self._dropped += 1
        now = patches.monotonic()
        if now - self._dropped_logged_at >= DROP_LOG_INTERVAL_S:
            self._dropped_logged_at = now
            logger.warning(
                "dropped a raft message from %.64r: %s (%d so far)",
                member,
                reason,
                self._dropped,
                extra=fields(member=member, count=self._dropped),
            )

    def status(self) -> RaftStatus:
        """Returns this member's current view of the cluster."""
        engine = self.engine
        return RaftStatus(
            member=self.member,
            role=_ROLES[engine.state()],
            leader=engine.leader(),
            term=engine.term(),
            commit_index=engine.commit_index(),
            applied_index=engine.applied(),
            last_index=self.journal.last_index,
            has_quorum=engine.has_quorum(),
            contacts=engine.contacts(),
            matched={member: progress.match for member, progress in engine.progress.items()},
            dropped_messages=self._dropped,
            configuration=engine.configuration,
            is_settled=engine.is_settled(),
            has_lease=bool(self.lease.read_index()),
        )

    def close(self) -> None:
        """Fails every open proposal and closes the journal."""
        self.lease.drop()
        self.table.stop("this node is stopping")
        self.journal.close()

    # --- commands --------------------------------------------------------------------------------------------------
    def _uncertain(self, first: int | None) -> None:
        self.table.uncertain(first)
        if first is None:
            self.pacer.set_interval(0.0)
            self.reads.lost()

    def _take_commands(self) -> None:
        """Ends a round: sends read requests, and appends (as leader) or forwards the queued commands."""
        self.reads.tick()
        engine = self.engine
        if engine.state() == LEADER:
            self._append_commands()
            return
        if self._uncommitted:
            self._uncommitted.clear()
            self._uncommitted_bytes = 0
        self._wanted_members = None
        if not self.table.has_queued():
            return
        refused: dict[str, list[tuple[int, int]]] = {}
        for member, request, _ in self.table.drain_remote():
            refused.setdefault(member, []).append((request, _REFUSED))
        self._answer_forwarded(refused)
        if (leader := engine.leader()) is not None and engine.connected_to(leader):
            self._forward_commands(leader)

    def pause_appending(self) -> None:
        """Leaves new commands queued for a moment, so that a successor can get the whole log (Ongaro's
        dissertation, 3.10). Repeated calls pause at most a third of the time, because the transfer may be impossible.
        """
        now = patches.monotonic()
        pause_s = min(MAX_APPEND_PAUSE_S, self.engine.timing.election_min_s)
        if now >= self._paused_until + 2 * pause_s:
            self._paused_until = now + pause_s

    def _append_commands(self) -> None:
        wanted = self._wanted_members
        self._wanted_members = None
        if wanted is not None:
            self.engine.step_towards(*wanted)
        if not self.table.has_queued() or patches.monotonic() < self._paused_until:
            return
        commit = self.engine.commit_index()
        term = self.engine.term()
        while self._uncommitted and self._uncommitted[0][0] <= commit:
            _, committed_bytes = self._uncommitted.popleft()
            self._uncommitted_bytes -= committed_bytes
        if self._uncommitted_bytes >= MAX_UNCOMMITTED_BYTES or not self.pacer.is_open():
            return
        stamp_ms = self.clocks.stamp_ms(self.engine.configuration.voters, self.member, patches.monotonic())
        if stamp_ms is None:
            if self.journal.term_at(commit) != term:
                return  # wait until a majority acknowledges this leader's first entry and so reports its clocks
            stamp_ms = self.clocks.own_ms()
        index = self.journal.last_index
        size = 0
        head = stamped.head(stamp_ms)
        entries: list[LogEntry] = []
        placed: dict[str, list[tuple[int, int]]] = {}
        for item in self.table.drain(MAX_TICK_COUNT, MAX_TICK_BYTES):
            index += 1
            if isinstance(item, Proposal):
                command = head + item.payload
                self.table.place(item, index, term)
            else:
                member, request, payload = item
                command = head + payload
                placed.setdefault(member, []).append((request, index))
            entries.append((command, index, term))
            size += len(command)
        self.engine.append(entries)
        self.pacer.appended()
        self._uncommitted.append((index, size))
        self._uncommitted_bytes += size
        for member, pairs in placed.items():
            _, first = pairs[0]
            _, last = pairs[-1]
            self.engine.awaited(member, first, last)
        self._answer_forwarded(placed, is_held=self.engine.is_paced)
        self._more_commands = self.table.has_queued()

    def _forward_commands(self, leader: str) -> None:
        pairs: list[tuple[int, bytes]] = []
        size = 0
        for item in self.table.drain(MAX_TICK_COUNT, MAX_TICK_BYTES):
            assert isinstance(item, Proposal)
            if pairs and (size + len(item.payload) > MAX_BATCH_BYTES or len(pairs) == MAX_BATCH_COUNT):
                self._send_forward(leader, pairs)
                pairs = []
                size = 0
            pairs.append((self.table.forward(item), item.payload))
            size += len(item.payload)
        if pairs:
            self._send_forward(leader, pairs)
        self._more_commands = self.table.has_queued()

    def _send_forward(self, leader: str, pairs: list[tuple[int, bytes]]) -> None:
        lost = partial(self.table.not_sent, [request for request, _ in pairs])
        self.engine.outbox.early(leader, ForwardedCommands(self.engine.term(), self._boot, pairs), lost)

    def _on_forward(self, member: str, message: ForwardedCommands) -> None:
        """Answers each request id at most once per term, even if the network repeats or reorders messages.

        A message from another term is not answered, because its commands may have been appended in that term. Its
        sender will learn of the new leader and report the outcome as unknown.
        """
        term = self.engine.term()
        if message.term != term:
            return
        seen_term, seen_boot, last = self._last_forwarded.get(member, (0, 0, 0))
        if (seen_term, seen_boot) != (term, message.boot):
            last = 0
        leads = self.engine.state() == LEADER
        refused: list[tuple[int, int]] = []
        for request, payload in message.commands:
            if request <= last:
                continue
            last = request
            if not (leads and self.table.add_remote(member, request, payload)):
                refused.append((request, _REFUSED))
        self._last_forwarded[member] = (term, message.boot, last)
        if refused:
            self._answer_forwarded({member: refused})

    def _answer_forwarded(self, placed: dict[str, list[tuple[int, int]]], *, is_held: bool = False) -> None:
        term = self.engine.term()
        send = self.engine.outbox.hold if is_held else self.engine.outbox.early
        for member, pairs in placed.items():
            for at in range(0, len(pairs), MAX_BATCH_COUNT):
                send(member, ForwardReply(term, pairs[at : at + MAX_BATCH_COUNT]))

    # --- applying ----------------------------------------------------------------------------------------------------
    def apply(self) -> bool:
        """Applies entries for about APPLY_SLICE_S and delivers their outcomes. Returns whether more are waiting.

        If the machine raises, no outcome of that batch is delivered, the exception propagates, and the node must stop.
        """
        engine = self.engine
        journal = self.journal
        started = patches.monotonic()  # the simulation's clock, so that a seed does not depend on the host's speed
        while True:
            first = engine.applied() + 1
            # Only durable entries are applied, so that the state is never ahead of the journal after a crash.
            limit = min(engine.commit_index(), journal.durable_index)
            if first > limit:
                break
            batch_started = patches.monotonic()
            last = self._apply_entries(self._next_batch(first, limit))
            now = patches.monotonic()
            took_s = now - batch_started
            self.compaction.work_s += took_s
            was_full = last - first + 1 >= self._apply_count
            if took_s > APPLY_SLICE_S:
                self._apply_count = max(MIN_APPLY, self._apply_count // 2)
            elif was_full and took_s < APPLY_SLICE_S / 2:
                self._apply_count = min(MAX_APPLY, self._apply_count * 2)
            if now - started > APPLY_SLICE_S:
                break
        self.reads.applied()
        return self.can_apply()

    def _next_batch(self, first: int, limit: int) -> list[LogEntry]:
        """Returns the next entries to apply. At most `_apply_count` of them are not in _LIGHT."""
        count = self._apply_count
        log = self.journal.slice(first, min(limit, first + max(count, MIN_LIGHT_APPLY) - 1))
        if len(log) > count and sum(not stamped.is_among(command, _LIGHT) for command, _, _ in log) > count:
            del log[count:]
        batch, _ = within_bytes(log, MAX_APPLY_BYTES)
        return batch

    def _apply_entries(self, log: list[LogEntry]) -> int:
        """Applies a batch, or its beginning up to a command in _ENDS_BATCH. Returns the last applied index."""
        entries: list[CommittedEntry] = []
        outcomes: dict[int, Outcome] = {}
        newer_than = self.machine.applied
        for command, index, _ in log:
            if index <= newer_than or not stamped.is_for_machine(command):
                continue
            try:
                stamp_ms = stamped.stamp_of(command)
                # An envelope that this member encoded need not be decoded, provided that it is the committed one.
                own = self.table.placed_at(index)
                envelope = own.envelope if own is not None and stamped.has_payload(command, own.payload) else None
                entries.append(CommittedEntry(index, stamp_ms, envelope or stamped.envelope_of(command)))
            except FrameError as error:
                # The same bytes give the same rejection on every member.
                outcomes[index] = Outcome(index, rejection=Rejection(Code.INVALID, f"not a command: {error}"))
                continue
            if type(entries[-1].envelope.command) in _ENDS_BATCH:
                _, first, _ = log[0]
                log = log[: index - first + 1]
                self._apply_count = MIN_APPLY
                break
        if entries:
            results = self.machine.apply_batch(entries)
            assert len(results) == len(entries), "the machine owes an outcome for every entry"
            if self.table.any_placed():
                for entry, outcome in zip(entries, results, strict=True):
                    outcomes[entry.index] = outcome
        _, last, _ = log[-1]
        self.engine.set_applied(last)
        if self.lease.is_held:
            self.lease.update()
        if self.table.any_placed():
            for _, index, term in log:
                self.table.applied(index, term, outcomes.get(index))
        return last

"""Drives a Replica with trio: ticks, journal syncs in a thread, messages, proposals with deadlines, and reads.

In one *round*, the driver steps the replica (or ticks it, once every tick_s), sends the messages that need no sync,
starts one sync for everything that was written, and sends the remaining messages when the sync has finished. Everything
that arrives during a sync is handled as one batch in the next round, which results in group commit. Reads are answered
and entries are applied both between rounds and during a sync.

An iteration of trio's event loop costs as much as a round, and a timeout costs more. A message is therefore handled in
the call that delivers it, the end of a sync is handled where it is detected, and a single timer serves all deadlines.
The messages, proposals and reads of one batch of the poller (polling.py) share the round that runs after that batch.
A proposal from a task waits for the next iteration, so that those of one iteration share a round too.

After a failed write, fsync or apply, the driver raises and acknowledges nothing further. The node must then stop.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from functools import partial

import trio

from raftmft.core.commands import Envelope, NoOp
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown, RaftmftError
from raftmft.polling import Poller
from raftmft.raft import patches
from raftmft.raft.barriers import PAUSE_S, ROUND_S, Barriers, ReadWaiter
from raftmft.raft.callbacks import AwaitedResult, Callbacks
from raftmft.raft.catching_up import CatchUp
from raftmft.raft.compaction import Compaction
from raftmft.raft.engine import LEADER, Contradicted
from raftmft.raft.messages import MAX_PAYLOAD_BYTES
from raftmft.raft.pacing import Governor
from raftmft.raft.proposals import Proposal
from raftmft.raft.replica import RaftStatus, Replica, ReplicaWork
from raftmft.raft.syncing import SyncThread
from raftmft.raft.transport import Outgoing
from raftmft.wakeups import repeat
from raftmft.wire.commands import encode_envelope
from raftmft.wire.frames import FrameError

logger = logging.getLogger(__name__)

HAND_OVER_RETRY_S = 0.1
"""A leadership transfer that has had no effect after this time is repeated, possibly to another follower."""
MAX_PASSES = 8
"""How often one `flush` continues with work that its callbacks have added, before it lets other tasks run."""


class RaftDriver:
    """Runs one member's Raft as a trio task.

    `send(member, body)` queues a message on the peer link without blocking, and returns False if the message will
    certainly not be sent. Messages that are sent inside `together()` may share one write. `poller` should be the
    one whose callbacks call this driver.
    """

    def __init__(
        self,
        replica: Replica,
        send: Callable[[str, bytes], bool],
        together: Callable[[], AbstractContextManager[object]] = nullcontext,
        poller: Poller | None = None,
    ) -> None:
        self._replica = replica
        self._send = send
        self._together = together
        self._poller = poller or Poller()
        self._wake = trio.Event()
        self._timed_wake = trio.Event()
        self._fatal: BaseException | None = None
        self._stopped = False
        self._thread: SyncThread | None = None  # set while `run` is running
        self._syncing: ReplicaWork | None = None
        self._is_round_due = False
        self._is_tick_due = True
        self._is_flush_due = False
        self._is_flushing = False
        self._governor = Governor(replica.pacer)
        self._alarm = trio.CancelScope()
        self._alarm_at = math.inf
        self._catch_up = CatchUp(replica, lambda: self._wake.set())
        self._callbacks = Callbacks()
        self._barriers = Barriers()
        self._timed_barriers = Barriers()
        self._deadlines: dict[ReadWaiter, tuple[float, Callable[[int | RaftmftError], None]]] = {}
        self._ask_again_at = 0.0
        self._last_leader: str | None = None
        self.on_contradicted: Callable[[str], None] | None = None
        """Disconnects a leader that contradicts a committed entry. Without it, the driver stops."""
        self.leader_changes = 0
        """How many times `status` has seen the leader change."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs until it is cancelled, or raises the error that stopped it.

        In both cases it finishes a sync that is in progress, closes the journal, and fails every open proposal: with
        NotApplied if the proposal never left this member's queue, otherwise with OutcomeUnknown.
        """
        thread = self._thread = SyncThread()
        watch = self._poller.watch(thread.fileno(), partial(self._end_sync, thread), after_batch=self.flush)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow_clock, thread)
                nursery.start_soon(self._follow_pace)
                nursery.start_soon(self._catch_up.run)
                nursery.start_soon(watch.wait)
                nursery.start_soon(self._run_timed_barriers)
                task_status.started()
                while self._fatal is None:
                    await self._wake.wait()
                    self._wake = trio.Event()
                    self._is_round_due = self._is_flush_due = True
                    self.flush()
                nursery.cancel_scope.cancel()
        finally:
            self._stopped = True
            self._thread = None
            watch.stop()
            for waiter in list(self._deadlines):
                self._end_read(waiter)
            self._callbacks.run()
            await self._finish_sync(thread)
            thread.close()
            try:
                self._replica.close()
            except Exception as error:  # the journal's last write failed, but no message depended on it
                self._fatal = self._fatal or error
            self._callbacks.run()
        if self._fatal is not None:
            raise self._fatal

    # --- public interface ------------------------------------------------------------------------------------------
    def receive(self, member_id: str, body: bytes) -> None:
        """Handles one Raft message from a peer. Never raises. Messages after a fatal error are ignored."""
        if self._fatal is not None or self._stopped:
            return
        try:
            self._is_round_due |= self._replica.receive(member_id, body)
        except Exception as error:
            if isinstance(error, Contradicted) and self.on_contradicted is not None:
                self.on_contradicted(member_id)
            else:
                self._stop(error)
        self._is_flush_due = True
        if not self._poller.in_batch and not self._wake.is_set():
            self.flush()

    def flush(self) -> None:
        """Runs the round that is due, applies entries, serves reads, and calls the callbacks. Never raises.

        What has to wait for a sync in progress continues when that has finished. In a callback, this does nothing,
        because the `flush` that runs the callback continues afterward.
        """
        if self._is_flushing or not self._is_flush_due:
            return
        self._is_flushing = True
        try:
            for _ in range(MAX_PASSES):
                self._is_flush_due = False
                self._do_due_work()
                if self._callbacks.due:
                    self._callbacks.run()
                if not self._is_flush_due:
                    return
            self._wake.set()
        finally:
            self._is_flushing = False

    def peer_connected(self, member_id: str) -> None:
        """Records that a peer link to the member was established."""
        self._guard(partial(self._replica.connected, member_id))
        self._wake.set()

    def peer_disconnected(self, member_id: str) -> None:
        """Records that the peer link was lost. Commands that were forwarded over it fail with OutcomeUnknown, unless
        their log position is known.
        """
        self._guard(partial(self._replica.disconnected, member_id))
        self._wake.set()

    @property
    def compaction(self) -> Compaction:
        """The replica's compaction state, for reading only. Use `alter` to change it."""
        return self._replica.compaction

    @property
    def has_failed(self) -> bool:
        """Whether the driver is stopping after a fatal error. Writes still in progress are never acknowledged."""
        return self._fatal is not None

    def alter[T](self, step: Callable[[Replica], T]) -> T | None:
        """Returns `step(replica)`, which may run during a sync. If it raises, returns None and stops the node."""
        result: list[T] = []
        self._guard(lambda: result.append(step(self._replica)))
        self._wake.set()
        return result[0] if result else None

    def status(self) -> RaftStatus:
        """Returns the role, leader, term, indexes and contact times."""
        status = self._replica.status()
        if status.leader is not None and status.leader != self._last_leader:
            if self._last_leader is not None:
                self.leader_changes += 1
            self._last_leader = status.leader
        return status

    def is_leader(self) -> bool:
        """Returns whether this member leads. Like the next four methods, it costs a fraction of `status`."""
        return self._replica.engine.state() == LEADER

    def leader(self) -> str | None:
        """Returns the id of the leader, if one is known."""
        return self._replica.engine.leader()

    def has_quorum(self) -> bool:
        """Returns whether this member has had recent contact with a majority, directly or through the leader."""
        return self._replica.engine.has_quorum()

    def contacts(self) -> dict[str, float]:
        """Returns the seconds since each other member last answered this leader. Empty if this is not the leader."""
        return self._replica.engine.contacts()

    def voters(self) -> tuple[str, ...]:
        """Returns the voters of the latest configuration."""
        return self._replica.engine.configuration.voters

    @property
    def waiting_reads(self) -> int:
        """The number of callers that are waiting for a read barrier."""
        return len(self._deadlines)

    def cluster_time_ms(self) -> int:
        """Returns the time with which the leader would stamp an entry now. Other members return their own clock."""
        replica = self._replica
        voters = replica.engine.configuration.voters
        return replica.clocks.stamp_ms(voters, replica.member, patches.monotonic()) or replica.clocks.own_ms()

    def want_members(self, listed: Collection[str], ready: Collection[str], surplus: Collection[str] = ()) -> None:
        """See Replica.want_members."""
        self._replica.want_members(listed, ready, surplus)
        self._wake.set()

    def submit(
        self, envelope: Envelope, timeout_s: float, done: Callable[[Outcome | RaftmftError], None]
    ) -> Proposal | None:
        """Proposes the command, and calls `done` exactly once, possibly before returning. Never raises.

        `done` receives the outcome once the command is durable on a majority and applied locally. It receives
        NotApplied (NoQuorum after `timeout_s`) if the command will certainly never be applied, and OutcomeUnknown if it
        may be. A command that is too large yields a rejection with index 0. `done` may call the driver, and its
        exceptions are logged. Returns the proposal for `withdraw`, or None if it was refused immediately.
        """
        due = self._callbacks.due
        try:
            payload = encode_envelope(envelope)
            assert len(payload) <= MAX_PAYLOAD_BYTES, "encode_envelope keeps a lower limit"
            if self._stopped or self._fatal is not None:
                raise NotApplied("this node is stopping")
            proposal: Proposal = Proposal(
                payload,
                patches.monotonic() + timeout_s,
                lambda: due.append((done, proposal.error or proposal.outcome)),
                envelope,
            )
            self._replica.propose(proposal)
        except FrameError as error:
            self._refuse(done, Outcome(index=0, rejection=Rejection(Code.INVALID, str(error))))
            return None
        except NotApplied as error:
            self._refuse(done, error)
            return None
        self._is_round_due = self._is_flush_due = True
        if not self._poller.in_batch and not self._is_flushing:
            self._wake.set()
        return proposal

    def withdraw(self, proposal: Proposal | None) -> None:
        """Abandons a proposal, whose outcome is then unknown. Its callback is called only if it had already ended."""
        if proposal is not None:
            self._replica.table.withdraw(proposal)

    def _refuse[T](self, done: Callable[[T], None], result: T) -> None:
        self._callbacks.due.append((done, result))
        self._callbacks.run()

    async def propose(self, envelope: Envelope, *, timeout_s: float) -> Outcome:
        """Returns or raises the result of `submit`. After cancellation, the outcome is unknown."""
        reply: AwaitedResult[Outcome] = AwaitedResult()
        return await reply.wait(partial(self.withdraw, self.submit(envelope, timeout_s, reply.set)))

    async def hand_over(self, to: str | None = None) -> None:
        """Transfers leadership to a follower (`to`, if given), and returns when this member is not the leader.

        It waits indefinitely for a follower that has the whole log, so the caller must set a time limit. After
        cancellation, the transfer may or may not happen.
        """
        while self._replica.engine.state() == LEADER:
            self._replica.pause_appending()
            self._replica.engine.hand_over(to)
            self._wake.set()
            await trio.sleep(HAND_OVER_RETRY_S)

    def read_then(
        self, timeout_s: float, done: Callable[[int | RaftmftError], None], *, timed: bool = False
    ) -> ReadWaiter | None:
        """Calls `done` with an index once the local state includes everything that was acknowledged anywhere before
        this call. With `timed`, the state also has the cluster's current time. Never raises.

        One round serves all callers that arrived before it began. A round is a request to the leader (readindex.py) or,
        with `timed`, a no-op entry. `done` is called as in `submit`: with NoQuorum after `timeout_s`, and with
        NotApplied if the node is stopping or too many reads are waiting. Returns the read for `withdraw_read`.

        Under a read lease (leases.py), an untimed read needs no round if the log is applied. `done` may then be called
        before this returns.
        """
        lease = self._replica.lease
        leased_index = lease.read_index() if lease.is_held and not timed else 0
        try:
            if self._stopped or self._fatal is not None:
                raise NotApplied("this node is stopping")
            if leased_index and leased_index <= self._replica.engine.applied():
                self._callbacks.due.append((done, leased_index))
                self._callbacks.run()
                return None
            barriers = self._timed_barriers if timed else self._barriers
            waiter: ReadWaiter = barriers.add(lambda: self._end_read(waiter))
        except NotApplied as error:
            self._refuse(done, error)
            return None
        self._deadlines[waiter] = (patches.monotonic() + timeout_s, done)
        if leased_index:
            lease.when_applied(leased_index, partial(self._barriers.passed, [waiter], leased_index))
        if timed:
            self._timed_wake.set()
        elif self._replica.reads.may_ask:
            self._is_flush_due = True
            if not self._poller.in_batch:
                self.flush()
        return waiter

    def withdraw_read(self, waiter: ReadWaiter | None) -> None:
        """Abandons a read. Its callback is called only if it had already ended."""
        if waiter is not None:
            waiter.gone = True
            self._deadlines.pop(waiter, None)

    async def barrier(self, *, timeout_s: float, timed: bool = False) -> int:
        """Returns or raises the result of `read_then`."""
        await trio.lowlevel.checkpoint_if_cancelled()
        reply: AwaitedResult[int] = AwaitedResult()
        return await reply.wait(partial(self.withdraw_read, self.read_then(timeout_s, reply.set, timed=timed)))

    # --- the loop ----------------------------------------------------------------------------------------------------
    def _do_due_work(self) -> None:
        """Does all work that is possible now. The rest waits for the end of the sync or the next loop iteration."""
        if self._thread is None or self._fatal is not None:
            return
        replica = self._replica
        pacer = replica.pacer
        began = patches.monotonic()
        rounds = pacer.rounds
        has_committed = replica.engine.is_replication_due
        try:
            if self._is_round_due and self._syncing is None:
                self._round(self._thread)
            self._serve_reads()  # first, so that other members do not wait for this one to apply a commit
            if pacer.interval_s:
                self._set_alarm()
            if has_committed or pacer.rounds != rounds:
                self._governor.overhead_s += patches.monotonic() - began
            if not self._catch_up.is_resting and replica.is_apply_due():
                has_more = replica.apply()
                if has_more:
                    self._catch_up.more_waiting(patches.monotonic() - began)
        except Exception as error:
            self._stop(error)

    def _round(self, thread: SyncThread) -> None:
        replica = self._replica
        self._is_round_due = False
        if self._is_tick_due:
            self._is_tick_due = False
            replica.tick()
        else:
            replica.step()
        work = replica.collect()
        self._send_all(work.early)
        if work.batch is not None:
            self._syncing = work
            thread.begin(partial(replica.persist, work.batch))
            return
        self._send_all(work.late)
        if replica.wants_tick():
            self._wake.set()

    def _end_sync(self, thread: SyncThread) -> None:
        """Sends the messages that depended on the batch that the thread has just made durable."""
        replica = self._replica
        work = self._syncing
        self._syncing = None
        try:
            thread.finish()  # raises if the sync has failed, so that nothing in the batch is acknowledged
            if self._fatal is None and work is not None and work.batch is not None:
                replica.persisted(work.batch)
                self._send_all(work.late)
        except Exception as error:
            self._stop(error)
        self._is_round_due |= replica.wants_tick()
        self._is_flush_due = True

    async def _finish_sync(self, thread: SyncThread) -> None:
        # Shielded, because the journal is unusable unless a batch that was taken reaches the disk.
        while self._syncing is not None:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + self._replica.engine.timing.tick_s):
                await trio.lowlevel.wait_readable(thread.fileno())
                self._end_sync(thread)
            try:
                thread.check()
            except RaftmftError as error:
                self._stop(error)
                self._syncing = None
            self._expire()
            self._callbacks.run()

    async def _follow_clock(self, thread: SyncThread) -> None:
        tick_s = self._replica.engine.timing.tick_s
        while True:
            is_skipping = self._replica.may_skip_tick()
            await repeat(2 * tick_s if is_skipping else tick_s, partial(self._tick, thread, is_skipping))

    def _tick(self, thread: SyncThread, is_skipping: bool) -> bool:
        """Does the work of one tick, and returns whether the period of the ticks must change."""
        replica = self._replica
        self._expire()
        self._guard(replica.tick_leases)
        self._guard(self._governor.tick)
        if replica.persisting_s >= replica.engine.timing.tick_s:  # a slow sync must not stop the work without a disk
            self._guard(thread.check)
            self._guard(lambda: self._send_all(replica.beat()))
        self._is_tick_due = self._is_round_due = self._is_flush_due = True
        self.flush()
        return replica.may_skip_tick() != is_skipping

    def _set_alarm(self) -> None:
        opens_at = self._replica.pacer.opens_at
        if opens_at != self._alarm_at:
            self._alarm_at = opens_at
            self._alarm.deadline = trio.current_time() + max(0.0, opens_at - patches.monotonic())

    async def _follow_pace(self) -> None:
        """Begins a round when the pacer allows it, which is usually between two ticks."""
        while True:
            with self._alarm:
                await trio.sleep_forever()
            self._alarm = trio.CancelScope()
            if not self._replica.pacer.is_open():  # the time has changed since the alarm went off
                self._alarm_at = math.inf
            self._is_round_due = self._is_flush_due = True
            self.flush()

    def _send_all(self, box: list[Outgoing]) -> None:
        if box:
            with self._together():
                for out in box:
                    if not self._send(out.member, out.body) and out.lost is not None:
                        out.lost()

    def _expire(self) -> None:
        now = patches.monotonic()
        self._replica.table.expire(now)
        for waiter in [waiter for waiter, (deadline, _) in self._deadlines.items() if deadline <= now]:
            self._end_read(waiter)
        self._replica.reads.expire(now - ROUND_S)

    def _guard(self, step: Callable[[], object]) -> None:
        if self._fatal is not None:
            return
        try:
            step()
        except Exception as error:
            self._stop(error)

    def _stop(self, error: Exception) -> None:
        if self._fatal is None:
            logger.error(
                "raft is stopping: %s",
                str(error) or type(error).__name__,
                exc_info=error if isinstance(error, AssertionError) else None,
            )
            self._fatal = error
        self._wake.set()

    # --- read barriers -----------------------------------------------------------------------------------------------
    def _serve_reads(self) -> None:
        """Starts a round for the waiting reads if the window allows it, and sends the messages that need no sync."""
        reads = self._replica.reads
        if self._barriers.waiting and reads.may_ask and patches.monotonic() >= self._ask_again_at:
            if round_ := self._barriers.begin():
                reads.ask(partial(self._on_read_index, round_))
        if box := self._replica.hurry():
            self._send_all(box)

    def _end_read(self, waiter: ReadWaiter) -> None:
        """Makes the read's callback due, with its index or, if it has none, with NoQuorum."""
        waiter.gone = True
        if waiting := self._deadlines.pop(waiter, None):
            _, done = waiting
            result = waiter.index or NoQuorum("no quorum: no majority confirmed the read in time")
            self._callbacks.due.append((done, result))

    def _on_read_index(self, round_: list[ReadWaiter], index: int) -> None:
        """Receives the result of ReadIndex.ask."""
        if index:
            self._barriers.passed(round_, index)
            self._ask_again_at = 0.0
            if self._barriers.waiting:
                self._is_flush_due = True
        else:
            self._barriers.failed(round_)
            self._ask_again_at = patches.monotonic() + PAUSE_S

    async def _run_timed_barriers(self) -> None:
        barriers = self._timed_barriers
        while True:
            await self._timed_wake.wait()
            self._timed_wake = trio.Event()
            while round_ := barriers.begin():
                if index := await self._commit_no_op():
                    barriers.passed(round_, index)
                    self._callbacks.run()
                else:
                    barriers.failed(round_)
                    await trio.sleep(PAUSE_S)

    async def _commit_no_op(self) -> int:
        """Proposes a no-op and returns its index once it is applied locally, or 0 if that fails within ROUND_S."""
        try:
            return (await self.propose(Envelope(NoOp()), timeout_s=ROUND_S)).index
        except NotApplied, OutcomeUnknown:
            return 0

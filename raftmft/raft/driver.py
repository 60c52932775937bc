"""Drives a Replica with trio: ticks, journal syncs in a thread, links, proposals with deadlines, and read barriers.

In one *round*, the driver ticks, sends the messages that need no sync, starts one sync for everything that was written,
and sends the remaining messages when the sync has finished. Everything that arrives during a sync is handled as one
batch in the next round, which results in group commit. Reads are answered and entries are applied both between rounds
and during a sync.

An iteration of trio's event loop costs as much as a round, and a timeout costs more. A message is therefore handled in
the call that delivers it, the end of a sync is handled where it is detected, and a single timer serves all deadlines.
Only proposals wait for the next iteration, so that those of one iteration share a round.

After a failed write, fsync or apply, the driver raises and acknowledges nothing further. The node must then stop.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TypeVar

import trio

from raftmft.core.commands import Envelope, NoOp
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown
from raftmft.raft import patches
from raftmft.raft.barriers import PAUSE_S, ROUND_S, Barriers, Waiter
from raftmft.raft.compaction import Compaction
from raftmft.raft.engine import LEADER
from raftmft.raft.messages import MAX_PAYLOAD_BYTES
from raftmft.raft.proposals import Proposal, Stage
from raftmft.raft.replica import RaftStatus, Replica, Work
from raftmft.raft.syncing import SyncThread
from raftmft.raft.transport import Outgoing
from raftmft.wakeups import beat
from raftmft.wire.commands import encode_envelope
from raftmft.wire.frames import FrameError

logger = logging.getLogger(__name__)
T = TypeVar("T")

HAND_OVER_AGAIN_S = 0.1
"""A request to lead that had no effect in this time is made again, perhaps to another follower."""


class RaftDriver:
    """One member's Raft, to be run as one task. `send(member, body)` puts a message on the control link without
    blocking; False means that it certainly never leaves. What is sent within `together()` may share a write.
    """

    def __init__(self, replica: Replica, send: Callable[[str, bytes], bool],
                 together: Callable[[], AbstractContextManager[object]] = nullcontext) -> None:
        self._replica, self._send, self._together = replica, send, together
        self._wake, self._timed_wake = trio.Event(), trio.Event()
        self._fatal: BaseException | None = None
        self._stopped = False
        self._thread: SyncThread | None = None  # while `run` serves
        self._syncing: Work | None = None
        self._is_round_due = False
        self._barriers, self._timed_barriers = Barriers(), Barriers()
        self._deadlines: dict[trio.Event, float] = {}
        self._asked_for: list[Waiter] = []
        self._ask_again_at = 0.0
        self._last_leader: str | None = None
        self.leader_changes = 0
        """How often `status` named another leader than before."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serves until cancelled, or raises what stopped it. A sync under way is finished first. Then the journal is
        closed, and every open proposal has ended: as NotApplied if it never left this member's queue, else unknown.
        """
        thread = self._thread = SyncThread()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow_clock, thread)
                nursery.start_soon(self._follow_syncs, thread)
                nursery.start_soon(self._run_timed_barriers)
                task_status.started()
                while self._fatal is None:
                    await self._wake.wait()
                    self._wake = trio.Event()
                    self._go_on(is_round_due=True)
                nursery.cancel_scope.cancel()
        finally:
            self._stopped, self._thread = True, None
            for is_over in self._deadlines:
                is_over.set()
            await self._finish_sync(thread)
            thread.close()
            try:
                self._replica.close()
            except Exception as error:  # the journal's last write failed: nothing was promised with it
                self._fatal = self._fatal or error
        if self._fatal is not None:
            raise self._fatal

    # --- what others call ------------------------------------------------------------------------------------------
    def receive(self, member_id: str, body: bytes) -> None:
        """One Raft message from a peer. Never raises; what comes after a fatal error is ignored."""
        if self._fatal is None and not self._stopped:
            self._guard(partial(self._receive, member_id, body))

    def _receive(self, member_id: str, body: bytes) -> None:
        is_round_due = self._replica.receive(member_id, body)
        if not self._wake.is_set():
            self._go_on(is_round_due=is_round_due)

    def peer_connected(self, member_id: str) -> None:
        """A control link to the member stands."""
        self._guard(partial(self._replica.connected, member_id))
        self._wake.set()

    def peer_disconnected(self, member_id: str) -> None:
        """The control link is gone: commands forwarded over it end as unknown, unless their place is known."""
        self._guard(partial(self._replica.disconnected, member_id))
        self._wake.set()

    @property
    def compaction(self) -> Compaction:
        """The replica's; to look at. What changes it goes through `alter`."""
        return self._replica.compaction

    @property
    def has_failed(self) -> bool:
        """Whether it stops: what is still being written promises nothing any more."""
        return self._fatal is not None

    def alter(self, step: Callable[[Replica], T]) -> T | None:
        """Runs `step` on the replica, between rounds or beside a sync. An exception of it stops the node: None then."""
        result: list[T] = []
        self._guard(lambda: result.append(step(self._replica)))
        self._wake.set()
        return result[0] if result else None

    def status(self) -> RaftStatus:
        """Role, leader, term, indexes, contact."""
        status = self._replica.status()
        if status.leader is not None and status.leader != self._last_leader:
            self.leader_changes += self._last_leader is not None
            self._last_leader = status.leader
        return status

    @property
    def waiting_reads(self) -> int:
        """How many callers wait in `barrier`."""
        return len(self._deadlines)

    def want_members(self, listed: Collection[str], ready: Collection[str]) -> None:
        """See Replica.want_members."""
        self._replica.want_members(listed, ready)
        self._wake.set()

    async def propose(self, envelope: Envelope, *, timeout_s: float) -> Outcome:
        """The outcome of the command, once it is durable on a majority and applied here.

        Raises NotApplied (NoQuorum when `timeout_s` passed) if it certainly never happens, OutcomeUnknown if it may.
        A command that is too large gives a rejection with index 0. Cancelled: as OutcomeUnknown.
        """
        try:
            payload = encode_envelope(envelope)
        except FrameError as error:
            return Outcome(0, rejection=Rejection(Code.INVALID, str(error)))
        assert len(payload) <= MAX_PAYLOAD_BYTES, "encode_envelope keeps a lower limit"
        if self._stopped or self._fatal is not None:
            raise NotApplied("this node is stopping")
        task = trio.lowlevel.current_task()
        proposal = Proposal(payload, patches.monotonic() + timeout_s, partial(trio.lowlevel.reschedule, task),
                            envelope)
        self._replica.propose(proposal)
        self._wake.set()

        def withdraw(_: Callable[[], None]) -> trio.lowlevel.Abort:
            self._replica.table.withdraw(proposal)
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(withdraw)
        if proposal.error is not None:
            raise proposal.error
        assert proposal.outcome is not None and proposal.stage == Stage.DONE
        return proposal.outcome

    async def hand_over(self, to: str | None = None) -> None:
        """Returns when this member does not lead: at once, or when a follower that it asked (`to`, if given) has taken
        over. Waits for a follower with the whole log as long as it takes: give it a time limit. Cancelled: nothing is
        promised.
        """
        while self._replica.engine.state() == LEADER:
            self._replica.engine.hand_over(to)
            self._wake.set()
            await trio.sleep(HAND_OVER_AGAIN_S)

    async def barrier(self, *, timeout_s: float, timed: bool = False) -> int:
        """Returns an index once the local state holds everything that was acknowledged anywhere before the call; if
        `timed`, also the cluster's present time.

        One round serves everyone who called before it began: a question to the leader (readindex.py), or, if `timed`,
        a no-op in the log. Raises NoQuorum after `timeout_s`.
        """
        if self._stopped or self._fatal is not None:
            raise NotApplied("this node is stopping")
        await trio.lowlevel.checkpoint_if_cancelled()
        is_over = trio.Event()
        waiter = (self._timed_barriers if timed else self._barriers).add(is_over.set)
        self._deadlines[is_over] = patches.monotonic() + timeout_s
        try:
            if timed:
                self._timed_wake.set()
            elif not self._asked_for:
                self._guard(self._serve_reads)
            if not waiter.index:
                await is_over.wait()
        finally:
            waiter.gone = True
            del self._deadlines[is_over]
        if not waiter.index:
            raise NoQuorum("no quorum: no majority confirmed the read in time")
        return waiter.index

    # --- the loop ----------------------------------------------------------------------------------------------------
    def _go_on(self, *, is_round_due: bool) -> None:
        """Does what can be done now; leaves the rest to the end of the sync, or to the next turn of the loop."""
        self._is_round_due |= is_round_due
        if self._thread is None or self._fatal is not None:
            return
        replica = self._replica
        try:
            if self._is_round_due and self._syncing is None:
                self._round(self._thread)
            if replica.can_apply() and replica.apply():
                self._wake.set()
            self._serve_reads()
        except Exception as error:
            self._stop(error)

    def _round(self, thread: SyncThread) -> None:
        replica, self._is_round_due = self._replica, False
        replica.tick()
        work = replica.collect()
        self._release(work.early)
        if work.batch is not None:
            self._syncing = work
            thread.begin(partial(replica.persist, work.batch))
            return
        self._release(work.late)
        if replica.wants_tick():
            self._wake.set()

    async def _follow_syncs(self, thread: SyncThread) -> None:
        while self._fatal is None:
            await self._end_sync(thread)
            self._go_on(is_round_due=self._replica.engine.state() == LEADER or self._replica.wants_tick())

    async def _end_sync(self, thread: SyncThread) -> None:
        """Waits for the next batch to be on disk, and lets go what waited for that."""
        try:
            thread.check()
            await thread.wait()
        except Exception as error:
            self._stop(error)
        work, self._syncing = self._syncing, None
        if work is not None and work.batch is not None:
            self._guard(partial(self._replica.persisted, work.batch))
            self._guard(partial(self._release, work.late))

    async def _finish_sync(self, thread: SyncThread) -> None:
        # Shielded: a batch that was taken must reach the disk, or the journal is of no more use.
        while self._syncing is not None:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + self._replica.engine.timing.tick_s):
                await self._end_sync(thread)
            self._expire()

    async def _follow_clock(self, thread: SyncThread) -> None:
        replica, tick_s = self._replica, self._replica.engine.timing.tick_s
        while True:
            await beat(tick_s)
            self._expire()
            if replica.persisting_s >= tick_s:  # what needs no disk goes on
                self._guard(thread.check)
                self._guard(lambda: self._release(replica.beat()))
            self._go_on(is_round_due=True)

    def _release(self, box: list[Outgoing]) -> None:
        if box:
            with self._together():
                for out in box:
                    if not self._send(out.member, out.body) and out.lost is not None:
                        out.lost()

    def _expire(self) -> None:
        now = patches.monotonic()
        self._replica.table.expire(now)
        for is_over, deadline in self._deadlines.items():
            if deadline <= now:
                is_over.set()
        if self._asked_for and now >= self._ask_again_at:
            self._replica.reads.forget()
            self._told(0)

    def _guard(self, step: Callable[[], object]) -> None:
        if self._fatal is not None:
            return
        try:
            step()
        except Exception as error:
            self._stop(error)

    def _stop(self, error: Exception) -> None:
        if self._fatal is None:
            logger.error("raft is stopping: %s", str(error) or type(error).__name__,
                         exc_info=error if isinstance(error, AssertionError) else None)
            self._fatal = error
        self._wake.set()

    # --- read barriers -----------------------------------------------------------------------------------------------
    def _serve_reads(self) -> None:
        """Asks the leader for the reads that wait, unless a question is under way; sends what needs no disk."""
        if not self._asked_for and self._barriers and (now := patches.monotonic()) >= self._ask_again_at:
            self._asked_for = self._barriers.begin()
            if self._asked_for:
                self._ask_again_at = now + ROUND_S
                self._replica.reads.ask(self._told)
        self._release(self._replica.hurry())

    def _told(self, index: int) -> None:
        """See ReadIndex.ask."""
        round_, self._asked_for = self._asked_for, []
        if index:
            self._barriers.passed(round_, index)
            self._ask_again_at = 0.0
        else:
            self._barriers.failed(round_)
            self._ask_again_at = patches.monotonic() + PAUSE_S

    async def _run_timed_barriers(self) -> None:
        barriers = self._timed_barriers
        while True:
            await self._timed_wake.wait()
            self._timed_wake = trio.Event()
            while round_ := barriers.begin():
                if index := await self._pass_log():
                    barriers.passed(round_, index)
                else:
                    barriers.failed(round_)
                    await trio.sleep(PAUSE_S)

    async def _pass_log(self) -> int:
        """The index of a no-op that is applied here; 0 if that cannot be known within ROUND_S."""
        try:
            return (await self.propose(Envelope(NoOp()), timeout_s=ROUND_S)).index
        except (NotApplied, OutcomeUnknown):
            return 0

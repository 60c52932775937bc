"""Replicates each chunk to its other owners, and to *stand-ins* (the next members in rank) for owners that do not
answer.

`put` returns as soon as the durable copies of the chunk meet its `Demand`. The others continue in the background,
within MAX_BACKGROUND_BYTES of memory per member. At that limit, a member that is slow but makes progress delays the
put, so a slow replica slows the client. If the member makes no progress, or the wait exceeds ROOM_WAIT_S, its copy is
abandoned. Its repairer fetches the chunk later, as it does for content published during downtime. A stand-in's copy
counts like an owner's, and the owner's repairer fetches the chunk in the same way. This member is a stand-in too, but
only if the put needs it, because that copy passes through the node.

A copy beyond the write quorum *may lag* if its line is clearly worse than those of the others (coordination/lines.py).
It never delays the put. It is sent last, and only while its line keeps up (copy_flows.py).

The replicator distinguishes two conditions. Whether a member is *worth trying* comes from gossip, which is fast but
sometimes wrong. A bulk connection can also time out merely because a machine is busy. Whether a member is *reachable*
changes less readily. A put reports no quorum only if too few members are reachable. It waits for slow ones.

An owner that reports a full disk is sent nothing. That can last for days, so a stand-in is used from the start and the
number of copies stays the same. The put fails if too few members have space.

The replicator only decides. A chunk's `ChunkSource` moves its bytes, which for an upload stay in the worker.

A task and a timer cost more than all decisions of a put that goes as planned. Such a put is therefore only *watched*:
the callback of its last result ends it. It gets a task as soon as a copy fails, a backlog is full or RETRY_S passes.

The chunk need not have been verified, because each receiver verifies it. It is hashed here only after a refusal, so
that a damaged chunk fails the put immediately and is not blamed on the other members.

A full chunk for two or more owners is sent along a *chain*: it leaves this member once, and each owner forwards it to
the next while storing it. Smaller chunks are sent to all owners directly, because latency matters more than their few
bytes. Each member of a chain is acknowledged separately, so a member after a slow one costs no more than with direct
sends. A member that cannot be reached through the chain, for any reason, is sent its copy directly. A chain is
abandoned if its first member is silent for CHAIN_PATIENCE_S. All other decisions are the same for both methods.

Under overload, all copies are slow, and sending them again would add to the load. STALL_S and CHAIN_PATIENCE_S
therefore grow with the time that the *fastest* copy of a chunk typically takes, which one hung member cannot raise.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice

import trio

from raftmft.cluster.bulk import OnResult
from raftmft.cluster.copy_flows import LATE_S, CopyFlows
from raftmft.cluster.hello import PeerRefused, PeerUnreachable
from raftmft.cluster.line_meter import LineMeter
from raftmft.cluster.local_chunks import ChunkDamaged, is_intact
from raftmft.cluster.put_state import Buffer, Chain, ChunkSource, Copy, CopyRoute, Demand, InMemory, PutJob, Requester
from raftmft.coordination.survival import write_quorum
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.errors import FailureCondition, RaftmftError
from raftmft.wire.peer import MAX_PASSED_ON

RETRY_S = 0.25
"""How often a waiting put checks for members that came back, and the pause before a failed member is retried."""
UNREACHABLE_DEADLINE_S = 2.5
"""How long fewer than `need` members may be reachable before `put` fails. A lost member is detected after 1.5 s
(links.HEARD_WITHIN_S), and docs/contract.md allows 5 s in total.
"""
MAX_LOOK_S = 2 * RETRY_S
"""The most that one check adds to that time, so that a pause of this process does not count as others' silence."""
PUT_DEADLINE_S = 60.0
"""How long a put may take while enough members are reachable, but are slow or fail to write."""
SLOW_LINE_DEADLINES = 10
"""How many times as long it may take while a slow line delivers other copies."""
STALL_S = 2.0
"""If an owner has not answered for this long, the chunk is also sent to a stand-in."""
NO_ROOM_S = 1.0
"""How long too few members must have had space before `put` fails. Their reports may be out of date."""
MAX_BACKGROUND_BYTES = 16 << 20
BEHIND_BYTES = 4 << 20
"""A member whose backlog exceeds another member's by this much is placed after it in chains."""
ROOM_WAIT_S = 2.0
"""How long a put waits for a member's backlog to shrink, if that member made progress within STALL_S."""
CHAIN_PATIENCE_S = 1.0
REMOTE_PATIENCE = 3
"""The patience is this many times as long if the copies would cross a worse line for a second time."""
SLOW_FIRST_S = 5.0
"""How long a member is not used to start a chain after it was silent for CHAIN_PATIENCE_S."""
USUAL_COPY_S = 0.25
"""If the fastest copies take longer than this, the waits before further copies grow in proportion."""
MAX_SLOWDOWN = 4.0
"""The largest factor by which those waits grow."""

# That factor follows from the fastest copies of at most this many chunks, for this long.
LATENCY_SAMPLES = 16
LATENCY_KEPT_S = 10.0

OWED_S = 10.0
"""How long a copy that was left to its owner's repairer counts as `owed`. Then the repairer reports it itself."""
MAX_OWED_COPIES = 10_000
"""How many such copies are tracked."""


class NotEnoughHolders(RaftmftError):
    """Too few other members stored the chunk. The message contains "no quorum" if too few were reachable.

    A retry is safe.
    """

    condition = FailureCondition.OUTAGE


class NoSpaceLeft(RaftmftError):
    """Too few members have space for the chunk. A retry is safe."""

    condition = FailureCondition.NO_SPACE


@dataclass(frozen=True, slots=True)
class PutTimings:
    """The waits and limits of a put. Each is described at the constant that is its default."""

    retry_s: float = RETRY_S
    unreachable_deadline_s: float = UNREACHABLE_DEADLINE_S
    put_deadline_s: float = PUT_DEADLINE_S
    stall_s: float = STALL_S
    room_wait_s: float = ROOM_WAIT_S
    chain_patience_s: float = CHAIN_PATIENCE_S
    owed_s: float = OWED_S


class Replicator:
    """Creates copies of chunks on other members. `run` must be running.

    - `chain(members, id, data, on_result)` sends a chunk to one member or along several (BulkPool.chain).
    - `alive(member)` returns whether the member is worth trying.
    - `reachable(member)` returns whether a put should keep waiting for it (ClusterView.may_answer).
    - `ranking(id)` returns all storing members in rendezvous order, owners first.
    - `has_space(member)` returns whether the member accepts new content.
    - `is_avoided(member)` returns whether it is slow or stalled. It is then sent only copies that a put has to await.
    - `keep(id, data)` verifies a chunk and stores it durably on this member (LocalChunks.put).
    - `chains` enables chain replication.
    """

    def __init__(
        self,
        me: str,
        chain: Chain,
        alive: Callable[[str], bool],
        reachable: Callable[[str], bool],
        ranking: Callable[[bytes], Sequence[str]],
        has_space: Callable[[str], bool] = lambda member: True,
        *,
        timings: PutTimings | None = None,
        is_avoided: Callable[[str], bool] = lambda member: False,
        lines: LineMeter | None = None,
        keep: Callable[[bytes, Buffer], Awaitable[object]] | None = None,
    ) -> None:
        self._keep = keep
        self.flows = CopyFlows(lines or LineMeter())
        self._me = me
        self._chain = chain
        self._ranking = ranking
        self._is_avoided = is_avoided
        self.timings = timings or PutTimings()
        self._alive = alive
        self._reachable = reachable
        self._has_space = has_space
        self._nursery: trio.Nursery | None = None
        self._background: Counter[str] = Counter()
        self._backlog_shrank = trio.lowlevel.ParkingLot()
        self._watched: dict[PutJob, Callable[[bool], None]] = {}  # the oldest first
        self._has_timer = False
        self._progress_at: dict[str, float] = {}  # when a copy last succeeded, or the backlog began
        self._slow_until: dict[str, float] = {}
        self._latencies: deque[tuple[float, float]] = deque(maxlen=LATENCY_SAMPLES)  # when, and how many seconds
        self.chains = True
        self._left_to_repair_at: deque[float] = deque(maxlen=MAX_OWED_COPIES)
        self.counts: Counter[str] = Counter()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Sends copies until cancelled. Copies in progress are then abandoned, and puts fail."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    @property
    def owed(self) -> int:
        """The number of copies recently left to their owners' repairers, which may not have noticed them yet."""
        since = trio.current_time() - self.timings.owed_s
        while self._left_to_repair_at and self._left_to_repair_at[0] < since:
            self._left_to_repair_at.popleft()
        if self._left_to_repair_at:
            return len(self._left_to_repair_at)
        # Deferred copies are announced to their owners, which count them, so here they count as one in total.
        return 1 if self.flows.deferred_at >= since else 0

    def background_bytes(self, member: str) -> int:
        """Returns the size of the member's copies that are in progress although their puts have ended."""
        return self._background[member]

    async def put(
        self, chunk_id: bytes, load: Callable[[], Buffer], owners: Sequence[str], need: int | Demand
    ) -> tuple[str, ...]:
        """Waits until the durable copies meet `need`, and returns the members that have made them so far.

        All `owners` other than this member are sent a copy. A number stands for that many copies on other members.
        `load` returns the data. It is called once, unless no copy is needed.

        Raises NotEnoughHolders, NoSpaceLeft, or ChunkDamaged if the data does not match the id. After cancellation,
        copies that are in progress may still arrive.
        """
        demand = need if isinstance(need, Demand) else Demand(lambda: need)
        if self._nursery is not None and set(owners) <= {self._me} and demand.copies() <= 0:
            return ()
        job = self._begin(InMemory(self._chain, chunk_id, load()), owners, demand)
        try:
            woken = trio.Event()
            self._watch(job, lambda _: woken.set())
            await woken.wait()
            await self._finish(job)
        finally:
            self._settle(job)
        return tuple(job.stored_by)

    def begin_put(
        self, source: ChunkSource, owners: Sequence[str], need: Demand, request: Requester, then: Callable[[], object]
    ) -> None:
        """Like `put`, but without a task of its own. Calls `then` on success, which must end the request."""
        job = self._begin(source, owners, need)
        request.on_end(partial(self._settle, job))

        def wake(is_complete: bool) -> None:
            if is_complete:
                then()
            else:
                request.in_task(partial(self._finish, job), then=lambda _: then())

        self._watch(job, wake)

    # --- internals ----------------------------------------------------------------------------------------------------
    def _begin(self, source: ChunkSource, owners: Sequence[str], demand: Demand) -> PutJob:
        """Starts the first copies of a put. The caller must `_settle` it."""
        if self._nursery is None:
            raise NotEnoughHolders("this member is stopping; upload again through another member")
        remote = [owner for owner in owners if owner != self._me]
        spare_owners = len(owners) - write_quorum(len(owners))
        job = PutJob(source, demand, remote, retry_s=self.timings.retry_s, spare_owners=spare_owners)
        if remote or job.need > 0:
            job.targets = [
                owner
                for owner in self._with_space(job.chunk_id, remote)
                if self._alive(owner) and not self._is_avoided(owner)
            ]
            self._start_all(job, self._plan(job) if self.flows.meter.map.tiers else job.targets)
        return job

    def _watch(self, job: PutJob, wake: Callable[[bool], None]) -> None:
        """Calls `wake` once, with True if the put is complete, or with False if it needs `_finish`."""
        if not (job.owners and job.has_all_owners):
            is_complete = not job.owners and job.need <= 0
            wake(is_complete)
            return
        self._watched[job] = wake
        if not self._has_timer:
            assert self._nursery is not None
            self._has_timer = True
            self._nursery.start_soon(self._wake_late_puts)

    async def _wake_late_puts(self) -> None:
        """Wakes each watched put once it is RETRY_S old. This one timer runs for as long as any put is watched."""
        try:
            while self._watched:
                oldest = next(iter(self._watched))
                due = oldest.started_at + self.timings.retry_s
                if trio.current_time() < due:
                    await trio.sleep_until(due)
                else:
                    wake = self._watched.pop(oldest)
                    wake(False)
        finally:
            self._has_timer = False
            while self._watched:  # this member is stopping
                _, wake = self._watched.popitem()
                wake(False)

    def _on_copy_ended(self, job: PutJob) -> None:
        """Lets the put react to the end of a copy."""
        if job.changed is not None:
            job.changed.set()
        elif job in self._watched:
            if len(job.stored_by) >= job.need:
                job.need = job.demand.copies()
            if job.is_done():
                wake = self._watched.pop(job)
                is_complete = not job.deferred and not self._full_backlogs(job)
                wake(is_complete)
            elif not self._goes_as_planned(job):
                wake = self._watched.pop(job)
                wake(False)

    async def _finish(self, job: PutJob) -> None:
        if job.owners or job.need > 0:
            await self._gather(job)
        await self._await_backlogs(job)
        for member in job.deferred:
            if member not in job.copies:
                self.flows.deferred(member, job.size)

    async def _gather(self, job: PutJob) -> None:
        """Starts copies, to stand-ins if necessary, until enough are stored. This method makes the put's decisions."""
        member_shortage = ShortageTimer(job.started_at)
        space_shortage = ShortageTimer(job.started_at)
        if job.has_all_owners:
            await self._await_owners(job)
            job.need = job.demand.copies()
        while not job.is_done():
            if job.is_refused and not job.is_verified:
                if not await is_intact(job.chunk_id, await job.source.read()):
                    raise ChunkDamaged("the copy on this member does not match its hash; check its disk and memory")
                job.is_verified = True
                continue  # members may have answered in the meantime
            now = trio.current_time()
            candidates = [m for m in self._ranking(job.chunk_id) if m != self._me or job.demand.may_stand_in]
            reachable = {m for m in candidates if m == self._me or self._reachable(m)}
            possible_holders = reachable | job.stored_by.keys()
            unreachable_s = member_shortage.look(now, is_short=not job.is_met_by(possible_holders))
            holders_with_space = {m for m in reachable if self._has_space(m)} | job.stored_by.keys()
            full_s = space_shortage.look(now, is_short=len(possible_holders) >= job.need > len(holders_with_space))
            slowdown = self._slowdown(now)
            self._check_chains(job, now, self.timings.chain_patience_s * slowdown)
            self._start_stand_ins(job, candidates, self.timings.stall_s * slowdown)
            if unreachable_s > self.timings.unreachable_deadline_s:
                raise NotEnoughHolders(
                    f"no quorum: {job.shortfall()}; check `raftmft status`{job.errors_suffix()}"
                ).due_to(FailureCondition.TOO_FEW_REACHABLE)
            if full_s > NO_ROOM_S:
                raise NoSpaceLeft(
                    f"No space left: {len(job.stored_by)} of {job.need} other members could store a "
                    "chunk, and the disks of the rest are full"
                )
            deadline_s = self.timings.put_deadline_s
            if self._awaits_slow_line(job, now):
                deadline_s *= SLOW_LINE_DEADLINES
            if now - job.started_at > deadline_s:
                raise NotEnoughHolders(
                    f"{job.shortfall()} within {self.timings.put_deadline_s:g} s; "
                    f"check their disks{job.errors_suffix()}"
                )
            if self._nursery is None:
                raise NotEnoughHolders("this member is stopping; upload again through another member")
            await job.wait_for_change()
            job.need = job.demand.copies()

    def _start_stand_ins(self, job: PutJob, candidates: list[str], stall_s: float) -> None:
        """Sends the chunk to the next members in rank, in place of those that are dead, have failed or have stalled."""
        now = trio.current_time()
        expected = [
            member
            for member, copy in job.copies.items()
            if member in job.stored_by or (copy.running and not self._is_stalled(job, member, stall_s))
        ]
        delayed = {*job.deferred, *self.flows.meter.map.slow, *filter(self._is_avoided, candidates)}
        for member in sorted(candidates, key=lambda m: (self._is_avoided(m), m in delayed, m == self._me)):
            if not (self._alive(member) and self._has_space(member) and job.may_start(member, now)):
                continue
            # A last resort gets only a copy that the put needs. Others also replace the owners beyond that number.
            is_last_resort = member in delayed or member == self._me
            wanted = job.need if is_last_resort else max(job.need, len(job.owners) - len(job.deferred))
            if len(expected) < wanted or member in job.demand.second_zone(expected):
                if member not in job.owners:
                    self.counts["stood_in"] += 1
                self._start(job, (member,))
                expected.append(member)

    async def _await_owners(self, job: PutJob) -> None:
        """Waits until enough copies are stored, or one of them may need a stand-in.

        A busy member has dozens of waiting puts, for which ranking all members at each wake-up would be expensive.
        """
        patience_s = min(self.timings.chain_patience_s, self.timings.stall_s, self.timings.put_deadline_s)
        while not job.is_done() and self._goes_as_planned(job):
            now = trio.current_time()
            slowdown = self._slowdown(now)
            if now - job.started_at >= patience_s * slowdown:
                return
            self._check_chains(job, now, self.timings.chain_patience_s * slowdown)
            await job.wait_for_change()

    def _goes_as_planned(self, job: PutJob) -> bool:
        """Returns whether the copies that were started are enough, and all of them are stored or still likely to be."""
        return (
            job.is_met_by(job.copies)
            and self._nursery is not None
            and all(
                member in job.stored_by or (copy.running and self._reachable(member) and not self._is_avoided(member))
                for member, copy in job.copies.items()
            )
        )

    def _plan(self, job: PutJob) -> list[str]:
        """Returns the members that are sent the first copies, given that some lines are worse than others."""
        lagging, stand_ins = self._may_lag(job)
        job.deferred = [member for member in lagging if self.flows.defers(member, job.size, MAX_BACKGROUND_BYTES)]
        self.counts["stood_in"] += len(stand_ins)
        return [member for member in job.targets if member not in job.deferred] + stand_ins

    def _may_lag(self, job: PutJob) -> tuple[list[str], list[str]]:
        """Returns the targets whose copies may lag, and the stand-ins that the put needs in their place."""
        others = [
            m
            for m in self._ranking(job.chunk_id)
            if m != self._me
            and m not in job.targets
            and self._alive(m)
            and self._has_space(m)
            and not self._is_avoided(m)
        ]
        lagging, stand_ins = self.flows.meter.map.may_lag(job.targets, others, job.need, job.spare_owners)
        awaited = [member for member in job.targets if member not in lagging] + stand_ins
        # No copy lags if the awaited ones would all be in a protected zone: it may fail right after the put.
        if job.demand.second_zone(awaited):
            return [], []
        return lagging, stand_ins

    def _in_other_zones(self, job: PutJob) -> Collection[str]:
        """Returns the members in other zones, if the chunk has to leave the zone of this one."""
        return job.demand.second_zone([self._me])

    def _is_stalled(self, job: PutJob, member: str, limit_s: float) -> bool:
        """Returns whether a running copy has been silent for so long that another should be sent."""
        if self.flows.silent_s(member, job.copies[member].started_at, trio.current_time()) < limit_s:
            return False
        if member not in self._in_other_zones(job) or not self._alive(member) or self._is_avoided(member):
            return True
        # If the line between the zones is the cause, another copy would only halve its rate.
        self.flows.meter.suspect(member, is_urgent=True)
        return not self.flows.meter.is_measuring(member)

    def _awaits_slow_line(self, job: PutJob, now: float) -> bool:
        """Returns whether one of the copies waits for a slow line that makes progress."""
        return any(copy.running and self.flows.silent_s(m, copy.started_at, now) < 0 for m, copy in job.copies.items())

    def _slowdown(self, now: float) -> float:
        """Returns how many times longer than usual the first copies of recent chunks took, as their median."""
        recent = sorted(took_s for at, took_s in self._latencies if now - at < LATENCY_KEPT_S)
        if not recent:
            return 1.0
        median_s = recent[(len(recent) - 1) // 2]
        return min(MAX_SLOWDOWN, max(1.0, median_s / USUAL_COPY_S))

    def _with_space(self, chunk_id: bytes, owners: list[str]) -> list[str]:
        """Returns the owners, replacing those whose disks are full with the next members in rank that have space."""
        chosen = [owner for owner in owners if self._has_space(owner)]
        if len(chosen) < len(owners):
            stand_ins = (
                m
                for m in self._ranking(chunk_id)
                if m != self._me and m not in owners and self._alive(m) and self._has_space(m)
            )
            chosen += islice(stand_ins, len(owners) - len(chosen))
            self.counts["stood_in_for_full"] += 1
        return chosen

    def _start_all(self, job: PutJob, owners: Sequence[str]) -> None:
        """Starts the first copies, either along a chain or directly to each owner."""
        # A chain leaves this zone only once. A member with a backlog goes last, so that no other member waits for it.
        other_zones = self._in_other_zones(job)
        owners = sorted(owners, key=lambda owner: (owner in other_zones, self._background[owner] // BEHIND_BYTES))
        chained = owners if job.size >= CHUNK_SIZE else []
        lines = self.flows.meter.map
        if lines.remote:
            owners = lines.in_order(owners)
            chained = owners if chained else lines.small_chain(owners, job.need)
        if self.chains and len(chained) > 1 and self._slow_until.get(chained[0], 0.0) <= trio.current_time():
            self.counts["chained"] += 1
            self._start(job, tuple(chained[: 1 + MAX_PASSED_ON]))
        for owner in owners:
            if owner not in job.copies:
                self._start(job, (owner,))

    def _check_chains(self, job: PutJob, now: float, patience_s: float) -> None:
        """Sends copies directly to the later members of any chain whose first member is silent or proves slow."""
        lines = self.flows.meter.map
        for route in {copy.route for copy in job.copies.values() if copy.running}:
            first, *then = route.members
            if now - route.started_at >= LATE_S:
                self.flows.waits_for(next(m for m in route.members if m in route.pending), now)
            if not then or first not in route.pending:
                continue
            factor = REMOTE_PATIENCE if lines.tier(then[0]) > lines.tier(first) else 1
            blocks_faster = first in lines.slow and not lines.slow.union(self._in_other_zones(job)).issuperset(then)
            if blocks_faster or self._is_stalled(job, first, factor * patience_s):
                self._slow_until[first] = now + SLOW_FIRST_S
                for member in [m for m in then if m in route.pending]:
                    self._mark_ended(job, member)
                    self._start(job, (member,))

    def _start(self, job: PutJob, members: tuple[str, ...]) -> None:
        """Starts the copies for one member, or for the members of a chain."""
        route = CopyRoute(members, trio.current_time())
        for member in members:
            job.copies[member] = Copy(route)
            self.flows.to[member].sending_bytes += job.size
        on_result = partial(self._on_result, job, route)
        if members == (self._me,):
            self._in_task(job, route, partial(self._store_here, job, on_result))
        else:
            job.source.send(members, on_result, partial(self._in_task, job, route))

    def _in_task(self, job: PutJob, route: CopyRoute, step: Callable[[], Awaitable[None]]) -> None:
        if self._nursery is not None and route.pending:
            route.scope = trio.CancelScope()
            self._nursery.start_soon(self._deliver, job, route, route.scope, step)

    async def _deliver(
        self, job: PutJob, route: CopyRoute, scope: trio.CancelScope, step: Callable[[], Awaitable[None]]
    ) -> None:
        """Runs a step of a route's `ChunkSource`. If its connection fails, ends all pending copies of the route."""
        try:
            with scope:
                await step()
        except (PeerUnreachable, PeerRefused) as error:
            first = route.members[0]
            for member in sorted(route.pending):
                if member == first:
                    job.unreachable[member] = str(error)
                    job.copies[member].failed_at = trio.current_time()
                self._end_attempt(job, member, is_indirect_failure=member != first)
            self._on_copy_ended(job)

    async def _store_here(self, job: PutJob, on_result: OnResult) -> None:
        """Makes this member's copy as a stand-in."""
        assert self._keep is not None
        try:
            await self._keep(job.chunk_id, await job.source.read())
        except (RaftmftError, OSError) as error:
            on_result(self._me, f"the chunk cannot be stored: {error}")
        else:
            on_result(self._me, "")

    def _on_result(self, job: PutJob, route: CopyRoute, member: str, refusal: str) -> None:
        """Handles the result for one member of a route, reported by that member or by an earlier one."""
        if not refusal:
            self.counts["copies"] += 1
            self._progress_at[member] = now = trio.current_time()
            self.flows.acknowledged(member, job.size, route.started_at, now)
            if not job.stored_by:
                self._latencies.append((now, now - route.started_at))
            job.answered(member)
        elif member in route.pending:
            job.answered(member, f"{member}: {refusal}")
        if member in route.pending:
            is_first = member == route.members[0]
            if refusal and is_first:
                job.is_refused = True
                job.copies[member].failed_at = trio.current_time()
            self._end_attempt(job, member, is_indirect_failure=refusal != "" and not is_first)
        self._on_copy_ended(job)

    def _end_attempt(self, job: PutJob, member: str, *, is_indirect_failure: bool) -> None:
        """Ends an attempt. If it failed behind another member of its chain, sends the copy directly."""
        background = self._mark_ended(job, member)
        if is_indirect_failure and self._nursery is not None and self._alive(member):
            self.counts["sent_instead"] += 1
            self._start(job, (member,))
            if background:
                self._move_to_background(job, member)
        elif background and member not in job.stored_by:
            self._leave_to_repair()
        if background:
            job.release_if_idle()

    def _mark_ended(self, job: PutJob, member: str) -> bool:
        """Marks the member's copy as not in progress, and returns whether it was a background copy."""
        copy = job.copies[member]
        copy.route.pending.discard(member)
        copy.running = False
        self.flows.to[member].sending_bytes -= job.size
        if copy.background:
            copy.background = False
            self._background[member] -= job.size
            if self._backlog_shrank:
                self._backlog_shrank.unpark_all()
            return True
        return False

    def _leave_to_repair(self) -> None:
        self.counts["left_to_repair"] += 1
        self._left_to_repair_at.append(trio.current_time())

    async def _await_backlogs(self, job: PutJob) -> None:
        """Waits until the unfinished copies fit into their members' backlogs, unless those stall or time runs out."""
        give_up = trio.current_time() + self.timings.room_wait_s
        while (now := trio.current_time()) < give_up and (behind := self._full_backlogs(job)):
            for member in behind:
                self.flows.waits_for(member, now)
            self.counts["held_up"] += 1
            with trio.move_on_after(self.timings.retry_s):
                await self._backlog_shrank.park()

    def _full_backlogs(self, job: PutJob) -> list[str]:
        """Returns the members that make progress, but whose backlogs have no space for their unfinished copies."""
        return [
            member
            for member, copy in job.copies.items()
            if copy.running
            and self._background[member] + job.size > MAX_BACKGROUND_BYTES
            and trio.current_time() - self._progress_at.get(member, 0.0) < self.timings.stall_s
            and not self._lags(job, member)
        ]

    def _lags(self, job: PutJob, member: str) -> bool:
        if member not in self.flows.meter.map.tiers:
            return False
        lagging, _ = self._may_lag(job)
        return member in lagging

    def _settle(self, job: PutJob) -> None:
        """Moves the unfinished copies to the background when the put ends, within MAX_BACKGROUND_BYTES."""
        self._watched.pop(job, None)
        for member, copy in list(job.copies.items()):
            if copy.running:
                self._move_to_background(job, member)
        job.release_if_idle()

    def _move_to_background(self, job: PutJob, member: str) -> None:
        copy = job.copies[member]
        copy.background = True
        if not self._background[member]:
            self._progress_at[member] = trio.current_time()
        self._background[member] += job.size
        limit_bytes = MAX_BACKGROUND_BYTES
        if member in self.flows.meter.map.tiers:
            # Copies that were sent before their line proved slow cannot be recalled, and no further ones follow them.
            limit_bytes *= 2
        if self._background[member] > limit_bytes:
            route = copy.route
            self._mark_ended(job, member)
            self._leave_to_repair()
            if not route.pending and route.scope is not None:
                route.scope.cancel()


class ShortageTimer:
    """Measures how long too few members have been available, excluding pauses of this process."""

    def __init__(self, now: float) -> None:
        self._looked_at = now
        self._shortage_s = 0.0

    def look(self, now: float, is_short: bool) -> float:
        """Returns that time in seconds, or 0.0 if `is_short` is false. Each call adds at most MAX_LOOK_S."""
        step = min(now - self._looked_at, MAX_LOOK_S)
        self._looked_at = now
        self._shortage_s = self._shortage_s + step if is_short else 0.0
        return self._shortage_s

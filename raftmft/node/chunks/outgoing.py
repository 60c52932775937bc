"""Has workers send the chunks of their uploads to the members that the replicator chooses (worker/copy_sender.py).

An *order* names a chunk and a chain of members, and the worker reports one result for each of them. Like a request of
cluster/bulk.py, an order counts against the worker's budget for its first member until that has answered, even if the
replicator has abandoned it. This limits the buffers that a worker has in use for a stalled member.

If a worker cannot reach a member that this node still hears, the node sends the chunk over its own bulk connection.
That member is stopping or replacing a worker.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count

import trio

from raftmft.cluster.bulk import MAX_IN_FLIGHT_BYTES, REQUEST_COST_BYTES, ByteBudget, OnResult
from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.local_chunks import Buffer
from raftmft.cluster.put_state import Chain, InTask
from raftmft.errors import RaftmftError
from raftmft.node.workers.workers import Worker
from raftmft.store.format import Location
from raftmft.wire.worker.copies import ChunksSent, ReadHeldChunk, ReleaseChunk, SendChunk
from raftmft.wire.worker.routing import handles

MAX_READS = 2
"""How many chunks the node reads at a time in order to send or verify them itself."""
_WORKER_GONE = "the worker that had the chunk has ended"


@dataclass(slots=True)
class _Order:
    """An order in progress. `left` contains the members without a result, in the order of the chain."""

    chunk: WorkerChunk
    first: str
    left: list[str]
    budget: ByteBudget
    cost: int
    on_result: OnResult
    in_task: InTask


class OutgoingCopies:
    """Tracks the orders of all workers. `chain` and `reachable` are the same as in Replicator, and `read_unverified`
    as in SegmentStore.
    """

    def __init__(
        self, chain: Chain, reachable: Callable[[str], bool], read_unverified: Callable[[Location, bytes], Buffer]
    ) -> None:
        self._chain = chain
        self._reachable = reachable
        self._read_unverified = read_unverified
        self._orders: dict[int, _Order] = {}
        self._numbers = count()
        self._budgets: dict[tuple[str, str], ByteBudget] = {}
        """By the name of the worker and the first member of the chain."""
        self._reading = trio.Semaphore(MAX_READS)

    @property
    def in_flight_bytes(self) -> int:
        """The bytes charged for the orders whose first members have not answered."""
        return sum(budget.used for budget in self._budgets.values())

    def send(self, chunk: WorkerChunk, members: Sequence[str], on_result: OnResult, in_task: InTask) -> None:
        """See ChunkSource. An order needs a task only if it has to wait for its budget, or fails."""
        if chunk.worker.link.is_gone:
            return in_task(_raise_worker_gone)
        key = chunk.worker.name, members[0]
        if (budget := self._budgets.get(key)) is None:
            budget = self._budgets[key] = ByteBudget(MAX_IN_FLIGHT_BYTES)
        order = _Order(
            chunk,
            first=members[0],
            left=list(members),
            budget=budget,
            cost=chunk.size + REQUEST_COST_BYTES,
            on_result=on_result,
            in_task=in_task,
        )
        if budget.try_take(order.cost):
            self._place(order)
        else:
            in_task(partial(self._place_later, order))

    async def _place_later(self, order: _Order) -> None:
        await order.budget.take(order.cost)
        if order.chunk.worker.link.is_gone:
            order.budget.give(order.cost)
            raise PeerUnreachable(_WORKER_GONE)
        self._place(order)

    def _place(self, order: _Order) -> None:
        number = next(self._numbers)
        self._orders[number] = order
        order.chunk.worker.link.notify(SendChunk(number, order.chunk.id, order.chunk.source, list(order.left)))

    async def _send_here(self, order: _Order, failure: str) -> None:
        """Sends the chunk of a failed order from this process, or raises PeerUnreachable."""
        if order.first not in order.left or not self._reachable(order.first):
            raise PeerUnreachable(failure)
        try:
            data = await self.read(order.chunk)
        except RaftmftError as error:
            raise PeerUnreachable(str(error)) from error
        await self._chain(order.left, order.chunk.id, data, order.on_result)

    async def read(self, chunk: WorkerChunk) -> Buffer:
        """Returns the chunk's unverified data. Raises RaftmftError."""
        async with self._reading:
            try:
                if isinstance(chunk.source, int):
                    return await chunk.worker.link.request(ReadHeldChunk(chunk.source))
                return await trio.to_thread.run_sync(self._read_unverified, chunk.source, chunk.id)
            except trio.BrokenResourceError:
                raise RaftmftError(_WORKER_GONE) from None
            except OSError as error:
                raise RaftmftError(f"this node cannot read its disk: {error.strerror}") from error

    @handles
    def sent(self, worker: Worker, report: ChunksSent) -> None:
        """Handles copies.sent."""
        for number, member, refusal in report.results:
            order = self._orders.get(number)
            if order is None or order.chunk.worker is not worker or member not in order.left:
                continue
            order.left.remove(member)
            if member == order.first:
                order.budget.give(order.cost)
            if not order.left:
                del self._orders[number]
            order.on_result(member, refusal)
        for number, reason in report.failures:
            if number in self._orders and self._orders[number].chunk.worker is worker:
                self._fail(number, reason)

    def forget(self, worker: Worker) -> None:
        """Ends the orders of a worker that has exited."""
        self._budgets = {
            (name, member): budget for (name, member), budget in self._budgets.items() if name != worker.name
        }
        for number in [number for number, order in self._orders.items() if order.chunk.worker is worker]:
            self._fail(number, _WORKER_GONE)

    def _fail(self, number: int, reason: str) -> None:
        order = self._orders.pop(number)
        if order.first in order.left:
            order.budget.give(order.cost)
        order.in_task(partial(self._send_here, order, reason))


async def _raise_worker_gone() -> None:
    raise PeerUnreachable(_WORKER_GONE)


@dataclass(slots=True)
class WorkerChunk:
    """The replicator's ChunkSource for a chunk in a worker's segment, or with the number `source` in its outbox."""

    copies: OutgoingCopies
    worker: Worker
    id: bytes
    source: Location | int
    size: int

    def send(self, members: Sequence[str], on_result: OnResult, in_task: InTask) -> None:
        """See ChunkSource."""
        self.copies.send(self, members, on_result, in_task)

    async def read(self) -> Buffer:
        """See ChunkSource."""
        return await self.copies.read(self)

    def release(self) -> None:
        """See ChunkSource."""
        if isinstance(self.source, int):
            self.worker.link.notify(ReleaseChunk(self.source))

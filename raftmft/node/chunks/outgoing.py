"""Has workers send the chunks of their uploads to the members that the replicator chooses (worker/copy_sender.py).

An *order* names a chunk and a chain of members, and the worker reports one result for each of them. Like a request of
cluster/bulk.py, an order counts against the worker's budget for its first member until that has answered, even if the
replicator has abandoned it. This limits the buffers that a worker has in use for a stalled member.

If a worker cannot reach a member that this node still hears, the node sends the chunk over its own bulk connection.
That member has an earlier version, is stopping, or is replacing a worker.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import count

import trio

from raftmft.cluster.bulk import MAX_IN_FLIGHT_BYTES, REQUEST_COST_BYTES, ByteBudget, OnResult
from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.local_chunks import Buffer
from raftmft.cluster.replicator import Chain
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
    """An order in progress. `left` contains the members without a result, and `failure` why they will have none."""

    worker: Worker
    first: str
    left: set[str]
    budget: ByteBudget
    cost: int
    on_result: OnResult
    failure: str = ""
    done: trio.Event = field(default_factory=trio.Event)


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
        self._reading = trio.Semaphore(MAX_READS)

    @property
    def in_flight_bytes(self) -> int:
        """The bytes charged for the orders whose first members have not answered."""
        return sum(budget.used for budget in self._budgets.values())

    async def send(self, chunk: WorkerChunk, members: Sequence[str], on_result: OnResult) -> None:
        """Like BulkPool.chain."""
        if chunk.worker.link.is_gone:
            raise PeerUnreachable(_WORKER_GONE)
        budget = self._budgets.setdefault((chunk.worker.name, members[0]), ByteBudget(MAX_IN_FLIGHT_BYTES))
        order = _Order(chunk.worker, members[0], set(members), budget, chunk.size + REQUEST_COST_BYTES, on_result)
        await budget.take(order.cost)
        number = next(self._numbers)
        self._orders[number] = order
        if chunk.worker.link.is_gone:
            self._fail(number, _WORKER_GONE)
        else:
            chunk.worker.link.notify(SendChunk(number, chunk.id, chunk.source, list(members)))
        await order.done.wait()
        if not order.left:
            return
        if order.first not in order.left or not self._reachable(order.first):
            raise PeerUnreachable(order.failure)
        try:
            data = await self.read(chunk)
        except RaftmftError as error:
            raise PeerUnreachable(str(error)) from error
        await self._chain([member for member in members if member in order.left], chunk.id, data, on_result)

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
            if order is None or order.worker is not worker or member not in order.left:
                continue
            order.left.remove(member)
            if member == order.first:
                order.budget.give(order.cost)
            if not order.left:
                self._orders.pop(number).done.set()
            order.on_result(member, refusal)
        for number, reason in report.failures:
            if number in self._orders and self._orders[number].worker is worker:
                self._fail(number, reason)

    def forget(self, worker: Worker) -> None:
        """Ends the orders of a worker that has exited."""
        self._budgets = {key: budget for key, budget in self._budgets.items() if key[0] != worker.name}
        for number in [number for number, order in self._orders.items() if order.worker is worker]:
            self._fail(number, _WORKER_GONE)

    def _fail(self, number: int, reason: str) -> None:
        order = self._orders.pop(number)
        if order.first in order.left:
            order.budget.give(order.cost)
        order.failure = reason
        order.done.set()


@dataclass(slots=True)
class WorkerChunk:
    """The replicator's Source for a chunk in a worker's segment, or with the number `source` in its outbox."""

    copies: OutgoingCopies
    worker: Worker
    id: bytes
    source: Location | int
    size: int

    def send(self, members: Sequence[str], on_result: OnResult) -> Awaitable[None]:
        """See Source."""
        return self.copies.send(self, members, on_result)

    async def read(self) -> Buffer:
        """See Source."""
        return await self.copies.read(self)

    def release(self) -> None:
        """See Source."""
        if isinstance(self.source, int):
            self.worker.link.notify(ReleaseChunk(self.source))

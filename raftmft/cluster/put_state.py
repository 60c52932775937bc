"""What the replicator knows about one put: its chunk, what it waits for, and the state of each copy."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Protocol

import trio

from raftmft.cluster.bulk import OnResult

Buffer = bytes | bytearray | memoryview
Chain = Callable[[Sequence[str], bytes, Buffer, OnResult], Awaitable[None]]
InTask = Callable[[Callable[[], Awaitable[None]]], None]


class ChunkSource(Protocol):
    """A chunk of `size` bytes that can be sent to other members."""

    id: bytes
    size: int

    def send(self, members: Sequence[str], on_result: OnResult, in_task: InTask) -> None:
        """Begins to send the chunk as BulkPool.chain does. Results arrive only after this has returned.

        A step that waits or raises is passed to `in_task`, and is cancelled or skipped if the copies are abandoned.
        """

    async def read(self) -> Buffer:
        """Returns the unverified data. Raises RaftmftError."""

    def release(self) -> None:
        """Frees the data, which will not be sent again. Idempotent."""


class Requester(Protocol):
    """The request that waits for a put (node/workers/responder.py)."""

    def in_task(self, work: Callable[[], Awaitable[None]], /, *, then: Callable[[None], object]) -> None:
        """Awaits `work` in a task and calls `then`. An error ends the request."""

    def on_end(self, release: Callable[[], object]) -> None:
        """Calls `release` when the request ends in any way."""


class InMemory:
    """The ChunkSource for data in this process."""

    def __init__(self, chain: Chain, chunk_id: bytes, data: Buffer) -> None:
        self._chain = chain
        self._data = data
        self.id = chunk_id
        self.size = len(data)

    def send(self, members: Sequence[str], on_result: OnResult, in_task: InTask) -> None:
        in_task(lambda: self._chain(members, self.id, self._data, on_result))

    async def read(self) -> Buffer:
        return self._data

    def release(self) -> None:
        self._data = b""


@dataclass(frozen=True, slots=True)
class Demand:
    """What a put waits for. The functions are called repeatedly, because less may suffice once members are down."""

    copies: Callable[[], int]
    """Returns the number of copies, apart from one that the caller has made on this member."""
    second_zone: Callable[[Collection[str]], Collection[str]] = lambda holders: ()
    """Returns the members of which one must store the chunk besides these holders, or nothing if none has to."""
    may_stand_in: bool = False
    """Whether a copy on this member would add to the count."""


class CopyRoute:
    """The path of a chunk to one member or along a chain. `pending` contains the members without a result yet."""

    def __init__(self, members: tuple[str, ...], started_at: float) -> None:
        self.members = members
        self.started_at = started_at
        self.pending = set(members)
        self.scope: trio.CancelScope | None = None
        """Cancels the step that runs in a task."""


class Copy:
    """The latest attempt to send the chunk to one member."""

    def __init__(self, route: CopyRoute) -> None:
        self.route = route
        self.started_at = route.started_at
        self.failed_at = float("-inf")
        self.running = True
        self.background = False


class PutJob:
    """The state of one put, which lasts as long as any of its copies is in progress."""

    def __init__(
        self, source: ChunkSource, demand: Demand, owners: list[str], retry_s: float, spare_owners: int
    ) -> None:
        self.started_at = trio.current_time()
        self.owners = owners
        """The owners other than this member."""
        self.source = source
        self.chunk_id = source.id
        self.size = source.size
        self.demand = demand
        self.need = demand.copies()
        self._retry_s = retry_s
        self.spare_owners = spare_owners
        """The number of owners beyond the write quorum."""
        self.targets: list[str] = []
        """The other owners that are alive and not avoided, and the stand-ins for full ones."""
        self.deferred: list[str] = []
        """The targets whose copies are left to their repairers."""
        self.copies: dict[str, Copy] = {}
        self.stored_by: dict[str, None] = {}
        self.unreachable: dict[str, str] = {}
        self.refusals: dict[str, str] = {}
        self.is_refused = False
        """Whether a member refused a copy that this member had sent to it directly."""
        self.is_verified = False
        self.changed: trio.Event | None = None

    @property
    def has_all_owners(self) -> bool:
        """Whether no owner lacks a first copy or a replacement, and their copies would be enough."""
        return len(self.targets) == len(self.owners) >= self.need

    def is_met_by(self, holders: Collection[str]) -> bool:
        """Returns whether copies on these members would be sufficient."""
        return len(holders) >= self.need and not self.demand.second_zone(holders)

    def is_done(self) -> bool:
        """Returns whether the chunk may be acknowledged."""
        return self.is_met_by(self.stored_by)

    def shortfall(self) -> str:
        """Describes which copies are missing, for an error message."""
        if len(self.stored_by) >= self.need:
            return "no members in a second zone stored the chunk"
        return f"{len(self.stored_by)} of {self.need} other members stored the chunk"

    async def wait_for_change(self) -> None:
        """Waits until a member answers or fails, or for RETRY_S."""
        self.changed = trio.Event()
        with trio.move_on_after(self._retry_s):
            await self.changed.wait()

    def may_start(self, member: str, now: float) -> bool:
        """Returns False if the member's copy is in progress, is stored, or failed less than RETRY_S ago."""
        copy = self.copies.get(member)
        if copy is None:
            return True
        return not (copy.running or member in self.stored_by or now - copy.failed_at < self._retry_s)

    def answered(self, member: str, refusal: str = "") -> None:
        """Records the member's result, which replaces any earlier error."""
        self.unreachable.pop(member, None)
        self.refusals.pop(member, None)
        if refusal:
            self.refusals[member] = refusal
        else:
            self.stored_by[member] = None

    def release_if_idle(self) -> None:
        """Frees the data if no copy is in progress. Called after the put has ended. Late results may still arrive."""
        if not any(copy.running for copy in self.copies.values()):
            self.source.release()

    def errors_suffix(self) -> str:
        """Returns the members' errors, formatted as a suffix for a one-line error message."""
        errors = {**self.unreachable, **self.refusals}
        return f" ({'; '.join(errors[member] for member in sorted(errors))})" if errors else ""

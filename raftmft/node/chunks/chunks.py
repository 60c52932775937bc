"""The node's side of chunk I/O: locating and fetching chunks for workers, and replicating the chunks of uploads.

A worker appends a chunk to its own segment and reports it (`chunk.put`) before its fdatasync. Meanwhile, the node has
the worker send the chunk to the other owners (outgoing.py), and answers when enough of them store it durably. The
worker's own copy counts because the worker requests a publish or checkpoint only after its fdatasync. A chunk that this
member does not own normally stays in the worker's memory instead (`chunk.put_held`). Before appending a chunk, a worker
may offer it for deduplication (dedup.py).

While the local disk is full, other members store all copies, and chunk data may travel over the worker link
(`pass_on`, `fetch`).
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.local_chunks import look_up
from raftmft.cluster.put_state import Demand
from raftmft.cluster.repairer import Repairer
from raftmft.cluster.replicator import NoSpaceLeft, Replicator
from raftmft.coordination.survival import write_quorum
from raftmft.core.manifest import EMPTY, ID_SIZE, MAX_STORED, Manifest
from raftmft.core.members import placement
from raftmft.errors import FailureCondition, RaftmftError, TemporaryOutage, condition_of
from raftmft.logs.lines import fields
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.dedup import Deduplicator
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.outgoing import OutgoingCopies, WorkerChunk
from raftmft.node.chunks.presence import Presence
from raftmft.node.chunks.write_policy import WritePolicy
from raftmft.node.workers.responder import Responder
from raftmft.node.workers.workers import Worker
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import ChunkCorrupt, StoreFull
from raftmft.store.format import Location
from raftmft.text.display import counted
from raftmft.wire.worker.chunks import BadChunk, FetchChunk, LocateChunks, OfferChunk, PassChunk, Place, PutChunk
from raftmft.wire.worker.copies import PutHeldChunk
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

MAX_IDS_PER_REQUEST = 4096
FETCH_LIMIT_S = 30.0


@dataclass(slots=True, eq=False)
class RunningUpload:
    """A running upload: the worker that writes it, and its pending and failed puts."""

    worker: Worker
    pending: int = 0
    failure: str = ""
    """Why one of its chunks could not be stored, or "". The upload can then not be published."""
    condition: FailureCondition = FailureCondition.NONE
    """The condition of the error in `failure`."""
    oldest_epoch: int = 0
    """The oldest placement epoch under which any of its content was acknowledged."""
    has_old_rest: bool = False
    """Only a prefix was confirmed again, so the chunks after it may be older than `oldest_epoch`."""
    puts_by_epoch: Counter[int] = field(default_factory=Counter)
    """The number of puts in progress, by the placement epoch in which they began."""
    ended: bool = False
    uid: int | None = None
    """The uid of the target home, once that home has been indexed for deduplication."""
    staged_by: int = 0
    """The uid of the user of a staged upload."""
    source: Manifest = EMPTY
    """The file that it last copied from, which has been checked for missing chunks."""

    def if_running(self) -> RunningUpload | None:
        """Returns this upload, or None if it has ended."""
        return None if self.ended else self

    def put_begins(self, epoch: int) -> None:
        """Records that a chunk is being acknowledged under this placement epoch, until `put_ends`."""
        self.pending += 1
        self.puts_by_epoch[epoch] += 1
        self.oldest_epoch = min(self.oldest_epoch, epoch)

    def put_ends(self, epoch: int) -> None:
        """Undoes `put_begins`, apart from `oldest_epoch`."""
        self.pending -= 1
        self.puts_by_epoch[epoch] -= 1
        if not self.puts_by_epoch[epoch]:
            self.puts_by_epoch.pop(epoch)


class Chunks:
    """Serves the workers' chunk.* requests.

    `members` returns the storing members, and `replicas` the number of copies. `disk_bytes` returns the cluster's total
    and free capacity.
    """

    def __init__(
        self,
        me: str,
        storage: SegmentStore,
        replicator: Replicator,
        fetcher: ChunkFetcher,
        repairer: Repairer,
        members: Callable[[], placement.Members],
        replicas: Callable[[], int],
        coverage: Coverage,
        policy: WritePolicy,
        deduplicator: Deduplicator,
        in_use: InUse,
        outgoing: OutgoingCopies,
        disk_bytes: Callable[[], tuple[int, int]] = lambda: (0, 0),
        presence: Presence | None = None,
    ) -> None:
        self._presence = presence
        self._outgoing = outgoing
        self._policy = policy
        self._deduplicator = deduplicator
        self.in_use = in_use
        self._me = me
        self._storage = storage
        self._coverage = coverage
        self.disk_bytes = disk_bytes
        self._replicator = replicator
        self._fetcher = fetcher
        self._repairer = repairer
        self._members = members
        self._replicas = replicas
        self._uploads: dict[int, RunningUpload] = {}
        self._last_staged = 0

    def locate(self, ids: list[bytes]) -> list[Place | None]:
        """Returns the place of each chunk, or None for a chunk that this node does not store."""
        self._fetcher.expect(ids)
        return list(map(self._storage.find, ids))

    def begin(
        self, upload: int, worker: Worker, placement: int, content: Manifest = EMPTY, *, has_old_rest: bool = False
    ) -> None:
        """Registers an upload of this worker. `content` is the version that it continues, and `placement` is the epoch
        under which that was acknowledged, or 0 if unknown. With `has_old_rest`, it is confirmed again at the publish.
        """
        self._policy.ended(self._uploads.get(upload))
        self._uploads[upload] = RunningUpload(worker, oldest_epoch=placement, has_old_rest=has_old_rest)
        self.in_use.begun(upload, content)

    def begin_staged(self, worker: Worker, uid: int) -> int:
        """Registers an upload that the state does not list, and returns its number, which is negative."""
        self._last_staged -= 1
        self.begin(self._last_staged, worker, self._coverage.epoch())
        self._uploads[self._last_staged].staged_by = uid
        return self._last_staged

    def inherits(self, upload: int, placement: int = 0, content: Manifest = EMPTY) -> None:
        """Records that the upload reuses content that was acknowledged under this placement epoch (0 if unknown)."""
        if (known := self._uploads.get(upload)) is not None:
            known.oldest_epoch = min(known.oldest_epoch, placement)
            self.in_use.inherits(upload, content)

    async def require_source(self, upload: int, source: Manifest) -> None:
        """Checks a file that the upload is about to copy from, once for all its ranges. Raises as Presence.require."""
        known = self._uploads.get(upload)
        if known is None or known.source == source or source.problem():
            return  # the state machine rejects an ended upload and a malformed manifest
        if self._presence is not None:
            await self._presence.require(source, "the source file")
        known.source = source

    async def covered(self, upload: int, manifest: Manifest, is_prefix: bool = False) -> int:
        """Returns a placement epoch under which a write quorum of the owners stores every chunk of `manifest`.

        `manifest` is the upload's content or a prefix of it. Its chunks are confirmed again if any of them was
        acknowledged under an earlier epoch.
        """
        known = self._uploads.get(upload)
        if known is None:
            raise RaftmftError("the upload has ended")
        if known.oldest_epoch != self._coverage.epoch() or (known.has_old_rest and not is_prefix):
            put_epochs = list(known.puts_by_epoch)
            epoch = await self._coverage.ensure(manifest)
            # A put that was already in progress may complete with the owners of its own epoch.
            known.oldest_epoch = min([epoch, *put_epochs, *known.puts_by_epoch])
            known.has_old_rest = is_prefix
        return known.oldest_epoch

    def worker_of(self, upload: int) -> Worker | None:
        """Returns the worker that writes the upload on this node, or None."""
        known = self._uploads.get(upload)
        return None if known is None else known.worker

    def uploads_of(self, writer: str) -> set[int]:
        """Returns the running uploads of the worker with this segment writer name. Any thread may call it."""
        return {upload for upload, known in self._uploads.copy().items() if known.worker.name == writer}

    def end(self, upload: int) -> None:
        """Forgets an upload that was published or aborted."""
        known = self._uploads.pop(upload, None)
        if known is not None:
            known.ended = True
            self._policy.ended(known)
            self.in_use.ended(upload)

    def forget(self, worker: Worker) -> None:
        """Ends the uploads of a worker that has exited."""
        self._outgoing.forget(worker)
        for upload in [number for number, known in self._uploads.items() if known.worker is worker]:
            self.end(upload)

    def check_all_held(self, upload: int) -> None:
        """Raises RaftmftError unless all puts of the upload have completed successfully."""
        known = self._uploads.get(upload)
        if known is None:
            raise RaftmftError("the upload has ended")
        if known.failure or known.pending:
            text = known.failure or f"{counted(known.pending, 'chunk')} not replicated yet"
            raise RaftmftError(text).due_to(known.condition)

    @handles
    def put(self, worker: Worker, request: PutChunk, reply: Responder[None]) -> None:
        """Handles chunk.put: indexes a chunk that the worker has appended, and replicates it to the other owners.

        Answers once a write quorum stores it. The worker's copy counts if this member is an owner. After an error, such
        as too few reachable owners, the upload cannot be published.
        """
        upload, chunk_id, location = self._reported(worker, request)
        try:
            # A location that does not exist would later fail a sync and stop the node.
            self._storage.check(location, chunk_id)
            self._storage.index.add(chunk_id, location)
        except BaseException as error:
            upload.failure = f"a chunk could not be stored: {error}"
            upload.condition = FailureCondition.NONE
            self._drop_if_damaged(chunk_id, location, error)
            raise
        members = self._members()
        if len(members) == 1 and members[0].id == self._me:
            upload.oldest_epoch = min(upload.oldest_epoch, self._coverage.epoch())
            return reply.send(None)
        owners = self._owners(chunk_id, members, request.is_index)
        demand = self._demand(upload, reply, has_own_copy=self._me in owners)
        reply.on_end(lambda: self._drop_if_damaged(chunk_id, location, reply.error))
        chunk = WorkerChunk(self._outgoing, worker, chunk_id, location, location.length)
        self._replicator.begin_put(chunk, owners, demand, reply, partial(reply.send, None))

    def _drop_if_damaged(self, chunk_id: bytes, location: Location, error: BaseException | None) -> None:
        if isinstance(error, ChunkCorrupt):
            log.error(
                "chunk %s of an upload is damaged at %s:%d: %s",
                chunk_id.hex()[:16],
                location.segment,
                location.offset,
                error,
                extra=fields(chunk=chunk_id, file=location.segment),
            )
            self._storage.drop(chunk_id, location)

    def _reported(self, worker: Worker, request: PutChunk) -> tuple[RunningUpload, bytes, Location]:
        """Validates the request and marks its chunk as in use. Returns the upload and the chunk's id and location."""
        chunk_id = _valid_id(request.id)
        location = _valid_location(request)
        if not location.segment.startswith(f"{worker.name}-"):
            raise RaftmftError("a worker may only report chunks in its own segments")
        upload = self._running_upload(worker, request.upload)
        # Before any member indexes the chunk, so that no sweep can find it without learning that it is in use.
        self.in_use.stores(request.upload, chunk_id)
        return upload, chunk_id, location

    @handles
    def put_held(self, worker: Worker, request: PutHeldChunk, reply: Responder[bool]) -> None:
        """Handles chunk.put_held: like `put`, but for a chunk that the worker has not appended."""
        chunk_id = _valid_id(request.id)
        if not request.is_disk_full and self._me in self._owners(chunk_id, self._members(), request.is_index):
            return reply.send(False)  # the placement has just changed
        upload, owners = self._reported_for_others(worker, request, request.length)
        demand = self._demand(upload, reply, has_own_copy=False)
        chunk = WorkerChunk(self._outgoing, worker, chunk_id, request.number, request.length)
        self._replicator.begin_put(chunk, owners, demand, reply, partial(reply.send, True))

    @handles
    def pass_on(self, worker: Worker, request: PassChunk, reply: Responder[None]) -> None:
        """Handles chunk.pass: like `put_held`, but both the local disk and the worker's outbox are full."""
        upload, owners = self._reported_for_others(worker, request, len(request.data))
        demand = self._demand(upload, reply, has_own_copy=False)
        put = partial(self._replicator.put, request.id, lambda: request.data, owners, demand)
        reply.in_task(put, then=lambda _: reply.send(None))

    def _reported_for_others(
        self, worker: Worker, request: PutHeldChunk | PassChunk, length: int
    ) -> tuple[RunningUpload, Sequence[str]]:
        """Like `_reported`, for a chunk without a local copy. Returns the upload and the members to store it."""
        if not 0 < length <= MAX_STORED:
            raise ValueError("the chunk is empty or too large")
        chunk_id = _valid_id(request.id)
        upload = self._running_upload(worker, request.upload)
        self.in_use.stores(request.upload, chunk_id)
        others = [member for member in self._members() if member.id != self._me]
        return upload, self._owners(chunk_id, others, request.is_index)

    def _owners(self, chunk_id: bytes, members: placement.Members, is_index: bool) -> Sequence[str]:
        """Returns those of `members` that should store the chunk."""
        copies = len(members) if is_index else min(self._replicas(), len(members))
        return placement.owners(chunk_id, members, copies)

    def _demand(self, upload: RunningUpload, reply: Responder[None] | Responder[bool], *, has_own_copy: bool) -> Demand:
        """Returns what a chunk must wait for. It is pending until the reply, and an error fails the upload."""
        epoch = self._coverage.epoch()
        demand = self._policy.demand(has_own_copy=has_own_copy, upload=upload.if_running)

        def other_copies() -> int:
            copies = demand.copies()
            self._note_copies(upload, copies + 1 if has_own_copy else copies)
            return copies

        def ended() -> None:
            upload.put_ends(epoch)
            if reply.error is None:
                return
            upload.condition = condition_of(reply.error)
            if isinstance(reply.error, NoSpaceLeft):
                upload.failure = str(reply.error)
            else:
                upload.failure = f"a chunk could not be copied to {other_copies()} other members: {reply.error}"

        upload.put_begins(epoch)
        reply.on_end(ended)
        return Demand(copies=other_copies, second_zone=demand.second_zone, may_stand_in=demand.may_stand_in)

    @handles
    async def offer(self, worker: Worker, request: OfferChunk) -> bool:
        """Handles chunk.offer: returns whether a write quorum stores the chunk durably and the user may know that.

        If so, the chunk counts for the upload as if it had been put. Otherwise, the worker must store it as usual.
        """
        chunk_id = _valid_id(request.id)
        upload = self._running_upload(worker, request.upload)
        members = self._members()
        self.in_use.stores(request.upload, chunk_id)
        if upload.uid is None:
            upload.uid = await self._deduplicator.begin(request.upload, upload.staged_by)
        owners = placement.owners(chunk_id, members, min(self._replicas(), len(members)))
        epoch = self._coverage.epoch()
        upload.put_begins(epoch)
        try:
            needed = self._policy.awaited_among(owners, upload.if_running())
            self._note_copies(upload, needed)
            return await self._deduplicator.hit(
                upload.uid, chunk_id, owners, needed, lambda held: self._policy.second_zone(held, upload.if_running())
            )
        finally:
            upload.put_ends(epoch)

    def _running_upload(self, worker: Worker, number: int) -> RunningUpload:
        upload = self._uploads.get(number)
        if upload is None or upload.worker is not worker:
            raise RaftmftError("the upload has ended")
        return upload

    def _note_copies(self, upload: RunningUpload, copies: int) -> None:
        """Records that a chunk of the upload may be acknowledged with this many copies."""
        if copies < write_quorum(self._replicas()):
            upload.oldest_epoch = 0  # absent owners may be back when it is published, and are then asked again

    @handles
    async def locate_request(self, _: Worker, request: LocateChunks) -> list[Place | None]:
        """Handles chunk.locate."""
        ids = [_valid_id(chunk_id) for chunk_id in request.ids]
        if len(ids) > MAX_IDS_PER_REQUEST:
            raise RaftmftError(f"at most {MAX_IDS_PER_REQUEST} ids are allowed per request")
        self._fetcher.expect(ids)
        return await look_up(self._storage.find_many, ids)

    @handles
    async def fetch(self, _: Worker, request: FetchChunk) -> Place | bytes:
        """Handles chunk.fetch: fetches a chunk from any member that stores it, and returns its local place.

        Returns the chunk's data instead if this node has no space for it. Raises RaftmftError if it is unavailable.
        """
        chunk_id = _valid_id(request.id)
        with trio.move_on_after(FETCH_LIMIT_S):
            try:
                place = await self._fetcher.fetch(chunk_id)
            except StoreFull:
                return bytes(await self._fetcher.read(chunk_id))
            return place.segment, place.offset, place.length
        raise TemporaryOutage(f"a chunk of this file could not be fetched within {FETCH_LIMIT_S:.0f} s; try again")

    @handles
    async def bad(self, _: Worker, request: BadChunk) -> None:
        """Handles chunk.bad: drops a copy that does not match its hash, and schedules its repair."""
        chunk_id = _valid_id(request.id)
        location = self._storage.find(chunk_id)
        if location is not None and (location.segment, location.offset) == (request.segment, request.offset):
            log.error(
                "chunk %s at %s:%d is damaged; fetching it from another member",
                chunk_id.hex()[:16],
                location.segment,
                location.offset,
                extra=fields(chunk=chunk_id, file=location.segment),
            )
            self._storage.forget(chunk_id, location)
            self._repairer.damaged(chunk_id)


def _valid_id(value: bytes) -> bytes:
    if len(value) != ID_SIZE:
        raise ValueError("a chunk id must be 32 bytes")
    return value


def _valid_location(request: PutChunk) -> Location:
    segment = request.segment
    offset = request.offset
    length = request.length
    if "/" in segment or offset < 0 or not 0 < length <= MAX_STORED:
        raise ValueError("the chunk location is invalid")
    return Location(segment, offset, length)

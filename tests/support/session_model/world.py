"""Two nodes in one process and one loop: the real SFTP engines, chunk writers and readers, `node/services/files.py`,
and the real state machine, without SSH, sockets, other processes and Raft. Clients are `RawSftp`, packet by packet.

The nodes share one machine, as linearizable nodes do; each has a chunk directory of its own, and fetches from the other
one what it lacks. What a node promises is checked where it is promised: no manifest is committed before its chunks are
synced. Nothing here takes time, and nothing ticks, so that a seed gives the same run again.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from contextvars import ContextVar
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from raftmft.core import commands as c
from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES, Manifest, split_ids
from raftmft.core.outcome import OUT_OF_ORDER
from raftmft.errors import RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.read.content import ChunkReader
from raftmft.files.user_session import UserSession
from raftmft.files.write.checkpoint import CheckpointTimings
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.node.chunks.inuse import InUse
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import Rejected, value_of
from raftmft.node.runtime.ordering import ORDERED, RequestOrder, RequestPosition
from raftmft.node.services.files import Files
from raftmft.node.services.inline_uploads import InlineUploads
from raftmft.node.services.staged_uploads import StagedUploads
from raftmft.protocols.ssh.sftp.engine import SftpEngine
from raftmft.protocols.ssh.sftp.operations import Operations
from raftmft.protocols.ssh.sftp.status import status_of
from raftmft.store.contentkeys import ContentKeys
from raftmft.store.segments import Location, SegmentReader
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.worker.chunks import BadChunk, FetchChunk, LocateChunks, OfferChunk, PutChunk
from raftmft.wire.worker.failures import ConfirmFailures, OperationFailed
from raftmft.wire.worker.logins import EndSession
from raftmft.wire.worker.message import WorkerMessage
from raftmft.wire.worker.reads import ReadEnded
from raftmft.wire.worker.routing import Routes
from raftmft.wire.worker.uploads import BeginUpload, ProbeWriter, PublishInline, PutFile
from raftmft.wire.worker.whole_files import CheckUpload
from raftmft.worker.connections import Connections, WorkerTimings
from tests.support.core.machine_world import World
from tests.support.node.serving import CallbackEpoch, served
from tests.support.worker.raw_client import RawSftp, Status
from tests.support.worker.worker_changes import HANG_LIMIT_S

SEGMENT_BYTES = 64 << 20
PATIENT = WorkerTimings(checkpoints=CheckpointTimings(last_s=HANG_LIMIT_S))
"""A slow disk does not cost an upload its last checkpoint."""
_POSITION: ContextVar[RequestPosition | None] = ContextVar("position", default=None)


class TwoNodes:
    """A cluster of two nodes in `folder`. `login` gives sessions; `close` ends it."""

    def __init__(
        self, folder: Path, users: list[str], *, is_inline: bool = False, timings: WorkerTimings = PATIENT
    ) -> None:
        self.world = World(folder / "state.db")
        self.world.rise()  # before the time is set, so that first_raise.py sees the same state in each test
        self.world.now_ms = now_ms()  # the nodes compare expiry times with the real clock
        self.is_inline = is_inline
        self.timings = timings
        for user in users:
            self.world.user(user)
        self.delays: random.Random | None = None
        self.nodes = [Node(self, folder, f"n{number}") for number in (1, 2)]

    async def pause(self) -> None:
        """A turn of the loop; several if `delays` is set, so that sessions get in each other's way differently."""
        for _ in range(self.delays.choice((0, 1, 1, 5, 30)) if self.delays is not None else 1):
            await asyncio.sleep(0)

    async def round_trip(self) -> None:
        """The wait for a barrier or a commit. A test may replace it."""
        await self.pause()

    async def register_inline_uploads(self) -> None:
        """As if they were a second old: the contract lets an exclusive create miss younger ones."""
        await asyncio.gather(
            *(
                channel.begin_registration(handle)
                for node in self.nodes
                for handles in node.connections.inline.by_session.values()
                for handle, channel in handles.items()
            )
        )

    def apply(self, command: c.Command, **envelope: Any) -> dict[str, Any]:
        """Commits a command, and tells who had an upload taken over."""
        outcome = self.world.apply(command, **envelope)
        if outcome.rejection is None and "revoked" in outcome.value:
            for node in self.nodes:
                node.connections.revoked(int(outcome.value["revoked"]))
        return value_of(outcome)

    async def login(self, user: str, node: int) -> Client:
        """A session of a user through a node."""
        return await self.nodes[node].login(user)

    async def close(self) -> None:
        """Ends everything."""
        for node in self.nodes:
            for server in list(node.servers):
                await node.lose(server)
            node.reader.threads.shutdown()
            for thread in (node.writer._appending, node.writer._syncing):
                await thread.run(lambda: None)  # waits for the earlier calls
            node.writer._segments.close()
            node.reader.segments.close()
        self.world.machine.close()


class Node:
    """One node and its worker. `gates` hold chunk operations back until they are set; `held` lists those held."""

    def __init__(self, cluster: TwoNodes, folder: Path, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.store = folder / name
        self.places: dict[bytes, Location] = {}
        self.gates: dict[str, asyncio.Event] = {}
        self.held: list[str] = []
        self.failures: list[OperationFailed] = []
        self.confirmations = 0
        self.worker = SimpleNamespace(name=name, sessions={})
        self.servers: set[Any] = set()
        state = SimpleNamespace(machine=cluster.world.machine, subscribe=lambda *_: None)
        epoch = _Epoch(cluster, f"id-{name}")
        self.files = Files(state, epoch, _Chunks(self), _Reads(epoch))  # type: ignore[arg-type]
        # Its batch needs a trio task, and whether a request prolongs an upload depends on the real clock.
        self.files._prolong = lambda session, path: None
        self._routes = Routes(
            self.files,
            InlineUploads(state, epoch, _Chunks(self), lambda: True, lambda: False),
            StagedUploads(state, epoch, _Chunks(self), lambda: True),
        )
        link: Any = _Link(self)
        keys = ContentKeys()
        keys.go_by([b"k" * 32], encrypts=name == "n1")  # what one stores encrypted and the other plain, both read
        self.writer = ChunkWriter(link, str(self.store), "w0", SEGMENT_BYTES, _broken, keys)
        self.reader = ChunkReader(link, str(self.store), keys)
        self.connections = Connections(link, self.writer, self.reader, 8, cluster.timings)
        self.connections.inline.is_on = cluster.is_inline
        self.connections.inline.max_staging_s = HANG_LIMIT_S

    async def login(self, user: str, number: int = 0) -> Client:
        """A session, with one SFTP channel. `number` is that of a login which is already committed."""
        number = number or self.cluster.world.login(user, f"id-{self.name}")
        session = UserSession(number, user, 1000, "192.0.2.1:5000", self.connections.memory.budget())
        self.worker.sessions[number] = user
        server: Any = _Server(session)
        self.connections.connected(server)
        self.connections.logged_in(server)
        self.servers.add(server)
        channel = _Channel()
        is_clear = asyncio.Event()
        is_clear.set()
        channel.engine = SftpEngine(channel, Operations(self.connections.file_session(session)), is_clear)
        server.engines.append(channel.engine)
        client = Client(None, _Stdin(channel), channel.reader, channel)
        client.node = self
        client.server = server
        return await client.begin()

    async def lose(self, server: Any) -> None:
        """The connection of a session breaks; returns when the session has ended."""
        self.servers.discard(server)
        for engine in server.engines:
            engine.lost()
        self.connections.disconnected(server, [engine.task for engine in server.engines])
        await server.session.ended.wait()

    async def serve(self, request: WorkerMessage) -> object:
        """A request of the worker."""
        if isinstance(request, PutFile | PublishInline) and request.stored:  # this node is the chunk's only owner
            chunk_id, self.places[chunk_id] = await self.writer.append(request.stored, is_index=True)
        if isinstance(request, BeginUpload) and request.exclusive:
            await self.cluster.register_inline_uploads()
        if request in self._routes:
            return await served(self._routes, self.worker, request, _POSITION.get())
        if isinstance(request, CheckUpload):
            return None
        if isinstance(request, ProbeWriter):
            return any(server.session.id == request.writer for node in self.cluster.nodes for server in node.servers)
        if isinstance(request, EndSession):
            self.worker.sessions.pop(request.session)
            self.cluster.apply(c.Logout(request.session, request.reason))
            return None
        if isinstance(request, ConfirmFailures):
            self.confirmations += 1
            return None
        gate = self.gates.get(request.NAME)
        if gate is not None:
            self.held.append(request.NAME)
            await gate.wait()
        if isinstance(request, PutChunk):
            self.places[request.id] = Location(request.segment, request.offset, request.length)
            return None
        if isinstance(request, OfferChunk):
            return any(request.id in node.places for node in self.cluster.nodes)
        if isinstance(request, LocateChunks):
            return [self.places.get(i) for i in request.ids]
        assert isinstance(request, FetchChunk), request
        return await self._fetch(request.id)

    async def _fetch(self, chunk_id: bytes) -> Location:
        for other in self.cluster.nodes:
            if chunk_id in other.places:
                reader = SegmentReader(other.store)
                data = reader.read(other.places[chunk_id], chunk_id)
                reader.close()
                _, place = await self.writer.append(data, is_index=True)  # as it is
                assert place is not None
                self.places[chunk_id] = place
                return place
        raise RaftmftError("a chunk of this file cannot be found on any member")


class Client(RawSftp):
    """A session's channel."""

    node: Node
    server: Any

    async def begin(self) -> Client:
        """INIT."""
        self.raw(b"\x01\x00\x00\x00\x03")
        await self._packet()
        return self

    async def checkpoint_of(self, handle: bytes) -> None:
        """What a handle writes is checkpointed now. Raises Status if that fails."""
        operations = self.channel.engine._operations
        try:
            written = await operations._files._ordinary(operations._handles.known(handle))
            await written.upload.checkpoints.now()
        except RaftmftError as trouble:
            raise Status(*status_of(trouble)) from None

    async def lose(self) -> None:
        """The connection breaks."""
        await self.node.lose(self.server)


class _Server:
    """What Connections needs of a connection."""

    def __init__(self, session: UserSession) -> None:
        self.session = session
        self.engines = list[SftpEngine]()


class _Channel:
    """An SSH channel without SSH: the engine's side is here, the client's side is `_Stdin` and `reader`."""

    has_more_input = False

    def __init__(self) -> None:
        self.reader = asyncio.StreamReader(limit=1 << 24)
        self.engine: SftpEngine | None = None
        self._kept: list[bytes] | None = None

    def write(self, data: bytes) -> None:
        self.reader.feed_data(data)

    def feed(self, data: bytes) -> None:
        """From the client."""
        assert self.engine is not None
        if self._kept is None:
            self.engine.feed(data)
        else:
            self._kept.append(data)

    def pause_reading(self) -> None:
        self._kept = []

    def resume_reading(self) -> None:
        kept = self._kept or []
        self._kept = None
        for data in kept:
            self.feed(data)

    def exit(self, exit_status: int) -> None:
        self.reader.feed_eof()

    def is_closing(self) -> bool:
        return False


class _Stdin:
    def __init__(self, channel: _Channel) -> None:
        self.channel = channel
        self.write = channel.feed


class _Link:
    """Requests and replies pass through the real encoding, so that every value must have its declared type."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._order = RequestOrder()

    async def _serve_in_order(self, call: wire.Call) -> object:
        started: asyncio.Future[RequestPosition] = asyncio.Future()
        self._order.add(*call.order, started.set_result)
        _POSITION.set(position := await started)
        try:
            value = await self._node.serve(call.message())
        except RaftmftError as error:
            position.ended(error)
            raise
        finally:
            _POSITION.set(None)
        position.ended(None)
        return value

    async def request(self, message: Any, operation_id: str = "", order: wire.Order | None = None) -> Any:
        delays = self._node.cluster.delays
        if order is None or (delays and delays.random() < 0.1):  # only a full lane lets a successor overtake
            await self._node.cluster.pause()
        try:
            call = _arrived(wire.request(1, message, order=order))
            value = await (self._node.serve(call.message()) if order is None else self._serve_in_order(call))
            await self._node.cluster.pause()
            return _arrived(wire.success(1, message, value)).value(message)
        except Rejected as refusal:
            raise Refused(refusal.code, str(refusal)) from None

    def notify(self, message: Any) -> None:
        assert _arrived(wire.notification(message)).message() == message
        if isinstance(message, ReadEnded):
            self._node.cluster.apply(c.ReadEnd(((message.session, message.open, message.sent, True),)))
        if isinstance(message, OperationFailed):
            self._node.failures.append(message)
        # fs.release is passed over: no client may notice how late such an upload ends.
        assert not isinstance(message, BadChunk), "a chunk is damaged"


def _arrived(frame: bytes) -> Any:
    return wire.parse(frames.unpack(frame[4:]))


class _Epoch(CallbackEpoch):
    """Commits at once."""

    def __init__(self, cluster: TwoNodes, member: str) -> None:
        self._cluster = cluster
        self._member = member
        self._numbers = itertools.count(1)

    async def value(self, command: c.Command, timeout_s: float = 0) -> dict[str, Any]:
        identity = None
        after = 0
        if (position := _POSITION.get()) is not None and type(command) in ORDERED:
            if (after := position.after) is None:
                raise Rejected(OUT_OF_ORDER.code, OUT_OF_ORDER.text)
            epoch = self._cluster.world.machine.members.epoch(self._member)
            identity = c.CommandId(self._member, epoch, next(self._numbers))
            position.proposed(identity.seq)
        await self._cluster.round_trip()
        return self._cluster.apply(command, identity=identity, after=after)

    async def barrier(self) -> None:
        await self._cluster.round_trip()


class _Reads:
    """Opens are strict: committed before their answer."""

    def __init__(self, epoch: _Epoch) -> None:
        self._epoch = epoch

    def open(self, session: int, path: c.Path, reply: Any, opened: Any, rejected: Any) -> None:
        reply.after_commit(self._epoch, c.OpenRead(session, path), opened, rejected=rejected)

    async def settle(self, session: int) -> None:
        """Nothing waits."""


class _Chunks:
    """Which chunks are here; what is published must be somewhere, whole."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.in_use = InUse(lambda upload: True, lambda file, version: True, None)  # type: ignore[arg-type]

    def locate(self, ids: list[bytes]) -> list[Any]:
        return [self._node.places.get(i) for i in ids]

    def begin(self, upload: int, worker: Any, placement: int, content: Manifest | None = None) -> None:
        """Nothing to note."""

    def begin_staged(self, worker: Any, uid: int) -> int:
        self.in_use.begun(-1)
        return -1

    def inherits(self, upload: int, placement: int = 0, content: Manifest | None = None) -> None:
        """Nothing to note."""

    def end(self, upload: int) -> None:
        """Nothing to note."""

    async def require_source(self, upload: int, source: Manifest) -> None:
        """Nothing is lost here."""

    def check_all_held(self, upload: int) -> None:
        """See `covered`."""

    def worker_of(self, upload: int) -> None:
        """Takeovers are told by TwoNodes.apply."""

    def disk_bytes(self) -> tuple[int, int]:
        """Of a small disk, half full."""
        return 1 << 30, 1 << 29

    async def covered(self, upload: int, manifest: Manifest, is_prefix: bool) -> int:
        assert (manifest.checkpoint_problem() if is_prefix else manifest.problem()) is None
        ids = [i for index in manifest.index_ids() for i in split_ids(self._read(index))]
        assert len(ids) == manifest.indexed
        lengths = [self._length(i) for i in ids + manifest.data_ids()]
        full, tail = divmod(manifest.size, CHUNK_SIZE)
        wanted = full * [CHUNK_SIZE] + [tail] * bool(tail)
        if manifest.later_piece_ids():
            assert sum(lengths[full:]) > tail
            del lengths[full:], wanted[full:]
        assert len(lengths) == len(wanted) and all(
            length - size in (0, ENCRYPTION_BYTES) for length, size in zip(lengths, wanted, strict=True)
        ), "not whole"
        return self._node.cluster.world.placement

    def _length(self, chunk_id: bytes) -> int:
        places = [node.places[chunk_id] for node in self._node.cluster.nodes if chunk_id in node.places]
        assert places, "a manifest names a chunk that nobody has"
        return places[0].length

    def _read(self, chunk_id: bytes) -> bytes:
        for node in self._node.cluster.nodes:
            if chunk_id in node.places:
                reader = SegmentReader(node.store)
                data = reader.read(node.places[chunk_id], chunk_id)
                reader.close()
                return data
        raise AssertionError("a manifest names an index chunk that nobody has")


def _broken(text: str) -> None:
    raise AssertionError(text)

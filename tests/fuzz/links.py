"""The link between a node and its worker, both ends as they run: a broken or captured worker must not end its node."""

from __future__ import annotations

import asyncio
import shutil
import socket
import tempfile
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgpack
import trio

from raftmft.core import commands as c
from raftmft.core.commands import Envelope
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code, Outcome
from raftmft.errors import RaftmftError
from raftmft.node.chunks.chunks import _valid_id, _valid_location
from raftmft.node.chunks.inuse import InUse
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.login_queue import LoginQueue
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.dispatch import Dispatch
from raftmft.node.services.failures import Failures
from raftmft.node.services.files import Files
from raftmft.node.services.logouts import Logouts
from raftmft.node.services.reads import End
from raftmft.node.workers.link import WorkerLink
from raftmft.node.workers.responder import Responder
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.commands import decode_envelope, encode_envelope
from raftmft.wire.frames import FrameError
from raftmft.wire.leases import UP, Amount, Note
from raftmft.wire.worker import bandwidth, chunks, control, failures, handover, logins, names, reads, uploads
from raftmft.wire.worker.message import WorkerMessage
from raftmft.wire.worker.routing import handles
from raftmft.worker.link import LinkToNode
from tests.fuzz.target import Target, chosen, cut, for_choice, refused
from tests.support.core.machine_world import World

SESSION = 4
UPLOAD = 5
SETTINGS = control.Settings("modern", [b"key"], [], 0.0, [b"k" * 32], True)
GREETING = control.Greeting("n1", SETTINGS, "chunks", "w", 1 << 20, 8, "raftmft_test")
MAX_MESSAGES = 8
MAX_COMMANDS = 1000
"""Then the machine is made anew, so that an input finds nearly what the first one found."""


def run(data: bytes) -> None:
    """First byte 0: a stream of frames, in pieces; 1: what a worker says to its node; 2: the other way; 3: a
    hand-over.
    """
    choice, body = chosen(data, 4)
    if choice == 0:
        _stream(body)
    elif choice == 1:
        trio.run(_node_hears, _messages(body))
    elif choice == 2:
        asyncio.run(_worker_hears(frames.LENGTH.pack(len(body)) + body))
    else:
        refused(lambda: handover.decode(body), FrameError)


def _messages(body: bytes) -> list[bytes]:
    """The frames of msgpack values that stand one behind the other; what is none at their end is the last."""
    values = msgpack.Unpacker(strict_map_key=False, max_buffer_size=len(body) or 1)
    values.feed(body)
    edges = [0]
    while len(edges) <= MAX_MESSAGES and edges[-1] < len(body):
        try:
            values.skip()
        except Exception:  # msgpack's own and ValueError: no value begins here
            edges.append(len(body))
            break
        edges.append(values.tell())
    return [frames.LENGTH.pack(b - a) + body[a:b] for a, b in zip(edges, edges[1:], strict=False)]


def _stream(data: bytes) -> None:
    whole = _values([data])
    pieces = _values(cut(data, range(0, len(data), 3)))
    assert whole[1] == pieces[1], "refused in one way of coming, and not in another"
    # What came in one piece with garbage behind it is dropped with it: the link ends.
    assert repr(whole[0]) == repr(pieces[0][: len(whole[0])]) and (whole[1] or len(whole[0]) == len(pieces[0]))
    for value in whole[0]:
        call = refused(lambda value=value: wire.parse(value), FrameError)  # type: ignore[misc]
        if isinstance(call, wire.Call) and (message := refused(call.message, FrameError, RaftmftError)) is not None:
            # Compared as bytes, because NaN equals nothing.
            assert _encoded(_decoded(frame := _encoded(message))) == frame


def _values(pieces: Sequence[bytes]) -> tuple[list[Any], bool]:
    """The values, and whether the stream was refused."""
    reader = frames.FrameReader(1 << 16)
    found = list[Any]()
    for piece in pieces:
        values = refused(lambda piece=piece: reader.feed(piece), FrameError)  # type: ignore[misc]
        if values is None:
            return found, True
        found += values
        assert len(reader._buffer) <= (1 << 16) + 4 + len(piece)
    return found, False


def _encoded(message: Any) -> bytes:
    return wire.request(7, message, "x.1")


def _decoded(frame: bytes) -> WorkerMessage:
    call = wire.parse(frames.FrameReader().feed(frame)[0])
    assert isinstance(call, wire.Call)
    return call.message()


class Node:
    """The node's handler of requests over a real state machine, without Raft, chunks and passwords."""

    def __init__(self, folder: Path) -> None:
        self.world = World(folder / "state.db")
        self.world.user("anna")
        self.begun = trio.Event()
        self.begun.set()
        self.session = self.world.login("anna")
        assert (self.session, self.world.begin(self.session, "up")["upload"]) == (SESSION, UPLOAD), "as the seeds say"
        self.commands = 0
        self.queue = LoginQueue()
        self.in_use = InUse(lambda upload: True, lambda file, version: True, None)  # type: ignore[arg-type]
        state: Any = SimpleNamespace(machine=self.world.machine, subscribe=lambda *_: None)
        me: Any = self
        self.files = Files(state, me, me, me)
        alone: Any = SimpleNamespace(on_message=lambda *_: None, status=lambda: SimpleNamespace(leader=None))
        limits = Bandwidth("m", alone, alone, lambda user: (), list)
        failures = Failures(self.world.machine, me, "id-n1")
        logouts = Logouts(self.world.machine, me, "id-n1", self.files, failures, list)
        self.dispatch = Dispatch(
            me, me, logouts, self.files, me, limits, lambda _: GREETING, trio.lowlevel.checkpoint, failures=failures
        )

    def worker(self) -> Any:
        """A worker with one session."""
        return SimpleNamespace(
            sessions={self.session: "anna"},
            addresses={self.session: "192.0.2.1"},
            half_open={},
            https_half_open={},
            ftp_half_open={},
            note_busy=lambda connections: None,
            about=lambda session: {"session": session},
            number=0,
            name="w",
            bytes_in=0,
            bytes_out=0,
        )

    # Epoch
    async def execute(self, command: c.Command, timeout_s: float = 0) -> Outcome:
        return self._apply(command)

    def submit(self, command: c.Command, done: Any, **_: object) -> None:
        done(self._apply(command))

    def read_then(self, done: Any, **_: object) -> None:
        done(1)

    def _apply(self, command: c.Command) -> Outcome:
        self.commands += 1
        if isinstance(command, c.Logout):
            return Outcome(1)  # the next input needs the session
        return self.world.apply(decode_envelope(encode_envelope(Envelope(command))).command)

    async def value(self, command: c.Command, timeout_s: float = 0) -> dict[str, Any]:
        return value_of(await self.execute(command))

    async def barrier(self) -> None: ...

    # Reads
    def open(self, session: int, path: c.Path, reply: Any, opened: Any, rejected: Any) -> None:
        reply.after_commit(self, c.OpenRead(session, path), opened, rejected=rejected)

    async def settle(self, session: int) -> None: ...

    async def finish(self) -> None: ...

    def ended(self, end: End) -> None:
        encode_envelope(Envelope(c.ReadReport((end[:],))))

    # Logins
    def known_as(self, user: str) -> str:
        return user

    async def password(self, user: str, password: str, address: str, new: str | None, client: str) -> dict[str, Any]:
        return await self.login(user, address, "password", 0)

    async def login(self, user: str, address: str, method: str, credential: int, *more: Any) -> dict[str, Any]:
        return await self.value(c.Login("id-n1", 1, user, address, method, credential))

    async def offered(self, user: str, proof: bytes | str, address: str) -> logins.Verdict:
        return logins.Verdict(0, False)

    check = offered

    def refused(self, user: str, address: str, reason: str) -> None:
        encode_envelope(Envelope(c.LoginRefused("m", ((address, user, reason, 1),))))

    # Chunks
    def locate(self, ids: list[bytes]) -> list[Any]:
        return [None for _ in ids]

    def disk_bytes(self) -> tuple[int, int]:
        return 1 << 30, 1 << 29

    def begin(self, upload: int, worker: Any, placement: int, content: Any) -> None: ...

    def inherits(self, upload: int, placement: int = 0, content: Any = None) -> None: ...

    def end(self, upload: int) -> None: ...

    async def require_source(self, upload: int, source: Any) -> None: ...

    def check_all_held(self, upload: int) -> None: ...

    def worker_of(self, upload: int) -> None: ...

    async def covered(self, upload: int, manifest: Any, is_prefix: bool) -> int:
        return self.world.placement

    @handles
    async def put(self, worker: Any, request: chunks.PutChunk) -> None:
        assert _valid_id(request.id) and _valid_location(request)

    @handles
    async def offer(self, worker: Any, request: chunks.OfferChunk) -> bool:
        return not _valid_id(request.id)

    @handles
    async def pass_on(self, worker: Any, request: chunks.PassChunk) -> None:
        _valid_id(request.id)

    @handles
    async def locate_request(self, worker: Any, request: chunks.LocateChunks) -> list[chunks.Place | None]:
        return self.locate([_valid_id(i) for i in request.ids])

    @handles
    async def fetch(self, worker: Any, request: chunks.FetchChunk) -> chunks.Place | bytes:
        return _valid_id(request.id)

    @handles
    async def bad(self, worker: Any, request: chunks.BadChunk) -> None:
        _valid_id(request.id)


@cache
def _folder() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory(prefix="raftmft-fuzz", dir="/dev/shm" if Path("/dev/shm").is_dir() else None)


def fresh_folder() -> Path:
    """An empty folder, removed when the process ends."""
    return Path(tempfile.mkdtemp(dir=_folder().name))


_nodes: list[Node] = []


def _node() -> Node:
    if not _nodes or _nodes[0].commands > MAX_COMMANDS:
        for old in _nodes:
            old.world.machine.close()
            shutil.rmtree(Path(old.world.file).parent)
        _nodes[:] = [Node(fresh_folder())]
    return _nodes[0]


async def _node_hears(messages: list[bytes]) -> None:
    """The link answers each request once, or ends; it never raises, as that would end the node."""
    node = _node()
    here, other = socket.socketpair()
    there = trio.SocketStream(trio.socket.from_stdlib_socket(other))
    link = WorkerLink(here)
    worker = node.worker()
    lacking = list[str | None]()

    def note_lacking(error: Exception | None) -> None:
        # The link would answer it as a bad request, and nothing behind it be tried.
        if isinstance(error, AttributeError) and (error.obj is node or error.obj is worker):
            lacking.append(error.name)

    def handle(reply: Responder[Any]) -> None:
        reply.on_end(lambda: note_lacking(reply.error))
        node.dispatch.handle(worker, reply)

    async with there, trio.open_nursery() as nursery:
        nursery.start_soon(link.run, handle)
        for frame in messages:
            message = refused(
                lambda frame=frame: wire.parse(  # type: ignore[misc]
                    frames.FrameReader().feed(frame)[0]
                ),
                FrameError,
            )
            await there.send_all(frame)
            if message is None:
                assert not await there.receive_some(), "the link goes on after garbage"
                return
            if isinstance(message, wire.Call) and message.id is not None:
                reader = frames.FrameReader()
                while not (values := reader.feed(data := await there.receive_some())):
                    assert data, "the link ends without an answer"
                answer = wire.parse(values[0])
                assert not isinstance(answer, wire.Call) and answer.id == message.id
                assert isinstance(answer, wire.Success) or answer.code != Code.INTERNAL, "apply raised"
                assert not lacking, f"the stand-ins for node and worker lack {lacking}"
        await there.aclose()


class _Transport:
    def __init__(self) -> None:
        self.sent: list[bytes] = []

    def write(self, data: bytes) -> None:
        self.sent.append(data)


async def _worker_hears(frame: bytes) -> None:
    """An answer reaches who waits for it, whatever it is; garbage ends the link."""
    lost: list[bool] = []

    async def handle(message: WorkerMessage) -> None:
        if not isinstance(message, control.Drain | control.Settings):
            raise RaftmftError("not served here")

    link = LinkToNode(handle, lambda: lost.append(True))
    transport = _Transport()
    link.connection_made(transport)  # type: ignore[arg-type]
    asked = asyncio.ensure_future(link.request(names.ListDirectory(SESSION, (), None, 500)))
    await asyncio.sleep(0)
    link.data_received(frame)
    served = list(link._served)
    await asyncio.gather(*served)
    assert len(transport.sent) == 1 + len(served), "a request is answered once"
    if not asked.done():
        link.connection_lost(None)
    await asyncio.wait([asked])
    assert isinstance(asked.exception(), RaftmftError | None)
    assert len(lost) <= 1


def seeds() -> Sequence[bytes]:
    """Every request of a worker with sensible arguments, and what a node says."""
    name = (b"file",)
    other = (b"b",)
    ids = bytes(32)
    address = "192.0.2.1:5"
    manifest = Manifest(5, 0, ids)
    note = Note("", 1.5, [Amount(1, "anna", UP, 70_000)], [])
    listing = names.ListDirectory(SESSION, (), None, 500, own=True)
    ended = reads.ReadEnded(SESSION, 1, 5, 5, "closed", ((0, 5),))
    requests: list[WorkerMessage] = [
        control.Hello(1),
        control.Load(1, 1, 2, 3, [(True, wire.OK, 0.5)]),
        logins.ConnectionEnded(1),
        logins.LogInByPassword("anna", address, 1, "x"),
        logins.CheckKey("anna", b"\0\0\0\x0bssh-ed25519", address),
        logins.CheckPassword("anna", "x", address),
        logins.LogIn("anna", address, 1, logins.Proof("publickey", 1)),
        logins.LoginRefused("anna", address, "no key"),
        logins.EndSession(SESSION, "closed"),
        names.Stat(SESSION, name, True, [UPLOAD]),
        listing,
        names.ListDirectory(SESSION, (), b"a", 500),
        reads.OpenFile(SESSION, name),
        uploads.BeginUpload(SESSION, name, create=True, truncate=True, mode=0o644),
        uploads.Checkpoint(SESSION, UPLOAD, name, manifest),
        uploads.Publish(SESSION, UPLOAD, name, manifest, "d", c.Attrs(mode=1)),
        uploads.EndUpload(SESSION, UPLOAD, name, True),
        names.MakeDirectory(SESSION, name, 0o755),
        uploads.ReleaseUpload(SESSION, UPLOAD),
        names.RemoveDirectory(SESSION, name),
        names.Remove(SESSION, name),
        names.Rename(SESSION, name, other, True),
        names.SetAttrs(SESSION, name, c.Attrs(atime=5, mtime=5)),
        names.Symlink(SESSION, name, b"to"),
        names.HardLink(SESSION, name, other),
        uploads.CopyData(SESSION, UPLOAD, 1, manifest, 5),
        uploads.CurrentBase(SESSION, UPLOAD),
        names.StatSpace(SESSION, ()),
        ended,
        reads.DigestComputed(SESSION, 1, 1, "md5", "ab" * 16),
        chunks.PutChunk(UPLOAD, ids, "w", 80, 5),
        chunks.PassChunk(UPLOAD, ids, b"data"),
        chunks.OfferChunk(UPLOAD, ids),
        chunks.LocateChunks([ids]),
        chunks.FetchChunk(ids),
        chunks.BadChunk(ids, "w", 80),
        control.AwaitSettings(),
        bandwidth.Want(note),
        failures.OperationFailed(SESSION, "mkdir", name, "quota", "full", 5, UPLOAD),
        failures.ConfirmFailures(),
    ]
    asked = list(map(_encoded, requests))
    page = names.Page([(b".", 0, 1, 1, 0o40755, 5, 5, 1), (b"a", 9, 1, 1, 0o100644, 5, 5, 1)], False, [(b"up", UPLOAD)])
    told = [
        wire.success(1, listing, page),
        wire.failure(1, wire.REJECTED, "full", "quota"),
        wire.failure(1, wire.UNKNOWN, "perhaps"),
        wire.request(1, control.Drain(1.5)),
        wire.request(1, SETTINGS),
        wire.notification(bandwidth.Lease(note)),
    ]
    return [
        for_choice(0, b"".join(asked[:3])),
        for_choice(0, b"".join(told)),
        *(for_choice(1, frame[4:]) for frame in asked),
        for_choice(1, wire.notification(ended)[4:]),
        for_choice(1, b"".join(frame[4:] for frame in asked[8:15])),
        *(for_choice(2, frame[4:]) for frame in told),
        for_choice(3, handover.encode(handover.NewConnection(address, 1, 120.0))),
    ]


TARGETS = [Target("link", "the link between node and worker, both ends", run, seeds)]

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
from raftmft.core.outcome import Code, Outcome
from raftmft.node.chunks.chunks import _id, _location
from raftmft.node.chunks.inuse import InUse
from raftmft.node.errors import value_of
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.dispatch import Dispatch
from raftmft.node.services.files import Files
from raftmft.node.workers.link import Link
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.commands import decode_envelope, encode_envelope
from raftmft.wire.frames import FrameError
from raftmft.worker.link import Link as WorkerLink
from tests.core.machine_world import World
from tests.fuzz.target import Target, chosen, comes_back, cut, for_choice, refused

SESSION, UPLOAD = 4, 5
MAX_MESSAGES = 8
MAX_COMMANDS = 1000
"""Then the machine is made anew, so that an input finds nearly what the first one found."""


def run(data: bytes) -> None:
    """First byte 0: a stream of frames, in pieces; 1: what a worker says to its node; 2: the other way."""
    choice, body = chosen(data, 3)
    if choice == 0:
        _stream(body)
    elif choice == 1:
        trio.run(_node_hears, _messages(body))
    else:
        asyncio.run(_worker_hears(frames._LENGTH.pack(len(body)) + body))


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
    return [frames._LENGTH.pack(b - a) + body[a:b] for a, b in zip(edges, edges[1:], strict=False)]


def _stream(data: bytes) -> None:
    whole, pieces = _values([data]), _values(cut(data, range(0, len(data), 3)))
    assert whole[1] == pieces[1], "refused in one way of coming, and not in another"
    # What came in one piece with garbage behind it is dropped with it: the link ends.
    assert repr(whole[0]) == repr(pieces[0][: len(whole[0])]) and (whole[1] or len(whole[0]) == len(pieces[0]))
    for value in whole[0]:
        message = refused(lambda value=value: wire.parse(value), FrameError)  # type: ignore[misc]
        if message is not None:
            comes_back(message, _encoded, lambda frame: wire.parse(frames.FrameReader().feed(frame)[0]))


def _values(pieces: Sequence[bytes]) -> tuple[list[Any], bool]:
    """The values, and whether the stream was refused."""
    reader, found = frames.FrameReader(1 << 16), list[Any]()
    for piece in pieces:
        values = refused(lambda piece=piece: reader.feed(piece), FrameError)  # type: ignore[misc]
        if values is None:
            return found, True
        found += values
        assert len(reader._buffer) <= (1 << 16) + 4 + len(piece)
    return found, False


def _encoded(message: wire.Request | wire.Reply | wire.Notification) -> bytes:
    kind = {wire.Request: wire.request, wire.Reply: wire.reply, wire.Notification: wire.notification}
    return kind[type(message)](*message)  # type: ignore[operator]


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
        self.in_use = InUse(lambda upload: True, lambda file, version: True, None)  # type: ignore[arg-type]
        state: Any = SimpleNamespace(machine=self.world.machine, subscribe=lambda _: None)
        me: Any = self
        self.files = Files(state, me, me, me)
        alone: Any = SimpleNamespace(on_message=lambda *_: None, status=lambda: SimpleNamespace(leader=None))
        bandwidth = Bandwidth("m", alone, alone, lambda user: (), list)
        self.dispatch = Dispatch(me, me, self.files, me, bandwidth, lambda _: {}, trio.lowlevel.checkpoint)

    def worker(self) -> Any:
        """A worker with one session."""
        return SimpleNamespace(sessions={self.session: "anna"}, addresses={self.session: "192.0.2.1"}, half_open={},
                               about=lambda session: {"session": session}, number=0, name="w", bytes_in=0, bytes_out=0)

    # Epoch
    async def execute(self, command: c.Command, timeout_s: float = 0) -> Outcome:
        self.commands += 1
        if isinstance(command, c.Logout):
            return Outcome(1)  # the next input needs the session
        return self.world.apply(decode_envelope(encode_envelope(Envelope(command))).command)

    async def value(self, command: c.Command, timeout_s: float = 0) -> dict[str, Any]:
        return value_of(await self.execute(command))

    async def barrier(self) -> None: ...

    # Reads
    async def open(self, session: int, path: c.Path) -> dict[str, Any]:
        return await self.value(c.OpenRead(session, path))

    async def settle(self, session: int) -> None: ...

    async def finish(self) -> None: ...

    def ended(self, session: int, number: int, size: int, is_ok: bool) -> None:
        encode_envelope(Envelope(c.ReadEnd(((session, number, size, is_ok),))))

    # Logins
    def known_as(self, user: str) -> str:
        return user

    async def password(self, user: str, password: str, address: str, new: str | None) -> dict[str, Any]:
        return await self.login(user, address, "password", 0)

    async def login(self, user: str, address: str, method: str, credential: int, *more: Any) -> dict[str, Any]:
        return await self.value(c.Login("id-n1", 1, user, address, method, credential))

    async def offered(self, user: str, proof: bytes | str, address: str) -> dict[str, Any]:
        return {"credential": 0}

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

    async def put(self, worker: Any, args: dict[str, Any]) -> Any:
        return _id(args["id"]) and _location(args) and {}

    async def offer(self, worker: Any, args: dict[str, Any]) -> Any:
        return _id(args["id"]) and {}

    pass_on = offer

    async def locate_request(self, args: dict[str, Any]) -> Any:
        return {"locations": self.locate([_id(i) for i in args["ids"]])}

    async def fetch(self, args: dict[str, Any]) -> Any:
        return _id(args["id"]) and {}

    bad = fetch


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
    link, worker, lacking = Link(here), node.worker(), list[str | None]()

    async def handle(op: str, args: dict[str, Any]) -> Any:
        try:
            return await node.dispatch.handle(worker, op, args)
        except AttributeError as error:  # the link would answer it as a bad request, and nothing behind it be tried
            if error.obj is node or error.obj is worker:
                lacking.append(error.name)
            raise

    async with there, trio.open_nursery() as nursery:
        nursery.start_soon(link.run, handle)
        for frame in messages:
            message = refused(lambda frame=frame: wire.parse(  # type: ignore[misc]
                frames.FrameReader().feed(frame)[0]), FrameError)
            await there.send_all(frame)
            if message is None:
                assert not await there.receive_some(), "the link goes on after garbage"
                return
            if isinstance(message, wire.Request):
                reader = frames.FrameReader()
                while not (values := reader.feed(data := await there.receive_some())):
                    assert data, "the link ends without an answer"
                answer = wire.parse(values[0])
                assert isinstance(answer, wire.Reply) and answer.id == message.id
                assert answer.status != wire.REJECTED or answer.value["code"] != Code.INTERNAL, "apply raised"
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

    async def handle(op: str, args: dict[str, Any]) -> Any:
        return {"session": int(args["session"]), "timeout_s": float(args["timeout_s"])}

    link, transport = WorkerLink(handle, lambda: lost.append(True)), _Transport()
    link.connection_made(transport)  # type: ignore[arg-type]
    asked = asyncio.ensure_future(link.request("fs.stat", {}))
    await asyncio.sleep(0)
    link.data_received(frame)
    served = list(link._served)
    await asyncio.gather(*served)
    assert len(transport.sent) == 1 + len(served), "a request is answered once"
    if not asked.done():
        link.connection_lost(None)
    await asyncio.wait([asked])
    asked.exception()
    assert len(lost) <= 1


def seeds() -> Sequence[bytes]:
    """Every request of a worker with sensible arguments, and what a node says."""
    home: dict[str, Any] = {"session": SESSION, "op": "x.1"}
    name, ids = [b"file"], bytes(32)
    manifest = {"size": 5, "depth": 0, "ids": ids}
    requests: list[tuple[str, dict[str, Any]]] = [
        ("hello", {}), ("load", {"bytes_in": 1, "bytes_out": 2}), ("conn.end", {"connection": 1}),
        ("auth.password", {"user": "anna", "password": "x", "address": "192.0.2.1", "connection": 1}),
        ("auth.key", {"user": "anna", "key": b"\0\0\0\x0bssh-ed25519", "address": "192.0.2.1:5"}),
        ("auth.check", {"user": "anna", "password": "x", "address": "192.0.2.1:5"}),
        ("auth.login", {"user": "anna", "address": "a", "method": "publickey", "credential": 1, "connection": 1}),
        ("auth.refused", {"user": "anna", "address": "a", "reason": "no key"}),
        ("session.end", {**home, "reason": "closed"}),
        ("fs.stat", {**home, "path": name, "follow": True, "own": [UPLOAD]}),
        ("fs.list", {**home, "path": [], "after": None, "limit": 500, "own": True}),
        ("fs.list", {**home, "path": [], "after": b"a", "limit": 500}),
        ("fs.open", {**home, "path": name}),
        ("fs.begin", {**home, "path": name, "create": True, "truncate": True, "exclusive": False, "append": False,
                      "mode": 0o644}),
        ("fs.checkpoint", {**home, "upload": UPLOAD, **manifest}),
        ("fs.publish", {**home, "upload": UPLOAD, **manifest, "digest": "d", "attrs": {"mode": 1}, "base": 0}),
        ("fs.end", {**home, "upload": UPLOAD, "keep": True}), ("fs.mkdir", {**home, "path": name, "mode": 0o755}),
        ("fs.release", {**home, "upload": UPLOAD}),
        ("fs.rmdir", {**home, "path": name}), ("fs.remove", {**home, "path": name}),
        ("fs.rename", {**home, "source": name, "target": [b"b"], "replace": True}),
        ("fs.setstat", {**home, "path": name, "file": 0, "attrs": {"mtime": 5, "atime": 5}, "follow": True}),
        ("fs.symlink", {**home, "path": name, "target": b"to"}),
        ("fs.link", {**home, "source": name, "target": [b"b"]}),
        ("fs.copy", {**home, "upload": UPLOAD, "open": 1, **manifest, "bytes": 5}),
        ("fs.base", {**home, "upload": UPLOAD}),
        ("fs.statvfs", {**home, "path": []}), ("read.end", {**home, "open": 1, "bytes": 5, "size": 5,
                                                        "ending": "closed", "ranges": [[0, 5]]}),
        ("digest.told", {**home, "file": 1, "version": 1, "algorithm": "md5", "digest": "ab" * 16}),
        ("chunk.put", {"upload": UPLOAD, "id": ids, "segment": "w", "offset": 80, "length": 5, "index": False}),
        ("chunk.offer", {"upload": UPLOAD, "id": ids}), ("chunk.locate", {"ids": [ids]}), ("chunk.fetch", {"id": ids}),
        ("chunk.bad", {"id": ids, "segment": "w", "offset": 80})]
    asked = [wire.request(7, op, args) for op, args in requests]
    told = [wire.reply(1, wire.OK, {"session": 1}), wire.reply(1, wire.REJECTED, {"code": "quota", "text": "full"}),
            wire.reply(1, wire.UNKNOWN, "perhaps"), wire.request(1, "drain", {"session": 1, "timeout_s": 1.5})]
    return [for_choice(0, b"".join(asked[:3])), for_choice(0, b"".join(told)),
            *(for_choice(1, frame[4:]) for frame in asked),
            for_choice(1, msgpack.packb([wire.NOTIFICATION, *requests[-7]])),
            for_choice(1, b"".join(frame[4:] for frame in asked[8:15])),
            *(for_choice(2, frame[4:]) for frame in told)]


TARGETS = [Target("link", "the link between node and worker, both ends", run, seeds)]

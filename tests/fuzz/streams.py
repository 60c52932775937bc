"""SFTP streams played to an engine, in one piece or in many: which replies come, and that the bounds hold."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftmft.protocols.ssh.sftp import engine as e
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.engine import SftpEngine
from tests.support.worker.raw_client import PUT, RW_CREAT, s

INIT = b"\x01\x00\x00\x00\x03"
SEPARATOR = b"\xff\xfe\xfd"
"""Stands between packets in an input: it gets right lengths, however it was changed."""
ANSWER_LIMIT_S = 60.0
LEAST_REQUEST_BYTES = 9
ASIDE = {b"check-file", b"check-file-handle", b"check-file-name"}
"""Answered when they are done, and not in their turn."""


class Asked(NamedTuple):
    """What a stream asks for: the id of each request, those that may be answered out of turn, and whether the stream
    ends the session by what comes then.
    """

    ids: list[int]
    asides: list[int]
    is_broken: bool


class Played(NamedTuple):
    """The replies by id, as they came, and how the channel ended."""

    replies: list[tuple[int, bytes]]
    exit_status: int | None


def stream_of(packets: Sequence[bytes]) -> bytes:
    """The packets' bodies, each with its length."""
    return b"".join(struct.pack(">I", len(body)) + body for body in packets)


def asked(stream: bytes) -> Asked:
    """Reads a stream as the draft says, without the engine's own parser. A further INIT counts as id 0."""
    ids = list[int]()
    asides = list[int]()
    at = 0
    while len(stream) - at >= 4:
        (length,) = struct.unpack_from(">I", stream, at)
        if not 1 <= length <= p.MAX_PACKET:
            return Asked(ids, asides, True)
        body = stream[at + 4 : at + 4 + length]
        if len(body) < length:
            break
        if length < 5 or (not ids and body[0] != p.INIT):
            return Asked(ids, asides, True)
        ids.append(0 if body[0] == p.INIT else struct.unpack_from(">I", body, 1)[0])
        if body[0] == p.EXTENDED and any(body[5:].startswith(s(name)) for name in ASIDE):
            asides.append(ids[-1])
        at += 4 + length
    return Asked(ids, asides, False)


class Channel:
    """An SSH channel that keeps what is sent, and stops feeding when it is told to."""

    has_more_input = False

    def __init__(self) -> None:
        self.sent = bytearray()
        self.replies: list[tuple[int, bytes]] = []
        self.exit_status: int | None = None
        self.may_feed = asyncio.Event()
        self.heard = asyncio.Event()
        self.may_feed.set()

    def write(self, data: bytes) -> None:
        self.sent += data
        while len(self.sent) >= 4 and len(self.sent) >= 4 + (length := struct.unpack_from(">I", self.sent)[0]):
            body = bytes(self.sent[4 : 4 + length])
            del self.sent[: 4 + length]
            self.replies.append((0 if body[0] == p.VERSION_REPLY else struct.unpack_from(">I", body, 1)[0], body))
        self.heard.set()

    def write_stderr(self, data: bytes) -> None:
        raise AssertionError("SFTP has nothing to say beside its stream")

    def pause_reading(self) -> None:
        self.may_feed.clear()

    def resume_reading(self) -> None:
        self.may_feed.set()

    def exit(self, exit_status: int) -> None:
        self.exit_status = exit_status
        self.heard.set()

    def is_closing(self) -> bool:
        return False


async def play(engine_of: Callable[[Channel], SftpEngine], pieces: Sequence[bytes], count: int) -> Played:
    """Feeds the pieces, and waits for `count` replies or the channel's end. Every few pieces the client does not read
    for a moment.
    """
    channel = Channel()
    engine = engine_of(channel)
    async with asyncio.timeout(ANSWER_LIMIT_S):
        for number, piece in enumerate(pieces):
            if not channel.may_feed.is_set():
                engine.resume_writing()
                await channel.may_feed.wait()
            if number % 8 == 5:
                engine.pause_writing()
            engine.feed(piece)
            check_bounds(engine, len(piece))
            if number % 8 == 7:
                await asyncio.sleep(0)
                engine.resume_writing()
        engine.resume_writing()
        while len(channel.replies) < count and channel.exit_status is None:
            channel.heard.clear()
            await channel.heard.wait()
        engine.eof()
        await engine.task
    assert not channel.sent, "a reply is cut short"
    return Played(channel.replies, channel.exit_status)


def check_bounds(engine: SftpEngine, fed_bytes: int) -> None:
    """What an engine keeps is bounded, but for what one more piece brings."""
    assert len(engine._queue) <= e.MAX_QUEUED + 1 + fed_bytes // LEAST_REQUEST_BYTES
    assert engine._queued_bytes <= e.MAX_QUEUED_BYTES + p.MAX_PACKET + fed_bytes
    assert engine._unsent_bytes <= e.MAX_UNSENT_BYTES + p.MAX_PACKET
    assert len(engine._background) <= e.MAX_BACKGROUND


def check(want: Asked, played: Played) -> None:
    """Each request has exactly one reply, in its turn; only a stream that cannot be cut ends the session badly."""
    got = [number for number, _ in played.replies]
    assert played.exit_status == int(want.is_broken)
    if not want.asides:
        assert got == want.ids, "not one reply for each request, in order"
    elif not want.is_broken:  # else what is answered out of turn may be dropped
        assert sorted(got) == sorted(want.ids)
        rest = set(want.ids) - set(want.asides)
        assert [n for n in got if n in rest] == [n for n in want.ids if n in rest], "out of order"
    for _, body in played.replies:
        assert body[0] in (p.VERSION_REPLY, p.STATUS, p.HANDLE, p.DATA, p.NAME, p.ATTRS, 201)


def handle(number: int) -> bytes:
    """The name of a channel's n-th handle, when they are not random."""
    return number.to_bytes(4, "big") + bytes(4)


def request(kind: int, number: int, *fields: bytes) -> bytes:
    """The body of a request."""
    return struct.pack(">BI", kind, number) + b"".join(fields)


def examples() -> list[list[bytes]]:
    """Sessions that use every message: bodies of requests, with handles as `handle` names them."""
    none = struct.pack(">I", 0)
    full = struct.pack(">IQIII", 0xD, 5, 0o100640, 5, 6)
    h1 = s(handle(1))
    h2 = s(handle(2))
    d3 = s(handle(3))

    def offset(*numbers: int) -> bytes:
        return b"".join(struct.pack(">Q", number) for number in numbers)

    def extended(name: str, *fields: bytes) -> bytes:
        return s(name) + b"".join(fields)

    plain: list[tuple[int, bytes]] = [
        (p.OPEN, s("a") + struct.pack(">I", RW_CREAT) + none),
        (p.WRITE, h1 + offset(0) + s(b"x" * 99)),
        (p.READ, h1 + offset(0) + struct.pack(">I", 500)),
        (p.FSTAT, h1),
        (p.FSETSTAT, h1 + full),
        (p.EXTENDED, extended("fsync@openssh.com", h1)),
        (p.CLOSE, h1),
        (p.OPEN, s("a") + struct.pack(">I", 1) + none),
        (p.READ, h2 + offset(0) + struct.pack(">I", 500)),
        (p.EXTENDED, extended("check-file-handle", h2, s("sha256"), offset(0, 0), none)),
        (p.OPENDIR, s("/")),
        (p.READDIR, d3),
        (p.READDIR, d3),
        (p.READDIR, d3),
        (p.CLOSE, d3),
        (p.CLOSE, h2),
    ]
    names: list[tuple[int, bytes]] = [
        (p.MKDIR, s("d") + none),
        (p.SYMLINK, s("d") + s("l")),
        (p.READLINK, s("l")),
        (p.REALPATH, s("l/../d/.")),
        (p.STAT, s("l")),
        (p.LSTAT, s("l")),
        (p.SETSTAT, s("d") + struct.pack(">II", 4, 0o700)),
        (p.RENAME, s("d") + s("e")),
        (p.OPEN, s("e/f") + struct.pack(">I", PUT) + none),
        (p.WRITE, h1 + offset(70000) + s(b"y")),
        (p.CLOSE, h1),
        (p.EXTENDED, extended("hardlink@openssh.com", s("e/f"), s("g"))),
        (p.EXTENDED, extended("posix-rename@openssh.com", s("g"), s("e/f"))),
        (p.EXTENDED, extended("lsetstat@openssh.com", s("l"), struct.pack(">III", 8, 1, 2))),
        (p.EXTENDED, extended("statvfs@openssh.com", s("/"))),
        (p.EXTENDED, extended("limits@openssh.com")),
        (p.EXTENDED, extended("expand-path@openssh.com", s("~/e"))),
        (p.EXTENDED, extended("home-directory", s(""))),
        (p.EXTENDED, extended("users-groups-by-id@openssh.com", s(struct.pack(">I", 1000)), s(b""))),
        (p.REMOVE, s("e/f")),
        (p.RMDIR, s("e")),
        (p.REMOVE, s("l")),
        (77, b""),
        (p.EXTENDED, extended("no-such@x")),
    ]
    copy: list[tuple[int, bytes]] = [
        (p.OPEN, s("a") + struct.pack(">I", PUT) + none),
        (p.WRITE, h1 + offset(0) + s(b"abc" * 9)),
        (p.CLOSE, h1),
        (p.OPEN, s("a") + struct.pack(">I", 1) + none),
        (p.OPEN, s("b") + struct.pack(">I", RW_CREAT) + none),
        (p.EXTENDED, extended("copy-data", h2, offset(1, 20), s(handle(3)), offset(5))),
        (p.EXTENDED, extended("fstatvfs@openssh.com", h2)),
        (p.FSETSTAT, d3 + struct.pack(">IQ", 1, 3)),
        (p.CLOSE, d3),
        (p.SETSTAT, s("b") + struct.pack(">IQ", 1, 2)),
        (p.EXTENDED, extended("check-file-name", s("b"), s("md5,blake3"), offset(0, 0), none)),
        (p.STAT, s("b")),
    ]
    return [
        [INIT, *(request(kind, at, fields) for at, (kind, fields) in enumerate(session, 1))]
        for session in (plain, names, copy)
    ]

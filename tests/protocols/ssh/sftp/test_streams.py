"""Whole SFTP sessions, well-formed and damaged, over real operations: the same replies however the stream is cut."""

from __future__ import annotations

import struct
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp import status
from raftmft.protocols.ssh.sftp.attrs import encode_attrs
from raftmft.protocols.ssh.sftp.engine import MAX_QUEUED
from raftmft.protocols.ssh.sftp.extended import OFFERED
from tests.fuzz.sftp import HOUSE, compare
from tests.fuzz.streams import INIT, asked, check, examples, handle, request, stream_of
from tests.fuzz.target import cut
from tests.support import tiers
from tests.support.worker.raw_client import s

pytestmark = pytest.mark.slow

U32 = st.integers(0, 5) | st.sampled_from([1000, 0o100640, 0xFFFFFFFF])
OFFSETS = st.integers(0, 300) | st.sampled_from([70_000, (1 << 20) - 1, 5 << 20, 1 << 63, (1 << 64) - 1])
NAMES = st.sampled_from([b"a", b"b", b"d", b"d/a", b"l", b"/", b"", b"..", b"d/../a", b"no/such", b"\0", b"n" * 256])
HANDLES = st.integers(0, 5).map(handle) | st.binary(max_size=9)
ATTRS = st.builds(FileAttrs, size=st.none() | OFFSETS, uid=st.none() | U32, mode=st.none() | U32, atime=st.none() | U32)


def attrs_of(drawn: FileAttrs) -> bytes:
    drawn.gid = drawn.uid
    drawn.mtime = drawn.atime
    return encode_attrs(drawn)


def fields(*parts: st.SearchStrategy[bytes]) -> st.SearchStrategy[bytes]:
    return st.tuples(*parts).map(b"".join)


NAME = NAMES.map(s)
HANDLE = HANDLES.map(s)
DATA = st.binary(max_size=300).map(s)
OFFSET = OFFSETS.map(struct.Struct(">Q").pack)
NUMBER = U32.map(struct.Struct(">I").pack)
SET = ATTRS.map(attrs_of)
FLAGS = st.sampled_from([1, 2, 0x1A, 0x1B, 0x0B, 0x0E, 0x2A]).map(struct.Struct(">I").pack)
BODIES: dict[int, st.SearchStrategy[bytes]] = {
    p.OPEN: fields(NAME, FLAGS, SET),
    p.CLOSE: HANDLE,
    p.READ: fields(HANDLE, OFFSET, NUMBER),
    p.WRITE: fields(HANDLE, OFFSET, DATA),
    p.LSTAT: NAME,
    p.FSTAT: HANDLE,
    p.SETSTAT: fields(NAME, SET),
    p.FSETSTAT: fields(HANDLE, SET),
    p.OPENDIR: NAME,
    p.READDIR: HANDLE,
    p.REMOVE: NAME,
    p.MKDIR: fields(NAME, SET),
    p.RMDIR: NAME,
    p.REALPATH: NAME,
    p.STAT: NAME,
    p.RENAME: fields(NAME, NAME),
    p.READLINK: NAME,
    p.SYMLINK: fields(NAME, NAME),
    99: NAME,
}
EXTENSIONS: dict[bytes, st.SearchStrategy[bytes]] = {
    b"posix-rename@openssh.com": fields(NAME, NAME),
    b"hardlink@openssh.com": fields(NAME, NAME),
    b"lsetstat@openssh.com": fields(NAME, SET),
    b"fsync@openssh.com": HANDLE,
    b"statvfs@openssh.com": NAME,
    b"fstatvfs@openssh.com": HANDLE,
    b"limits@openssh.com": st.just(b""),
    b"expand-path@openssh.com": NAME,
    b"home-directory": NAME,
    b"users-groups-by-id@openssh.com": fields(DATA, NUMBER.map(s)),
    b"copy-data": fields(HANDLE, OFFSET, OFFSET, HANDLE, OFFSET),
    b"check-file": fields(HANDLE, st.just(s("md5")), OFFSET, OFFSET, NUMBER),
    b"check-file-handle": fields(HANDLE, st.just(s("sha256,md5")), OFFSET, OFFSET, NUMBER),
    b"check-file-name": fields(NAME, st.just(s("blake3")), OFFSET, OFFSET, NUMBER),
}
REQUESTS = st.one_of(
    [st.tuples(st.just(kind), body) for kind, body in BODIES.items()]
    + [
        st.tuples(st.just(p.EXTENDED), body.map(lambda fields, name=name: s(name) + fields))
        for name, body in EXTENSIONS.items()
    ]
)


def damaged(body: bytes, at: int, how: int) -> bytes:
    """One byte changed, the end cut off, or something behind it; the type and the id stay."""
    at = 5 + at % max(1, len(body) - 5)
    return (body[:at] + bytes([how]) + body[at + 1 :], body[:at], body + bytes([how]) * 5)[how % 3]


@pytest.fixture(scope="module", autouse=True)
def house() -> Iterator[None]:
    yield
    HOUSE.close()


def both_ways(stream: bytes, *ways_to_split: list[int]) -> None:
    want = asked(stream)
    whole, *others = HOUSE.play(len(want.ids), [stream], *(cut(stream, splits) for splits in ways_to_split))
    for played in (whole, *others):
        check(want, played)
        assert not any(b"internal error" in body for _, body in played.replies)
        compare(whole, played)


def test_the_generated_requests_cover_every_announced_extension() -> None:
    assert {name for name, _ in OFFERED} <= EXTENSIONS.keys()


@settings(max_examples=tiers.scaled(40, 150), deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))
@given(
    st.lists(REQUESTS, min_size=1, max_size=25),
    st.lists(st.integers(0, 1 << 16), max_size=12),
    st.dictionaries(st.integers(0, 24), st.tuples(st.integers(0, 400), st.integers(0, 255)), max_size=3),
)
def test_replies_do_not_depend_on_how_the_stream_is_split(
    requests: list[tuple[int, bytes]], splits: list[int], damage: dict[int, tuple[int, int]]
) -> None:
    """Opened first: a new file to write, a directory, and a file to read, so that handles lead to something."""
    first = [
        (p.MKDIR, s("d") + bytes(4)),
        (p.OPEN, s("b") + struct.pack(">II", 0x1B, 0)),
        (p.OPENDIR, s("/")),
        (p.SETSTAT, s("a") + bytes(4)),
        (p.OPEN, s("a") + struct.pack(">II", 0x1A, 0)),
        (p.CLOSE, s(handle(3))),
        (p.OPEN, s("a") + struct.pack(">II", 1, 0)),
    ]
    packets = [INIT, *(request(kind, at, body) for at, (kind, body) in enumerate([*first, *requests], 1))]
    for at, how in damage.items():
        if at < len(requests):
            packets[len(first) + 1 + at] = damaged(packets[len(first) + 1 + at], *how)
    both_ways(stream_of(packets), splits)


@pytest.mark.parametrize("session", examples(), ids=["files", "names", "copies"])
def test_a_session_sent_byte_by_byte_gets_the_same_replies(session: list[bytes]) -> None:
    stream = stream_of(session)
    (whole,) = HOUSE.play(len(session), [stream])
    codes = {struct.unpack_from(">I", body, 5)[0] for _, body in whole.replies if body[0] == p.STATUS}
    assert codes <= {status.OK, status.EOF, status.OP_UNSUPPORTED}, "a session that is refused shows little"
    both_ways(stream, list(range(len(stream))), *([at] for at in range(0, len(stream), tiers.scaled(23, 7))))


@pytest.mark.parametrize("junk", [bytes(4), b"\xff" * 4, b"\0\0\0\2xx"])
def test_requests_before_garbage_are_executed_however_the_stream_is_split(junk: bytes) -> None:
    """The CLOSE of a file that came in one piece with the junk behind it publishes the file."""
    stream = stream_of(examples()[0][:8]) + junk + stream_of(examples()[0][8:])
    assert asked(stream).is_broken and len(asked(stream).ids) == 8
    both_ways(stream, [len(stream_of(examples()[0][:8]))])


def test_requests_beyond_the_queue_limit_are_still_answered() -> None:
    """The channel is not read meanwhile, and goes on."""
    stream = stream_of([INIT, *(packet for _ in range(13) for session in examples() for packet in session[1:])])
    assert len(asked(stream).ids) > 2 * MAX_QUEUED
    both_ways(stream, list(range(0, len(stream), 500)))

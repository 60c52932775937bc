"""Parses and encodes SFTP version 3 (draft-ietf-secsh-filexfer-02), without any I/O. Extensions are in extended.py.

A packet consists of a 32-bit length, a type byte and a body whose fields have their own lengths. Bytes after the last
field are ignored, because rclone 1.60 sends some with its last WRITE. An invalid packet length ends the session
(PacketError). A packet whose fields do not fit into it becomes `Malformed`, which is answered in its turn.

The paths of SYMLINK are parsed in OpenSSH's order, which is the reverse of the draft's (OpenSSH's PROTOCOL, section
4.1). operations.py swaps them for clients that use the draft's order.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftmft.files.attrs import FileAttrs
from raftmft.files.limits import MAX_DATA
from raftmft.protocols.ssh.sftp import extended
from raftmft.protocols.ssh.sftp.attrs import decode_attrs, encode_attrs
from raftmft.protocols.ssh.sftp.fields import HEAD, U32, Truncated, pack, packet, string

VERSION = 3
MAX_PACKET = (256 << 10) + 1024
JOINED_BYTES = 4096
"""Smaller pieces of a packet are merged, because two-byte pieces would use twenty times the packet's size."""

INIT = 1
VERSION_REPLY = 2
OPEN = 3
CLOSE = 4
READ = 5
WRITE = 6
LSTAT = 7
FSTAT = 8
SETSTAT = 9
FSETSTAT = 10
OPENDIR = 11
READDIR = 12
REMOVE = 13
MKDIR = 14
RMDIR = 15
REALPATH = 16
STAT = 17
RENAME = 18
READLINK = 19
SYMLINK = 20
STATUS = 101
HANDLE = 102
DATA = 103
NAME = 104
ATTRS = 105
EXTENDED = 200
LSETSTAT = 256
"""The type of a SetAttrs for lsetstat@openssh.com. This number does not appear on the wire."""

FXF_READ = 0x1
FXF_WRITE = 0x2
FXF_APPEND = 0x4
FXF_CREAT = 0x8
FXF_TRUNC = 0x10
FXF_EXCL = 0x20

_READ_TAIL = struct.Struct(">QI")
_REPLY_HEAD = struct.Struct(">IBI")
_STRING_REPLY_HEAD = struct.Struct(">IBII")
_STATUS_HEAD = struct.Struct(">IBIII")


class PacketError(Exception):
    """The client's stream cannot be split into packets, so the session must end."""


class Init(NamedTuple):
    """The first packet; it has no request id."""

    version: int
    id: int = 0


class Open(NamedTuple):
    """OPEN with its FXF_ flags and attributes."""

    id: int
    path: bytes
    flags: int
    attrs: FileAttrs


class Read(NamedTuple):
    """READ."""

    id: int
    handle: bytes
    offset: int
    length: int


class Write(NamedTuple):
    """WRITE. `data` is a view of the receive buffer and must be copied if it is kept."""

    id: int
    handle: bytes
    offset: int
    data: memoryview


class ByHandle(NamedTuple):
    """CLOSE, FSTAT or READDIR."""

    id: int
    type: int
    handle: bytes


class ByPath(NamedTuple):
    """LSTAT, STAT, OPENDIR, REMOVE, RMDIR, REALPATH or READLINK."""

    id: int
    type: int
    path: bytes


class SetAttrs(NamedTuple):
    """SETSTAT, LSETSTAT, FSETSTAT or MKDIR: `target` is a path, for FSETSTAT a handle."""

    id: int
    type: int
    target: bytes
    attrs: FileAttrs


class Rename(NamedTuple):
    """RENAME, or posix-rename@openssh.com if `replace`."""

    id: int
    source: bytes
    target: bytes
    replace: bool


class Symlink(NamedTuple):
    """SYMLINK."""

    id: int
    target: bytes
    link: bytes


class Unsupported(NamedTuple):
    """An operation or extension that is not offered."""

    id: int


class Malformed(NamedTuple):
    """A packet whose fields do not fit into it."""

    id: int


Request = (
    Init
    | Open
    | Read
    | Write
    | ByHandle
    | ByPath
    | SetAttrs
    | Rename
    | Symlink
    | Unsupported
    | Malformed
    | extended.Request
)


class PacketReader:
    """Splits a byte stream into packet bodies. Buffers at most one incomplete packet of up to MAX_PACKET bytes."""

    def __init__(self) -> None:
        self._pieces: list[bytes | bytearray | memoryview] = []
        self.missing_bytes = 0
        """How many bytes the pieces lack to form a body (if `_is_body`) or a length field. 0 between packets."""
        self._is_body = False
        self.error: PacketError | None = None
        """Set if the input is invalid after the bodies that `feed` has returned. No further packet is returned."""

    def feed(self, *pieces: bytes | memoryview) -> list[memoryview]:
        """Returns the complete packet bodies, as views that stay valid. The caller must check `error` afterwards."""
        bodies: list[memoryview] = []
        for piece in pieces:
            size = len(piece)
            if JOINED_BYTES <= size < self.missing_bytes:  # the middle of a large WRITE
                self._pieces.append(piece)
                self.missing_bytes -= size
            elif self.error is None:
                self._split(memoryview(piece), size, bodies)
        return bodies

    def _split(self, view: memoryview, end: int, bodies: list[memoryview]) -> None:
        """Appends the bodies that a piece of `end` bytes completes."""
        offset = 0
        while offset < end:
            if not self.missing_bytes and end - offset >= 4:
                (length,) = U32.unpack_from(view, offset)
                if not 1 <= length <= MAX_PACKET:
                    self._refuse(length)
                    return
                offset += 4
                if offset + length <= end:
                    bodies.append(view[offset : offset + length])
                    offset += length
                    continue
                self.missing_bytes = length
                self._is_body = True
            elif not self.missing_bytes:
                self.missing_bytes = 4
                self._is_body = False
            piece = view[offset : offset + self.missing_bytes]
            offset += len(piece)
            if (whole := self._collect(piece, end)) is None:
                break
            if self._is_body:
                bodies.append(memoryview(whole))
                continue
            (length,) = U32.unpack(whole)
            if not 1 <= length <= MAX_PACKET:
                self._refuse(length)
                return
            self.missing_bytes = length
            self._is_body = True

    def _collect(self, piece: memoryview, buffer_bytes: int) -> bytes | None:
        """Adds a piece from a buffer of the given size. Returns the length field or the body if that completes it."""
        pieces = self._pieces
        size = len(piece)
        self.missing_bytes -= size
        if not self.missing_bytes:
            self._pieces = []
            return b"".join((*pieces, piece))
        if size >= JOINED_BYTES and 2 * size > buffer_bytes:
            pieces.append(piece)
        elif pieces and isinstance(last := pieces[-1], bytearray):
            last += piece
        else:
            pieces.append(bytearray(piece))  # a copy, so that the rest of the buffer can be freed
        return None

    def _refuse(self, length: int) -> None:
        self.error = PacketError(f"invalid packet length {length}; it must be between 1 and {MAX_PACKET}")


def parse(body: memoryview) -> Request:
    """Parses a packet body. Raises PacketError if it is too short to contain a request id."""
    try:
        kind, number = HEAD.unpack_from(body, 0)
    except struct.error:
        raise PacketError(f"a packet of {len(body)} bytes is too short for a request") from None
    try:
        return _parse(kind, number, body)
    except struct.error, Truncated:
        return Malformed(number)


def _parse(kind: int, number: int, body: memoryview) -> Request:
    if kind == WRITE:
        handle, offset = string(body, 5)
        where, length = _READ_TAIL.unpack_from(body, offset)
        offset += 12
        if length > len(body) - offset or length > MAX_DATA:
            raise Truncated
        return Write(number, handle, where, body[offset : offset + length])
    if kind == READ:
        handle, offset = string(body, 5)
        where, length = _READ_TAIL.unpack_from(body, offset)
        return Read(number, handle, where, length)
    if kind in (CLOSE, FSTAT, READDIR):
        return ByHandle(number, kind, string(body, 5)[0])
    if kind in (LSTAT, STAT, OPENDIR, REMOVE, RMDIR, REALPATH, READLINK):
        return ByPath(number, kind, string(body, 5)[0])
    if kind in (SETSTAT, FSETSTAT, MKDIR):
        target, offset = string(body, 5)
        # Some clients send MKDIR without attributes.
        attrs = FileAttrs() if kind == MKDIR and offset == len(body) else decode_attrs(body, offset)
        return SetAttrs(number, kind, target, attrs)
    if kind == OPEN:
        path, offset = string(body, 5)
        (flags,) = U32.unpack_from(body, offset)
        offset += 4
        return Open(number, path, flags, FileAttrs() if offset == len(body) else decode_attrs(body, offset))
    if kind == RENAME:
        source, offset = string(body, 5)
        return Rename(number, source, string(body, offset)[0], False)
    if kind == SYMLINK:
        target, offset = string(body, 5)
        return Symlink(number, target, string(body, offset)[0])
    if kind == INIT:
        return Init(number)
    if kind == EXTENDED:
        return _parse_extended(number, body)
    return Unsupported(number)


def _parse_extended(number: int, body: memoryview) -> Request:
    name, offset = string(body, 5)
    if name == b"posix-rename@openssh.com":
        source, offset = string(body, offset)
        return Rename(number, source, string(body, offset)[0], True)
    if name == b"lsetstat@openssh.com":
        target, offset = string(body, offset)
        return SetAttrs(number, LSETSTAT, target, decode_attrs(body, offset))
    return extended.parse(name, number, body, offset) or Unsupported(number)


# --- replies -----------------------------------------------------------------------------------------------------
def version_reply(extensions: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Returns a VERSION packet with the names and data of the offered extensions."""
    return packet(b"\x02" + U32.pack(VERSION) + b"".join(pack(name) + pack(data) for name, data in extensions))


_OK_TAIL = b"\x00\x00\x00\x00" + b"\x00\x00\x00\x07Success" + b"\x00\x00\x00\x00"
_OK_HEAD = U32.pack(5 + len(_OK_TAIL)) + b"\x65"


def ok_reply(number: int) -> bytes:
    """Returns a STATUS packet that reports success."""
    return _OK_HEAD + U32.pack(number) + _OK_TAIL


def status_reply(number: int, code: int, text: str) -> bytes:
    """Returns a STATUS packet with one line of text."""
    line = text.encode("utf-8", "replace")[:1024]
    size = len(line)
    return _STATUS_HEAD.pack(17 + size, STATUS, number, code, size) + line + b"\x00\x00\x00\x00"


def handle_reply(number: int, handle: bytes) -> bytes:
    """Returns a HANDLE packet."""
    size = len(handle)
    return _STRING_REPLY_HEAD.pack(9 + size, HANDLE, number, size) + handle


def data_reply(number: int, parts: Sequence[bytes | bytearray | memoryview]) -> list[bytes | bytearray | memoryview]:
    """Returns a DATA packet as a list of buffers: the header, followed by `parts` without copying them."""
    return [data_header(number, sum(map(len, parts))), *parts]


def data_header(number: int, size: int) -> bytes:
    """Returns the header of a DATA packet, which `size` bytes must follow."""
    return _STRING_REPLY_HEAD.pack(9 + size, DATA, number, size)


def name_reply(number: int, names: Sequence[tuple[bytes, bytes, FileAttrs]]) -> bytes:
    """Returns a NAME packet for rows of (name, longname, attributes)."""
    body = b"".join(pack(name) + pack(line) + encode_attrs(attrs) for name, line, attrs in names)
    return packet(HEAD.pack(NAME, number) + U32.pack(len(names)) + body)


def attrs_reply(number: int, attrs: FileAttrs) -> bytes:
    """Returns an ATTRS packet."""
    encoded = encode_attrs(attrs)
    return _REPLY_HEAD.pack(5 + len(encoded), ATTRS, number) + encoded

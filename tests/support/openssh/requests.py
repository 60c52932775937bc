"""Requests as data, so that the same ones can be put to two servers, and their replies in a form that can be compared.

A handle is named by the request that gave it, and stands for whatever each server called it.
"""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.attrs import decode_attrs, encode_attrs
from tests.support.worker.raw_client import RawSftp, s

READ = 1
WRITE = 2
APPEND = 4
CREAT = 8
TRUNC = 16
EXCL = 32
PUT = WRITE | CREAT | TRUNC
NEVER_GIVEN = b"\0\0\0\x7f"
LONG_AGO = 1_000_000_000
"""Times after this are a clock's, and cannot be compared."""

PLAIN = {
    p.OPENDIR: "opendir",
    p.STAT: "stat",
    p.LSTAT: "lstat",
    p.REALPATH: "realpath",
    p.READLINK: "readlink",
    p.REMOVE: "remove",
    p.RMDIR: "rmdir",
}


class Of(NamedTuple):
    """The handle that the request named `name` gave."""

    name: str


@dataclass(frozen=True)
class Ask:
    """One request: `text` for people, its type and fields; `gives` is the name of the handle it opens."""

    text: str
    kind: int
    fields: tuple[bytes | Of, ...]
    gives: str = ""

    def __repr__(self) -> str:
        return self.text + (f" as {self.gives}" if self.gives else "")


class Reply(NamedTuple):
    """`kind` is "status", "handle", "data", "names", "attrs", "reply" or "hung up"; `code` is a status's, else -1."""

    kind: str
    value: Any = None
    code: int = -1

    def __repr__(self) -> str:
        return f"{self.code} {self.value!r}" if self.kind == "status" else f"{self.kind} {self.value!r}"


@dataclass
class Side:
    """A session with one server. `uid` is what it calls its user."""

    name: str
    sftp: RawSftp
    uid: int
    handles: dict[str, bytes] = field(default_factory=dict)
    lines: dict[bytes, bytes] = field(default_factory=dict)
    """What READDIR last gave for a name as `ls -l` prints it."""

    async def answer(self, ask: Ask) -> Reply:
        """Puts a request and gives the reply."""
        fields = [s(self.handles.get(each.name, NEVER_GIVEN)) if isinstance(each, Of) else each for each in ask.fields]
        number = self.sftp.send(ask.kind, *fields)
        try:
            kind, body = await self.sftp._packet()
        except asyncio.IncompleteReadError:
            return Reply("hung up")
        assert struct.unpack_from(">I", body)[0] == number, f"{self.name}: a reply out of order"
        body = body[4:]
        if kind == p.STATUS:
            code, size = struct.unpack_from(">II", body)
            return Reply("status", body[8 : 8 + size].decode(), code)
        if kind == p.HANDLE:
            self.handles[ask.gives] = body[4:]
            return Reply("handle")
        if kind == p.DATA:
            return Reply("data", body[4:])
        if kind == p.ATTRS:
            return Reply("attrs", self._attrs(decode_attrs(memoryview(body), 0)))
        if kind == p.NAME:
            rows = sorted(rows_of(body), key=lambda row: row[0])
            self.lines.update({name: line for name, line, _ in rows})
            return Reply("names", [(name, self._attrs(attrs)) for name, _, attrs in rows])
        return Reply("reply")  # of extensions: what they say is each server's own

    async def all_names(self, path: str | bytes) -> Reply:
        """A directory's rows by name, the dots first as they came; or the status of OPENDIR."""
        opened = await self.answer(opendir(path, "listing"))
        if opened.kind == "status":
            return opened
        rows: list[Any] = []
        while (page := await self.answer(by_handle(p.READDIR, "listing"))).kind == "names":
            rows += page.value
        assert page.code == 1, page
        await self.answer(by_handle(p.CLOSE, "listing"))
        return Reply("names", sorted(rows, key=lambda row: row[0]))

    def _attrs(self, attrs: FileAttrs) -> dict[str, Any]:
        """What can be compared of them: sizes of directories are the file system's own."""
        told: dict[str, Any] = {"mode": attrs.mode}
        if attrs.mode is None or attrs.mode & 0o170000 != 0o040000:
            told["size"] = attrs.size
        if attrs.uid is not None:
            told["owner"] = [self._owner(attrs.uid), self._owner(attrs.gid)]
        if attrs.mtime is not None:
            told["mtime"] = attrs.mtime if attrs.mtime < LONG_AGO else "now"
        return told

    def _owner(self, number: int | None) -> Any:
        return "me" if number == self.uid else number


def rows_of(body: bytes) -> list[tuple[bytes, bytes, FileAttrs]]:
    """Names, long names and attributes of a NAME reply."""
    (count,) = struct.unpack_from(">I", body)
    view = memoryview(body)
    offset = 4
    rows = []
    for _ in range(count):
        (size,) = struct.unpack_from(">I", body, offset)
        name = body[offset + 4 : offset + 4 + size]
        offset += 4 + size
        (size,) = struct.unpack_from(">I", body, offset)
        line = body[offset + 4 : offset + 4 + size]
        offset += 4 + size
        attrs = decode_attrs(view, offset)
        offset += len(encode_attrs(attrs))
        rows.append((name, line, attrs))
    assert offset == len(body), "bytes after the last name"
    return rows


# --- requests ----------------------------------------------------------------------------------------------------
def by_path(kind: int, path: str | bytes) -> Ask:
    """STAT, LSTAT, REALPATH, READLINK, REMOVE, RMDIR."""
    return Ask(f"{PLAIN[kind]} {short(path)}", kind, (s(path),))


def opendir(path: str | bytes, gives: str = "d") -> Ask:
    """OPENDIR."""
    return Ask(f"opendir {short(path)}", p.OPENDIR, (s(path),), gives)


def open_(path: str | bytes, flags: int, gives: str = "f", **attrs: int) -> Ask:
    """OPEN."""
    return Ask(
        f"open {short(path)} {flags_text(flags)}{attrs or ''}",
        p.OPEN,
        (s(path), struct.pack(">I", flags), encode_attrs(FileAttrs(**attrs))),
        gives,
    )


def by_handle(kind: int, name: str) -> Ask:
    """CLOSE, FSTAT, READDIR."""
    return Ask(f"{ {p.CLOSE: 'close', p.FSTAT: 'fstat', p.READDIR: 'readdir'}[kind] } {name}", kind, (Of(name),))


def read(name: str, offset: int, length: int) -> Ask:
    """READ."""
    return Ask(f"read {name} {offset} {length}", p.READ, (Of(name), struct.pack(">QI", offset, length)))


def write(name: str, offset: int, data: bytes) -> Ask:
    """WRITE."""
    return Ask(f"write {name} {offset} {len(data)} bytes", p.WRITE, (Of(name), struct.pack(">Q", offset), s(data)))


def mkdir(path: str | bytes, **attrs: int) -> Ask:
    """MKDIR."""
    return Ask(f"mkdir {short(path)} {attrs or ''}", p.MKDIR, (s(path), encode_attrs(FileAttrs(**attrs))))


def setstat(path: str | bytes, **attrs: int) -> Ask:
    """SETSTAT."""
    return Ask(f"setstat {short(path)} {attrs}", p.SETSTAT, (s(path), encode_attrs(FileAttrs(**attrs))))


def lsetstat(path: str | bytes, **attrs: int) -> Ask:
    """lsetstat@openssh.com."""
    return extended("lsetstat@openssh.com", s(path), encode_attrs(FileAttrs(**attrs)), text=f"{short(path)} {attrs}")


def fsetstat(name: str, **attrs: int) -> Ask:
    """FSETSTAT."""
    return Ask(f"fsetstat {name} {attrs}", p.FSETSTAT, (Of(name), encode_attrs(FileAttrs(**attrs))))


def rename(source: str | bytes, target: str | bytes, *, replace: bool = False) -> Ask:
    """RENAME, or posix-rename."""
    if replace:
        return extended("posix-rename@openssh.com", s(source), s(target), text=f"{short(source)} {short(target)}")
    return Ask(f"rename {short(source)} {short(target)}", p.RENAME, (s(source), s(target)))


def symlink(target: str | bytes, link: str | bytes) -> Ask:
    """SYMLINK, in OpenSSH's order."""
    return Ask(f"symlink {short(target)} at {short(link)}", p.SYMLINK, (s(target), s(link)))


def extended(name: str, *fields: bytes | Of, text: str = "") -> Ask:
    """EXTENDED."""
    return Ask(f"{name.partition('@')[0]} {text}", p.EXTENDED, (s(name), *fields))


def hardlink(source: str | bytes, target: str | bytes) -> Ask:
    """hardlink@openssh.com."""
    return extended("hardlink@openssh.com", s(source), s(target), text=f"{short(source)} {short(target)}")


def copy(source: str, offset: int, length: int, target: str, to: int) -> Ask:
    """copy-data."""
    return extended(
        "copy-data",
        Of(source),
        struct.pack(">QQ", offset, length),
        Of(target),
        struct.pack(">Q", to),
        text=f"{source} {offset} {length} to {target} {to}",
    )


def short(path: str | bytes) -> str:
    """A path for people: a long one by its length."""
    return repr(path) if len(path) < 60 else f"{path[:8]!r}...({len(path)} bytes)"


def flags_text(flags: int) -> str:
    """FXF_ flags by their names."""
    names = ("read", "write", "append", "creat", "trunc", "excl")
    return "+".join(name for bit, name in enumerate(names) if flags & 1 << bit) or "0"

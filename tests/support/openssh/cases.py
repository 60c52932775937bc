"""Every request with every kind of path, and what can be done with every kind of handle."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence

from raftmft.protocols.ssh.sftp import packets as p
from tests.support.openssh import requests as a
from tests.support.openssh.requests import APPEND, CREAT, EXCL, PUT, READ, WRITE, Ask, Of, by_handle, by_path
from tests.support.worker.raw_client import s

PATHS: tuple[str | bytes, ...] = (
    # what is there, as THINGS has it, and what is not
    "file",
    "other",
    "dir",
    "full",
    "full/inner",
    "missing",
    "no/such",
    "file/x",
    # links: to a file, to a directory, to nothing, to itself
    "tofile",
    "todir",
    "todir/inner",
    "dangling",
    "dangling/x",
    "loop",
    "loop/x",
    # slashes and dots
    "",
    "/",
    ".",
    "..",
    "../../dir/../..",
    "//dir//",
    "file/",
    "dir/",
    "tofile/",
    "todir/",
    "dangling/",
    "missing/",
    "dir/.",
    "missing/.",
    "todir/..",
    "file/..",
    "missing/../file",
    "file/../other",
    # any bytes, as long as may be, and longer
    b"\xff\xfe\n\x01 ",
    "n\0ul",
    "n" * 255,
    "n" * 256,
    "/".join(["a" * 15] * 256),
    "/" * 5000 + "file",
)

FLAGS = (0, READ, READ | WRITE, PUT, WRITE | CREAT | EXCL, APPEND)

REQUESTS: dict[str, Callable[[str | bytes], Ask]] = {
    **{name: (lambda path, kind=kind: by_path(kind, path)) for kind, name in a.PLAIN.items() if kind != p.OPENDIR},
    "opendir": a.opendir,
    "mkdir": a.mkdir,
    **{f"open {a.flags_text(flags)}": (lambda path, flags=flags: a.open_(path, flags)) for flags in FLAGS},
    "setstat": a.setstat,
    "setstat size": lambda path: a.setstat(path, size=3),
    "setstat mode": lambda path: a.setstat(path, mode=0o750),
    "setstat times": lambda path: a.setstat(path, atime=5, mtime=7),
    "setstat owner": lambda path: a.setstat(path, uid=7, gid=7),
    "lsetstat mode": lambda path: a.lsetstat(path, mode=0o750),
    "lsetstat times": lambda path: a.lsetstat(path, atime=5, mtime=7),
    "rename from": lambda path: a.rename(path, "new"),
    "rename to": lambda path: a.rename("other", path),
    "rename a directory to": lambda path: a.rename("full", path),
    "posix-rename from": lambda path: a.rename(path, "other", replace=True),
    "posix-rename to": lambda path: a.rename("other", path, replace=True),
    "posix-rename a directory to": lambda path: a.rename("full", path, replace=True),
    "symlink": lambda path: a.symlink("target", path),
    "symlink to": lambda path: a.symlink(path, "new"),
    "hardlink from": lambda path: a.hardlink(path, "new"),
    "hardlink to": lambda path: a.hardlink("other", path),
    "statvfs": lambda path: a.extended("statvfs@openssh.com", s(path), text=a.short(path)),
    "expand-path": lambda path: a.extended("expand-path@openssh.com", s(path), text=a.short(path)),
}


def _all_of(handle: str) -> list[Ask]:
    """All that can be asked about a handle, and again once it is closed."""
    return [
        by_handle(p.FSTAT, handle),
        a.read(handle, 0, 5),
        a.read(handle, 8, 100),
        a.read(handle, 10, 1),
        a.read(handle, 1 << 40, 1),
        a.read(handle, 1 << 63, 5),
        a.read(handle, 0, 0),
        a.write(handle, 3, b"abc"),
        a.write(handle, 12, b"z"),
        a.write(handle, 20, b""),
        by_handle(p.FSTAT, handle),
        a.fsetstat(handle, size=4),
        a.fsetstat(handle, mode=0o600),
        a.fsetstat(handle, atime=5, mtime=6),
        by_handle(p.FSTAT, handle),
        a.extended("fsync@openssh.com", Of(handle), text=handle),
        a.extended("fstatvfs@openssh.com", Of(handle), text=handle),
        by_handle(p.READDIR, handle),
        a.read(handle, 0, 100),
        by_handle(p.CLOSE, handle),
        by_handle(p.FSTAT, handle),
        a.read(handle, 0, 1),
        a.write(handle, 0, b"x"),
        by_handle(p.CLOSE, handle),
        by_path(p.STAT, "file"),
    ]


def _opened(flags: int) -> list[Ask]:
    name = "w" if flags & WRITE and not flags & READ else "r"  # a name that WANTED speaks of
    return [a.open_("file", flags, name), *_all_of(name)]


def _put(path: str, data: bytes, **attrs: int) -> list[Ask]:
    return [a.open_(path, PUT, "f", **attrs), a.write("f", 0, data), by_handle(p.CLOSE, "f")]


SEQUENCES: dict[str, Sequence[Ask]] = {
    "a handle that was never given": _all_of("never"),
    **{
        f"a handle open to {a.flags_text(flags)}": _opened(flags)
        for flags in range(64)
        if flags & (CREAT | EXCL) != CREAT | EXCL
    },
    "a directory's handle from OPENDIR": [a.opendir("dir", "d"), *_all_of("d")],
    "a directory's handle from OPEN": [a.open_("dir", READ, "d"), *_all_of("d")],
    "a listing": [a.opendir("full", "l"), *[by_handle(p.READDIR, "l")] * 2, by_handle(p.CLOSE, "l")],
    "permissions": [
        *_put("new", b"1", mode=0o751),
        by_path(p.STAT, "new"),
        *_put("new", b"2", mode=0o600),
        by_path(p.STAT, "new"),
        a.mkdir("m", mode=0o700),
        by_path(p.STAT, "m"),
        a.setstat("file", mode=0o7777),
        by_path(p.STAT, "file"),
        a.setstat("file", mode=0o100600),
        by_path(p.STAT, "file"),
        a.setstat("dir", mode=0o1755),
    ],
    "an empty file": [a.open_("new", WRITE | CREAT), by_handle(p.FSTAT, "f"), by_handle(p.CLOSE, "f")],
    "sparse files": [
        a.open_("new", READ | WRITE | CREAT),
        a.write("f", 3 << 20, b"x"),
        a.read("f", (3 << 20) - 5, 10),
        a.fsetstat("f", size=5 << 20),
        by_handle(p.FSTAT, "f"),
        by_handle(p.CLOSE, "f"),
        a.setstat("file", size=2 << 20),
    ],
    "what is open is renamed": [
        a.open_("file", READ | WRITE),
        a.write("f", 0, b"ab"),
        a.rename("file", "moved"),
        a.write("f", 2, b"cd"),
        a.open_("dir/new", WRITE | CREAT, "g"),
        a.write("g", 0, b"ab"),
        a.rename("dir/new", "dir/now"),
        a.rename("dir", "away"),
        a.write("g", 2, b"cd"),
        by_handle(p.CLOSE, "f"),
        by_handle(p.CLOSE, "g"),
    ],
    "what is read is removed": [
        a.open_("file", READ, "r"),
        by_path(p.REMOVE, "file"),
        a.read("r", 0, 9),
        by_path(p.STAT, "file"),
        by_handle(p.CLOSE, "r"),
    ],
    "only one can make a file": [
        a.open_("new", WRITE | CREAT | EXCL),
        a.open_("new", WRITE | CREAT | EXCL, "g"),
        by_handle(p.CLOSE, "f"),
    ],
    "names of one file": [
        a.hardlink("file", "second"),
        a.rename("file", "second"),
        a.rename("file", "second", replace=True),
        a.open_("second", WRITE),
        a.write("f", 0, b"shared"),
        by_handle(p.CLOSE, "f"),
        by_path(p.REMOVE, "file"),
        a.hardlink("dangling", "again"),
        by_path(p.REMOVE, "dangling"),
        a.rename("again", "dangling"),
        a.hardlink("dir", "never"),
    ],
    "links out of the home and back": [
        a.symlink("../../../full/../file", "dir/up"),
        a.symlink("/../etc", "etc"),
        by_path(p.STAT, "dir/up"),
        by_path(p.REALPATH, "dir/up"),
        by_path(p.READLINK, "dir/up"),
        by_path(p.STAT, "etc"),
        by_path(p.LSTAT, "etc"),
        a.symlink("dir/../file", "dots"),
        by_path(p.STAT, "dots"),
        a.symlink("file/", "slash"),
        by_path(p.STAT, "slash"),
    ],
    "copy-data": [
        a.open_("file", READ, "r"),
        a.open_("new", READ | WRITE | CREAT),
        a.copy("r", 0, 0, "f", 0),
        a.copy("r", 2, 3, "f", 20),
        a.copy("r", 5, 100, "f", 0),
        a.copy("r", 100, 0, "f", 0),
        a.copy("r", 0, 0, "never", 0),
        a.copy("never", 0, 0, "f", 0),
        by_handle(p.CLOSE, "f"),
    ],
    "READ and WRITE of more than a packet takes": [
        a.open_("new", READ | WRITE | CREAT),
        *[a.write("f", at * 200_000, bytes([at]) * 200_000) for at in range(3)],
        a.read("f", 0, 300_000),
        a.read("f", 0, (1 << 32) - 1),
        by_handle(p.CLOSE, "f"),
    ],
    "who one is": [
        *[a.extended("home-directory", s(name), text=repr(name)) for name in ("root", "nobody")],
        *[a.extended("expand-path@openssh.com", s(path), text=repr(path)) for path in ("~", "~/dir/", "~/no/x", "")],
    ],
    "bytes after the last field": [
        a.open_("new", READ | WRITE | CREAT),
        Ask("write and more", p.WRITE, (Of("f"), struct.pack(">Q", 0), s(b"ab"), b"rclone 1.60")),
        a.read("f", 0, 9),
        by_handle(p.CLOSE, "f"),
        Ask("stat and more", p.STAT, (s("file"), b"more")),
    ],
    "attributes that nobody knows": [
        Ask("setstat extended", p.SETSTAT, (s("file"), struct.pack(">II", 1 << 31, 1), s("a@b"), s("c"))),
        Ask("setstat unknown", p.SETSTAT, (s("file"), struct.pack(">I", 1 << 30))),
    ],
    "an extension that nobody knows": [a.extended("nonsense@example.com")],
    "fields that are cut short": [Ask("stat of half a path", p.STAT, (b"\0\0\0\x09half",))],
    "MKDIR without attributes": [Ask("mkdir alone", p.MKDIR, (s("m"),))],
}

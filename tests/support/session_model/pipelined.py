"""Two users send the same random requests, one in pipelined batches and the other one at a time.

The SFTP draft requires the same results. The requests use few files, most of which have several spellings, so many
depend on each other. play.py compares the sequential results with the contract.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import struct
import tempfile
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.attrs import encode_attrs
from tests.support.session_model.seeds import NEVER_TIMINGS, Report
from tests.support.session_model.world import TwoNodes
from tests.support.worker.raw_client import PUT, RESUME, RawSftp, Status, s

FILES = ("a", "b", "c", "./a", "to-a", "hard", "d/a", "d/b", "to-d/a", "to-d/b", "d/../b", "e/a")
DIRECTORIES = ("d", "e", "d/b")
MIXES = (
    ("create",),
    ("create", "write", "close"),
    ("create", "close"),
    ("write", "close", "fstat", "fsetstat"),
    ("close",),
    ("mkdir", "rmdir", "remove", "rename", "link", "symlink", "chmod"),
    ("stat", "open", "read"),
    ("close", "stat", "write"),
)
EVERYTHING = (*sorted({name for mix in MIXES for name in mix}), "resume", "fsync")
CHANGES = ("publish", "mkdir", "rmdir", "remove", "rename", "link", "symlink", "setstat")

Packet = tuple[Any, ...]
"""A request's type and encoded fields."""


def opening(path: str, flags: int = PUT) -> Packet:
    return p.OPEN, s(path), struct.pack(">II", flags, 0)


def writing(handle: bytes, offset: int, data: bytes) -> Packet:
    return p.WRITE, s(handle), struct.pack(">Q", offset), s(data)


async def pipelined(sftp: RawSftp, packets: Iterable[Packet]) -> list[Any]:
    """Sends all requests, and returns their results, with a Status for each error. The replies must be in order."""
    results = []
    for number in [sftp.send(*packet) for packet in packets]:
        try:
            results.append(await sftp.answer(number))
        except Status as status:
            results.append(status)
    return results


def changes_in(records: Iterable[dict[str, Any]]) -> list[tuple[str, str]]:
    """Returns the successful changes among audit records."""
    return [(one["kind"], one["path"]) for one in records if one["kind"] in CHANGES and one["outcome"].startswith("ok")]


class _Request(NamedTuple):
    what: str
    path: str
    other: str
    handle: int
    offset: int
    size: int

    def packet(self, handles: list[bytes]) -> Packet:
        path = s(self.path)
        other = s(self.other)
        handle = handles[self.handle]
        attrs = FileAttrs(mode=0o600 + self.size % 64)
        return {
            "create": opening(self.path, PUT if self.size % 8 else RESUME | p.FXF_EXCL),
            "resume": opening(self.path, RESUME),
            "open": opening(self.path, p.FXF_READ),
            "write": writing(handle, self.offset, bytes([self.size % 256]) * self.size),
            "read": (p.READ, s(handle), struct.pack(">QI", 0, 50)),
            "close": (p.CLOSE, s(handle)),
            "fstat": (p.FSTAT, s(handle)),
            "fsetstat": (p.FSETSTAT, s(handle), encode_attrs(attrs)),
            "fsync": (p.EXTENDED, s("fsync@openssh.com"), s(handle)),
            "stat": (p.STAT if self.size % 2 else p.LSTAT, path),
            "chmod": (p.SETSTAT, path, encode_attrs(replace(attrs, atime=self.offset, mtime=self.offset))),
            "mkdir": (p.MKDIR, path),
            "rmdir": (p.RMDIR, path),
            "remove": (p.REMOVE, path),
            "rename": (p.EXTENDED, s("posix-rename@openssh.com"), path, other),
            "link": (p.EXTENDED, s("hardlink@openssh.com"), path, s("hard")),
            "symlink": (p.SYMLINK, s("a"), s("to-a")),
        }[self.what]


class Twins:
    """The sessions of the two users, whose homes must be empty."""

    def __init__(self, report: Report, pipelining: RawSftp, sequential: RawSftp) -> None:
        self._report = report
        self._random = random.Random(report.seed)
        self._clients = (pipelining, sequential)
        self._handles: tuple[list[bytes], list[bytes]] = ([b"unknown"], [b"unknown"])
        self._offsets: dict[int, int] = {}
        self._times = itertools.count()

    async def run(self, steps: int) -> None:
        """Raises AssertionError at the first difference."""
        for sftp in self._clients:
            await sftp.call(p.MKDIR, s("d"))
            await sftp.put("c", b"old")
            await sftp.hardlink("c", "hard")
            for name in "ad":
                await sftp.call(p.SYMLINK, s(name), s(f"to-{name}"))
        while self._report.seen.total() < steps:
            mix = ("close",) if len(self._offsets) > 12 else self._random.choice((*MIXES, EVERYTHING))
            await self._compare([self._request(self._random.choice(mix)) for _ in range(self._random.randint(2, 12))])
        await self._compare([_Request("close", "", "", handle, 0, 0) for handle in self._offsets])
        self._offsets.clear()
        await self._compare([_Request(what, path, "", 0, 0, 0) for what in ("stat", "open") for path in FILES])
        await self._compare([_Request("read", "", "", handle, 0, 0) for handle in self._offsets])

    def _request(self, what: str) -> _Request:
        choice = self._random.choice
        is_directory = what in ("mkdir", "rmdir") or (what == "rename" and self._random.random() < 0.3)
        names = DIRECTORIES if is_directory else FILES
        handle = choice(list(self._offsets) or [0])
        size = self._random.randrange(1, 200) + choice((0, 0, 70_000))
        request = _Request(what, choice(names), choice(names), handle, self._offsets.get(handle, 0), size)
        if what == "chmod":  # a new time makes it a change, which is audited whether or not it is pipelined
            return request._replace(offset=next(self._times))
        if handle and what == "write":
            self._offsets[handle] += size
        elif handle and what == "close" and size % 10:  # a closed handle is sometimes used again
            del self._offsets[handle]
        return request

    async def _compare(self, batch: list[_Request]) -> None:
        together = await pipelined(self._clients[0], [request.packet(self._handles[0]) for request in batch])
        self._report.trace.append("next batch")
        for request, got in zip(batch, together, strict=True):
            (wanted,) = await pipelined(self._clients[1], [request.packet(self._handles[1])])
            if request.what in ("create", "resume", "open") and type(got) is type(wanted) is bytes:
                self._handles[0].append(got)
                self._handles[1].append(wanted)
                got = wanted = len(self._handles[0]) - 1
                self._offsets[got] = 0
            self._report.trace.append(f"{request} -> {_comparable(got)}")
            self._report.seen[f"{request.what} {'refused' if isinstance(got, Status) else 'ok'}"] += 1
            assert _comparable(got) == _comparable(wanted), f"one at a time, the result is {_comparable(wanted)}"


def _comparable(result: Any) -> Any:
    if isinstance(result, FileAttrs):
        return result.size, result.mode
    return str(result) if isinstance(result, Status) else result


def run_twins(seed: int, steps: int) -> Report:
    """Runs a seed in this process, where commands overtake each other as they can after a change of the leader."""
    with tempfile.TemporaryDirectory(prefix="table") as folder:
        return asyncio.run(_run(Report(seed), steps, Path(folder)))


async def _run(report: Report, steps: int, folder: Path) -> Report:
    cluster = TwoNodes(folder, ["ann", "bob"], is_inline=report.seed % 3 != 2, timings=NEVER_TIMINGS)
    cluster.delays = random.Random(report.seed) if report.seed % 4 else None
    try:
        async with asyncio.timeout(120):
            await Twins(report, await cluster.login("ann", 0), await cluster.login("bob", 0)).run(steps)
        ann, bob = (changes_in(cluster.world.machine.audit.query(user=user, limit=10_000)) for user in ("ann", "bob"))
        assert ann and ann == bob, "the changes were committed in another order"
    except (AssertionError, TimeoutError) as failure:
        report.failure = f"{type(failure).__name__}: {failure}"
    finally:
        await cluster.close()
    return report

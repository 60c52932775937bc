"""Clients that never retry, and a record of every response that they got.

Sessions start at a steady rate, regardless of earlier ones, at each member's address in turn. As with a DNS name that
lists all addresses, an address that refuses the connection is skipped; any later error is a failure. A session uploads
a few new files, overwrites one of a few shared files, and reads those. They are the registers of linearizable.py.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count

from raftmft.bench.session import BenchSession, OperationRefused, SessionLost
from raftmft.drill.linearizable import NEVER, RegisterOperation
from raftmft.protocols.ssh.sftp.status import NO_SUCH_FILE

USUAL_RATE = 4
MAX_SESSIONS = 40
SESSION_LIMIT_S = 30.0
FILES_EACH = 4
REGISTERS = 2
SIZES = (*(4 << 10,) * 15, *(100 << 10,) * 5, 1_200_000)
PROBE_SIZES = (4 << 10, 500 << 10, 8 << 20)
"""A file for each way of storing content: in the Raft log, as one chunk, and as chunks with different owners."""
NO_CONNECTION = "ssh: connect to host"
NOBODY_WROTE = -2


def content(path: str, size: int) -> bytes:
    """Returns the content that is uploaded under this name."""
    return hashlib.shake_128(path.encode()).digest(size)


@dataclass
class TrafficRecord:
    """What the clients observed. Times are monotonic.

    `stored` and `doubtful` map path to size, for new files that were and were not acknowledged. `acknowledged` has the
    time of each acknowledgment. `failures` counts the errors that ended a session early.
    """

    stored: dict[str, int] = field(default_factory=dict)
    doubtful: dict[str, int] = field(default_factory=dict)
    acknowledged: list[float] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)
    history: list[RegisterOperation] = field(default_factory=list)
    began: float = 0.0
    ended: float = 0.0


class Traffic:
    """`commands` has an ssh command line per address. `folder` must be new. `rate` is in sessions per second."""

    def __init__(self, commands: Sequence[Sequence[str]], folder: str, rate: int = USUAL_RATE) -> None:
        self.commands = commands
        self._folder = folder
        self._rate = rate
        self.record = TrafficRecord()
        self.sessions: list[asyncio.Task[None]] = []

    @asynccontextmanager
    async def flowing(self) -> AsyncIterator[None]:
        """Starts sessions during the block, and waits for those still in progress at its end."""
        async with self._session(0) as session:
            await session.make_folder(self._folder)
            for key in range(REGISTERS):
                await session.write(self._register(key), b"0")
        self.record.began = time.monotonic()
        arriving = asyncio.create_task(self._arrive())
        try:
            yield
        finally:
            self.record.ended = time.monotonic()
            arriving.cancel()
            await asyncio.gather(*self.sessions)

    async def damage(self) -> tuple[list[str], list[str]]:
        """Reads all files back. Returns the lost (acknowledged, but not intact) and torn (partly visible) ones."""
        record = self.record
        lost = list[str]()
        torn = list[str]()
        async with self._session(1) as session:
            for path, size in (record.stored | record.doubtful).items():
                if not await self._is_right(session, path, size):
                    (lost if path in record.stored else torn).append(path)
            await self._read_registers(session)
        return lost, torn

    async def upload_each_size(self, turn: int, name: str) -> None:
        """Uploads a new file of each of PROBE_SIZES at the address with the index `turn`. Raises the first error."""
        async with self._session(turn) as session:
            for size in PROBE_SIZES:
                await self._upload(session, f"{self._folder}/{name}-{turn}-{size}", size)

    async def unreadable(self, turn: int, files: Mapping[str, int]) -> list[str]:
        """Returns those of the acknowledged files that are not served intact at the address with the index `turn`."""
        async with self._session(turn) as session:
            return [path for path, size in files.items() if not await self._is_right(session, path, size)]

    async def _is_right(self, session: BenchSession, path: str, size: int) -> bool:
        try:
            async with asyncio.timeout(SESSION_LIMIT_S):
                return await session.read(path) == content(path, size)
        except OperationRefused as refusal:
            return path in self.record.doubtful and refusal.code == NO_SUCH_FILE

    async def _arrive(self) -> None:
        places = asyncio.Semaphore(MAX_SESSIONS)
        for number in count(1):
            await places.acquire()
            self.sessions.append(asyncio.create_task(self._visit(number)))
            self.sessions[-1].add_done_callback(lambda _: places.release())
            await asyncio.sleep(1 / self._rate)

    async def _visit(self, number: int) -> None:
        try:
            async with self._session(number) as session, asyncio.timeout(SESSION_LIMIT_S):
                for file in range(number * FILES_EACH, (number + 1) * FILES_EACH):
                    await self._upload(session, f"{self._folder}/{file}", SIZES[file % len(SIZES)])
                await self._write_register(session, number % REGISTERS, number)
                await self._read_registers(session)
        except (SessionLost, OperationRefused, TimeoutError) as error:
            self.record.failures[str(error) or "no answer in time"] += 1

    async def _upload(self, session: BenchSession, path: str, size: int) -> None:
        record = self.record
        record.doubtful[path] = size
        await session.write(path, content(path, size))
        record.stored[path] = record.doubtful.pop(path)
        record.acknowledged.append(time.monotonic())

    async def _write_register(self, session: BenchSession, key: int, value: int) -> None:
        called = time.monotonic()
        returned = NEVER
        try:
            await session.write(self._register(key), b"%d" % value)
            self.record.acknowledged.append(returned := time.monotonic())
        finally:
            self.record.history.append(RegisterOperation(key, True, value, called, returned))

    async def _read_registers(self, session: BenchSession) -> None:
        for key in range(REGISTERS):
            called = time.monotonic()
            data = b""
            try:
                data = await session.read(self._register(key))
            except OperationRefused as refusal:
                if refusal.code != NO_SUCH_FILE:
                    raise
            value = int(data) if data.isdigit() else NOBODY_WROTE
            self.record.history.append(RegisterOperation(key, False, value, called, time.monotonic()))

    def _register(self, key: int) -> str:
        return f"{self._folder}/shared-{key}"

    @asynccontextmanager
    async def _session(self, turn: int) -> AsyncIterator[BenchSession]:
        commands = self.commands
        for tried in range(len(commands)):
            try:
                session = await BenchSession.open(commands[(turn + tried) % len(commands)], lambda *_: None)
                break
            except SessionLost as error:
                if not str(error).startswith(NO_CONNECTION) or tried == len(commands) - 1:
                    raise
        try:
            yield session
        finally:
            await session.close()

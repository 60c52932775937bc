"""Partners that never try anything twice, and a record of all that they were told.

Sessions arrive at a steady pace, whatever became of earlier ones, at each member's address in turn. As with a DNS name
that has all addresses, one that takes no connection is passed over; any later trouble is a failure. A session uploads a
few new files, overwrites one of a few shared ones, and reads those: they are the registers of linearizable.py.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count

from raftmft.bench.session import Refused, Session, SessionLost
from raftmft.drill.linearizable import NEVER, Operation
from raftmft.protocols.ssh.sftp.status import NO_SUCH_FILE

USUAL_RATE, MAX_SESSIONS, SESSION_LIMIT_S = 4, 40, 30.0
FILES_EACH, REGISTERS = 4, 2
SIZES = (*(4 << 10,) * 15, *(100 << 10,) * 5, 1_200_000)
NO_CONNECTION = "ssh: connect to host"
NOBODY_WROTE = -2


def content(path: str, size: int) -> bytes:
    """What is uploaded under this name."""
    return hashlib.shake_128(path.encode()).digest(size)


@dataclass
class Record:
    """`stored`, `doubtful`: path -> size, of new files that were acknowledged and that were not. `acknowledged`: when
    each upload was. `failures`: what ended a session early, and how often. Times are monotonic.
    """

    stored: dict[str, int] = field(default_factory=dict)
    doubtful: dict[str, int] = field(default_factory=dict)
    acknowledged: list[float] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)
    history: list[Operation] = field(default_factory=list)
    began: float = 0.0
    ended: float = 0.0


class Traffic:
    """`commands`: a command line of ssh for each address. `folder` must be new. `rate`: sessions a second."""

    def __init__(self, commands: Sequence[Sequence[str]], folder: str, rate: int = USUAL_RATE) -> None:
        self.commands, self._folder, self._rate = commands, folder, rate
        self.record = Record()
        self.sessions: list[asyncio.Task[None]] = []

    @asynccontextmanager
    async def flowing(self) -> AsyncIterator[None]:
        """Sessions arrive during the block; those that are under way at its end are waited for."""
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
        """Reads all back. Lost: acknowledged, and not there as it was sent. Torn: not acknowledged, and half there."""
        record, lost, torn = self.record, list[str](), list[str]()
        async with self._session(1) as session:
            for path, size in (record.stored | record.doubtful).items():
                try:
                    async with asyncio.timeout(SESSION_LIMIT_S):
                        is_right = await session.read(path) == content(path, size)
                except Refused as refusal:
                    is_right = path in record.doubtful and refusal.code == NO_SUCH_FILE
                if not is_right:
                    (lost if path in record.stored else torn).append(path)
            await self._read_registers(session)
        return lost, torn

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
        except (SessionLost, Refused, TimeoutError) as trouble:
            self.record.failures[str(trouble) or "no answer in time"] += 1

    async def _upload(self, session: Session, path: str, size: int) -> None:
        record = self.record
        record.doubtful[path] = size
        await session.write(path, content(path, size))
        record.stored[path] = record.doubtful.pop(path)
        record.acknowledged.append(time.monotonic())

    async def _write_register(self, session: Session, key: int, value: int) -> None:
        called, returned = time.monotonic(), NEVER
        try:
            await session.write(self._register(key), b"%d" % value)
            self.record.acknowledged.append(returned := time.monotonic())
        finally:
            self.record.history.append(Operation(key, True, value, called, returned))

    async def _read_registers(self, session: Session) -> None:
        for key in range(REGISTERS):
            called, data = time.monotonic(), b""
            try:
                data = await session.read(self._register(key))
            except Refused as refusal:
                if refusal.code != NO_SUCH_FILE:
                    raise
            value = int(data) if data.isdigit() else NOBODY_WROTE
            self.record.history.append(Operation(key, False, value, called, time.monotonic()))

    def _register(self, key: int) -> str:
        return f"{self._folder}/shared-{key}"

    @asynccontextmanager
    async def _session(self, turn: int) -> AsyncIterator[Session]:
        commands = self.commands
        for tried in range(len(commands)):
            try:
                session = await Session.open(commands[(turn + tried) % len(commands)], lambda *_: None)
                break
            except SessionLost as trouble:
                if not str(trouble).startswith(NO_CONNECTION) or tried == len(commands) - 1:
                    raise
        try:
            yield session
        finally:
            await session.close()

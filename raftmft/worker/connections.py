"""All connections of one worker: who is here, how sessions end, and what everyone shares.

A session ends in this order: its connection is gone, its engines have brought what was open to an end (a CLOSE under
way is finished, uploads are checkpointed), then the node is told. `kill` and `drain` only disconnect and wait for that.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine
from typing import Any, NamedTuple, Protocol

from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.digests import DigestService
from raftmft.files.errors import Refused
from raftmft.files.handles import UserSession
from raftmft.files.lookup import Lookup
from raftmft.files.pacing import Pacer
from raftmft.files.read.content import ChunkReader
from raftmft.files.session import Operations
from raftmft.files.traffic import Traffic
from raftmft.files.write.buffers import WorkerBudget
from raftmft.files.write.checkpoint import TICK_S
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.logs.lines import fields
from raftmft.protocols.ssh.scp.command_line import Command
from raftmft.protocols.ssh.scp.transfer import Scp
from raftmft.protocols.ssh.sftp.engine import Channel, Engine
from raftmft.worker.link import Link

log = logging.getLogger(__name__)

KILL_LIMIT_S = 4.5
LOAD_EVERY_S = 1.0
MAX_LOGGING_IN = 1024
"""Connections that have not logged in yet; further ones are closed at once. The node's door keeps them below that."""


class Client(NamedTuple):
    """A connection as it came through the door: the client's address, the node's number for it, and the seconds within
    which it must have logged in.
    """

    address: str
    number: int
    limit_s: float


class Connected(Protocol):
    """What is asked here of a connection (server.py)."""

    session: UserSession | None

    @property
    def client(self) -> Client:
        """Who is at the other end."""

    def is_busy(self) -> bool:
        """Whether a file is open, or something was said just now."""

    def disconnect(self, reason: str) -> None:
        """Ends the connection."""


class Connections:
    """What the connections of a worker share."""

    def __init__(self, link: Link, writer: ChunkWriter, reader: ChunkReader, window_chunks: int) -> None:
        self.link, self._writer, self._reader, self._window = link, writer, reader, window_chunks
        self._checker = DigestService(link, reader)
        self._servers: set[Connected] = set()
        self._sessions: dict[int, Connected] = {}
        self._reasons: dict[int, str] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self.traffic = Traffic()
        self.pacer = Pacer(link.notify)
        self.memory = WorkerBudget()
        self.handed_over = 0
        """Connections that came through the door. The node counts each until the load is told again."""

    # --- coming and going ------------------------------------------------------------------------
    def has_room(self) -> bool:
        """Whether one more connection may try to log in."""
        return len(self._servers) - len(self._sessions) < MAX_LOGGING_IN

    def came(self, server: Connected) -> None:
        """A connection began."""
        self._servers.add(server)

    def entered(self, server: Connected) -> None:
        """It logged in."""
        assert server.session is not None
        self._sessions[server.session.id] = server

    def left(self, server: Connected, engines: list[asyncio.Task[None]]) -> None:
        """Its connection is over; its engines are ending."""
        self._servers.discard(server)
        if server.session is not None:
            self.spawn(self._end(server.session, engines))

    def ended(self, client: Client) -> None:
        """A connection is over without a login."""
        self.link.notify("conn.end", {"connection": client.number})

    def end_orphan(self, asked: asyncio.Future[Any]) -> None:
        """A login was committed (or refused) after its connection had gone."""
        if not asked.cancelled() and asked.exception() is None:
            number = int(asked.result()["session"])
            self.spawn(self._say_end(number, {"session": number}, "closed"))

    def engine(self, session: UserSession, channel: Channel, is_clear: asyncio.Event) -> Engine:
        """The engine of a new SFTP channel."""
        return Engine(channel, self._operations(session), self.traffic, is_clear, self.pacer.paces(session.id))

    def copier(self, session: UserSession, channel: Channel, is_clear: asyncio.Event, command: Command) -> Scp:
        """Serves a new channel's scp command."""
        return Scp(channel, is_clear, command, self._operations(session), Lookup(self.link, session),
                   session.user_bytes, self.traffic, self.pacer.paces(session.id))

    def _operations(self, session: UserSession) -> Operations:
        return Operations(self.link, self._writer, self._reader, self._checker, session, self._window, self.traffic)

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Runs work that outlives whoever began it."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # --- asked by the node -----------------------------------------------------------------------
    async def kill(self, number: int, reason: str) -> None:
        """Ends a session; returns when it has ended, or after KILL_LIMIT_S. One that is not here has ended."""
        server = self._sessions.get(number)
        if server is None or server.session is None:
            return
        self._reasons[number] = reason or "killed"
        server.disconnect(reason or "the session was ended by an administrator")
        await self._ends([server.session], KILL_LIMIT_S)

    def revoked(self, number: int) -> None:
        """An upload was taken over by another session: it fails, and its session sees what others see of the name."""
        for server in list(self._sessions.values()):
            for upload in server.session.uploads() if server.session is not None else ():
                if upload.id == number and server.session is not None:
                    upload.saves.poison(Refused(Code.STALE_UPLOAD, "the upload was taken over by another session"))
                    server.session.closed(upload)

    def kill_half_open(self, numbers: list[int], reason: str) -> None:
        """Ends those of these connections that have not logged in."""
        for server in [s for s in self._servers if s.session is None and s.client.number in numbers]:
            server.disconnect(reason)

    async def drain(self, timeout_s: float) -> None:
        """Ends all sessions and returns when they have ended, or when the time is over. One that is busy (a file
        open, or in the midst of a batch) goes on as long as time is left to checkpoint what is open then.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        while any(server.is_busy() for server in self._servers) and loop.time() < deadline - KILL_LIMIT_S:
            self._dismiss([server for server in self._servers if not server.is_busy()])
            await asyncio.sleep(TICK_S)
        self._dismiss(list(self._servers))
        sessions = [server.session for server in self._sessions.values() if server.session is not None]
        await self._ends(sessions, max(0.0, deadline - loop.time()))

    def _dismiss(self, servers: list[Connected]) -> None:
        for server in servers:
            if server.session is not None:
                self._reasons[server.session.id] = "drained"
            server.disconnect("this server is going down; connect again")

    async def _ends(self, sessions: list[UserSession], timeout_s: float) -> None:
        waits = [asyncio.create_task(session.ended.wait()) for session in sessions]
        if waits:
            _, late = await asyncio.wait(waits, timeout=timeout_s)
            for wait in late:
                wait.cancel()

    # --- in the background -----------------------------------------------------------------------
    async def tick(self) -> None:
        """Begins due checkpoints and reports the load, for ever."""
        loop = asyncio.get_running_loop()
        reported, told, traffic = loop.time(), [-1], self.traffic
        while True:
            await asyncio.sleep(TICK_S)
            for server in list(self._sessions.values()):
                if server.session is not None:
                    for upload in server.session.uploads():
                        upload.checkpoints.tick()
            load = [len(self._servers), self.handed_over, traffic.bytes_in, traffic.bytes_out, traffic.operations,
                    traffic.transfers]
            if load != told and loop.time() - reported >= LOAD_EVERY_S:
                reported, told = loop.time(), load
                self.link.notify("load", {"sessions": load[0], **traffic.report()})

    async def _end(self, session: UserSession, engines: list[asyncio.Task[None]]) -> None:
        for result in await asyncio.gather(*engines, return_exceptions=True):
            if isinstance(result, Exception):
                log.error("session %d: what was open could not be ended", session.id, exc_info=result,
                          extra=fields(**session.about))
        await self._say_end(session.id, session.about, self._reasons.pop(session.id, "closed"))
        self._sessions.pop(session.id, None)
        session.ended.set()

    async def _say_end(self, number: int, about: dict[str, Any], reason: str) -> None:
        try:
            await self.link.request("session.end", {"session": number, "reason": reason})
        except RaftmftError as trouble:
            log.info("the end of session %d is not committed (%s); it expires with this node's epoch", number, trouble,
                     extra=fields(reason=reason, **about))

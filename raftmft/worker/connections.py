"""Tracks the connections and sessions of one worker, ends them, and provides the services that they share.

A session ends in three steps. Its connection closes, its channels end their open handles (a commit in progress is
completed, and uploads are checkpointed), and the end is reported to the node. `kill` and `drain` only disconnect the
client and wait for these steps.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field

from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.digests import DigestService
from raftmft.files.errors import Refused
from raftmft.files.inline import InlineRegistry
from raftmft.files.node_link import NodeLink
from raftmft.files.pacing import Pacer
from raftmft.files.read.content import ChunkReader
from raftmft.files.session import FileServices, FileSession
from raftmft.files.traffic import Traffic
from raftmft.files.user_session import SessionFields, UserSession
from raftmft.files.write.buffers import WorkerBudget
from raftmft.files.write.checkpoint import TICK_S, CheckpointTimings
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.logs.lines import fields
from raftmft.protocols.host import AcceptedClient, ClientConnection, Pooled, ProtocolTimings
from raftmft.wire.worker.logins import ClientLeft, ConnectionEnded, CutGateway, EndSession
from raftmft.wire.worker.message import WorkerRequest
from raftmft.wire.worker.uploads import PING_LIMIT_S
from raftmft.worker.pressure import WorkerPressure

log = logging.getLogger(__name__)

MAX_LOGGING_IN = 4096
"""Limits the connections that have not logged in. Further ones are closed, but the listener normally prevents that."""


@dataclass(frozen=True, slots=True)
class WorkerTimings(ProtocolTimings):
    """Adds the intervals and time limits of the worker itself."""

    checkpoints: CheckpointTimings = field(default_factory=CheckpointTimings)
    tick_s: float = TICK_S
    load_every_s: float = 1.0
    kill_limit_s: float = 4.5


class Connections:
    """The connections of a worker. Implements `Host` of protocols/host.py."""

    def __init__(
        self, link: NodeLink, writer: ChunkWriter, reader: ChunkReader, window_chunks: int, timings: WorkerTimings
    ) -> None:
        self.link = link
        self.timings = timings
        self._connections: set[ClientConnection] = set()
        self._sessions: dict[int, ClientConnection] = {}
        self._tasks: set[asyncio.Task[object]] = set()
        self._cuts: dict[str, CutGateway] = {}
        self.traffic = Traffic()
        self.pacer = Pacer(link.notify)
        self.inline = InlineRegistry(link, writer)
        self._services = FileServices(
            link,
            writer,
            reader,
            DigestService(link, reader),
            self.pacer,
            self.traffic,
            window_chunks,
            self.inline,
            timings.checkpoints,
        )
        self.memory = WorkerBudget()
        self.handed_over = 0
        """The number of connections that the node has handed over. A change triggers a load report."""
        self.busy_requests: Callable[[], int] = lambda: 0
        """Returns the number of HTTPS requests in progress. Their connections are not registered here."""

    # --- connections -----------------------------------------------------------------------------
    def has_capacity(self) -> bool:
        """Returns whether another connection may try to log in."""
        return len(self._connections) - len(self._sessions) < MAX_LOGGING_IN

    def connected(self, connection: ClientConnection) -> None:
        """Registers a new connection."""
        self._connections.add(connection)
        if self._cuts and self.is_cut(connection.client):  # it may have been on its way from the node
            asyncio.get_running_loop().call_soon(self._end_if_cut, connection)

    def logged_in(self, connection: ClientConnection) -> None:
        """Registers the session of a connection."""
        assert connection.session is not None
        self._sessions[connection.session.id] = connection

    def disconnected(self, connection: ClientConnection, channels: list[asyncio.Task[None]]) -> None:
        """Forgets a connection. Its session ends when the tasks that serve its channels have finished."""
        self._connections.discard(connection)
        if connection.session is not None:
            self.spawn(self._end(connection.session, channels))

    def ended_without_login(self, client: AcceptedClient) -> None:
        """Reports to the node that a connection has ended before it had a session."""
        self.link.notify(ConnectionEnded(client.number))

    def left_during_login(self, client: AcceptedClient) -> None:
        """Takes the requests of a client that has disconnected out of the node's login queue."""
        self.link.notify(ClientLeft(client.address))

    def end_orphan(self, number: int) -> None:
        """Ends a session that has no connection."""
        self.spawn(self._report_end(number, {"session": number}, "closed"))

    def file_session(self, session: UserSession) -> FileSession:
        """Returns the file operations for a new channel."""
        return FileSession(self._services, session)

    async def ask[Result](self, message: WorkerRequest[Result]) -> Result:
        """Returns the node's reply to a request that does not concern files."""
        return await self.link.request(message)

    def spawn[Result](self, work: Coroutine[object, object, Result]) -> asyncio.Task[Result]:
        """Runs work in a task that is independent of the caller."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # --- requests of the node --------------------------------------------------------------------
    async def kill(self, number: int, reason: str, *, only_if_idle: bool = False) -> None:
        """Ends a session and waits for that, for at most `kill_limit_s`. Does nothing for an unknown session."""
        connection = self._sessions.get(number)
        if connection is None or connection.session is None or (only_if_idle and connection.is_busy()):
            return
        connection.session.end_reason = reason or "killed"
        connection.disconnect(reason or "the session was ended by an administrator")
        await self._ends([connection.session], self.timings.kill_limit_s)

    async def ping(self, number: int) -> bool:
        """Returns whether a session's client is connected. If its protocol can ask, it must reply in PING_LIMIT_S."""
        connection = self._sessions.get(number)
        if connection is None or connection.session is None:
            return False
        ping = connection.session.ping
        return connection in self._connections and (ping is None or await ping(PING_LIMIT_S))

    def revoked(self, number: int, *, is_discarded: bool = False) -> None:
        """Fails an upload that was taken over or discarded. Its session then sees the name as others do."""
        cause = "discarded by its owner or an administrator" if is_discarded else "taken over by another session"
        for connection in list(self._sessions.values()):
            for upload in connection.session.uploads() if connection.session is not None else ():
                if upload.id == number and connection.session is not None:
                    upload.saves.poison(Refused(Code.STALE_UPLOAD, f"the upload was {cause}"))
                    connection.session.closed(upload)

    def kill_half_open(self, numbers: list[int], reason: str) -> None:
        """Ends those of the given connections that have not logged in."""
        for connection in [s for s in self._connections if s.session is None and s.client.number in numbers]:
            connection.disconnect(reason)

    def cut_gateway(self, cut: CutGateway) -> None:
        """Ends the SSH and FTP connections from a gateway, whether or not they have logged in."""
        self._cuts[cut.gateway] = cut
        for connection in list(self._connections):
            self._end_if_cut(connection)

    def is_cut(self, client: AcceptedClient) -> bool:
        """Returns whether the client's gateway was revoked or lost after it had connected."""
        cut = self._cuts.get(client.gateway)
        return cut is not None and client.number <= cut.last_connection

    def _end_if_cut(self, connection: ClientConnection) -> None:
        """An HTTPS session stays, because connections on other paths may share it."""
        if not isinstance(connection, Pooled) and self.is_cut(connection.client):
            reason = self._cuts[connection.client.gateway].reason
            if connection.session is not None:
                connection.session.end_reason = reason
            connection.disconnect(reason)

    async def drain(self, timeout_s: float) -> None:
        """Ends all sessions and waits for that, for at most `timeout_s`.

        A busy session (one with an open file, or between two files of a batch) continues for as long as there is still
        time to checkpoint its uploads.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        busy_until = deadline - self.timings.kill_limit_s
        while any(connection.is_busy() for connection in self._connections) and loop.time() < busy_until:
            self._dismiss([connection for connection in self._connections if not connection.is_busy()])
            await asyncio.sleep(self.timings.tick_s)
        self._dismiss(list(self._connections))
        sessions = [connection.session for connection in self._sessions.values() if connection.session is not None]
        await self._ends(sessions, max(0.0, deadline - loop.time()))

    def end_idle(self, is_meant: Callable[[AcceptedClient], bool]) -> int:
        """Ends those connections of the given clients that are not busy. Returns how many there were, busy or not."""
        meant = [
            connection
            for connection in self._connections
            if is_meant(connection.client) and not isinstance(connection, Pooled)
        ]
        self._dismiss([connection for connection in meant if not connection.is_busy()])
        return len(meant)

    def _dismiss(self, connections: list[ClientConnection]) -> None:
        for connection in connections:
            if connection.session is not None:
                connection.session.end_reason = "drained"
            connection.disconnect("this server is shutting down; please reconnect")

    async def _ends(self, sessions: list[UserSession], timeout_s: float) -> None:
        waits = [asyncio.create_task(session.ended.wait()) for session in sessions]
        if waits:
            _, late = await asyncio.wait(waits, timeout=timeout_s)
            for wait in late:
                wait.cancel()

    # --- in the background -----------------------------------------------------------------------
    async def tick(self) -> None:
        """Starts registrations and checkpoints that are due and reports the load, until cancelled."""
        loop = asyncio.get_running_loop()
        reported = loop.time()
        last_load = [-1]
        traffic = self.traffic
        pressure = WorkerPressure(reported)
        measured = reported
        idle = cpu_percent = lag_ms = 0
        while True:
            due = loop.time() + self.timings.tick_s
            await asyncio.sleep(self.timings.tick_s)
            now = loop.time()
            pressure.note_lag(now - due)
            if now - measured >= self.timings.load_every_s:
                measured = now
                cpu_percent, lag_ms = pressure.take(now)
                idle = sum(map(_is_idle, self._connections))
            self.inline.tick()
            for connection in list(self._sessions.values()):
                if connection.session is not None:
                    for upload in connection.session.uploads():
                        upload.tick()
            load = [
                len(self._connections) + self.busy_requests(),
                self.handed_over,
                traffic.bytes_in,
                traffic.bytes_out,
                traffic.operations,
                traffic.transfers,
                idle,
                cpu_percent,
                lag_ms,
            ]
            if load != last_load and now - reported >= self.timings.load_every_s:
                reported = now
                last_load = load
                self.link.notify(traffic.report(load[0], idle, cpu_percent, lag_ms))

    async def _end(self, session: UserSession, channels: list[asyncio.Task[None]]) -> None:
        for result in await asyncio.gather(*channels, return_exceptions=True):
            if isinstance(result, Exception):
                log.error(
                    "could not close the open files of session %d",
                    session.id,
                    exc_info=result,
                    extra=fields(**session.about),
                )
        await self._report_end(session.id, session.about, session.end_reason or "closed")
        self._sessions.pop(session.id, None)
        session.ended.set()

    async def _report_end(self, number: int, about: SessionFields, reason: str) -> None:
        try:
            await self.link.request(EndSession(number, reason))
        except RaftmftError as error:
            log.info(
                "could not report the end of session %d to the node: %s",
                number,
                error,
                extra=fields(reason=reason, **about),
            )


def _is_idle(connection: ClientConnection) -> bool:
    return connection.session is not None and not connection.session.handle_count and not connection.is_busy()

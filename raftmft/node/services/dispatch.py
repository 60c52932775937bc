"""Routes each request of a worker to its service, and begins and ends sessions."""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import trio

from raftmft import traces
from raftmft.core.identity.sessions import WORKER_DIED
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.auth.logins import Logins
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.runtime import meters, oplog
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.failures import Failures
from raftmft.node.services.files import Files
from raftmft.node.services.inline_uploads import InlineUploads
from raftmft.node.services.local_opens import LocalOpens
from raftmft.node.services.logouts import Logouts
from raftmft.node.workers.responder import Responder
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.control import AwaitSettings, Greeting, Hello, Load
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.logins import (
    CheckKey,
    CheckPassword,
    ClientLeft,
    ConnectionEnded,
    EndSession,
    LoggedIn,
    LogIn,
    LogInByPassword,
    LoginRefused,
    Verdict,
)
from raftmft.wire.worker.routing import Routes, handles

log = logging.getLogger(__name__)

SETTLE_LIMIT_S = 4.0


def register_session(worker: Worker, bandwidth: Bandwidth, session: int, user: str, address: str) -> None:
    """Lets a worker use a session whose login is committed."""
    meters.LOGINS_OK.inc()
    worker.sessions[session] = user
    worker.addresses[session] = address
    bandwidth.entered(worker, user)


class Dispatch:
    """Handles the messages from all workers.

    `greeting` returns the reply to a worker's Hello. `settled` waits until all workers use the current settings.
    `others` are further objects with `@handles` methods.
    """

    def __init__(
        self,
        epoch: Epoch,
        logins: Logins,
        logouts: Logouts,
        files: Files,
        chunks: Chunks,
        bandwidth: Bandwidth,
        greeting: Callable[[Worker], Greeting],
        settled: Callable[[], Awaitable[None]],
        local_opens: LocalOpens | None = None,
        inline_uploads: InlineUploads | None = None,
        failures: Failures | None = None,
        others: Sequence[object] = (),
    ) -> None:
        self._epoch = epoch
        self._logins = logins
        self._files = files
        self._chunks = chunks
        self._greeting = greeting
        self._settled = settled
        self._bandwidth = bandwidth
        self.operations = 0
        """The number of client requests, as reported by the workers."""
        self._local_opens = local_opens
        self._logouts = logouts
        self._routes = Routes(self, files, chunks, bandwidth, local_opens, inline_uploads, failures, *others)

    def handle(self, worker: Worker, reply: Responder[Any]) -> None:
        """Begins to serve a message. The link reports Rejected and any other RaftmftError to the worker."""
        message = reply.message
        call = reply.call
        route = self._routes.route_of(message)
        if call.trace:
            reply.span = traces.continued(message.NAME, call.trace)
        if oplog.is_logged(message.NAME):
            session = getattr(message, "session", 0)
            who = worker.sessions.get(session, ""), worker.addresses.get(session, "")
            reply.on_end(partial(oplog.write, reply, call.operation_id, who, time.monotonic()))
        if message.LANE is LOGINS and (address := getattr(message, "address", "")):
            reply.on_end(self._logins.queue.pending.begin(address))
        reply.serve(route, worker)

    async def worker_gone(self, worker: Worker) -> None:
        """Ends the sessions of a worker that has crashed. Their checkpoints are kept."""
        self._chunks.forget(worker)
        has_reports = self._local_opens is not None and self._local_opens.worker_gone(worker)
        sessions = {session: self._forget(worker, session, WORKER_DIED) for session in list(worker.sessions)}
        if has_reports:
            await self._files.finish()  # its opens are recorded before the ends of their sessions
        for session, about in sessions.items():
            if not await self._commit_end(session, about):
                break  # the worker's replacement must not wait for one timeout per session

    @handles
    async def _hello(self, worker: Worker, _: Hello) -> Greeting:
        await self._epoch.begun.wait()
        if self._local_opens is not None:
            self._local_opens.worker_greeted(worker)
        return self._greeting(worker)

    @handles
    async def _settle(self, _: Worker, __: AwaitSettings) -> None:
        with trio.move_on_after(SETTLE_LIMIT_S):
            await self._settled()

    @handles
    def _load(self, worker: Worker, load: Load) -> None:
        # These are counters, so they must never decrease, whatever a worker reports.
        worker.bytes_in = max(worker.bytes_in, load.bytes_in)
        worker.bytes_out = max(worker.bytes_out, load.bytes_out)
        self.operations += max(0, load.operations)
        worker.note_busy(load.sessions)
        worker.idle_sessions = max(0, load.idle_sessions)
        worker.lag_ms = max(0, load.lag_ms)
        worker.cpu = max(0, min(100, load.cpu_percent)) / 100
        meters.transferred(load.transfers)

    @handles
    def _connection_end(self, worker: Worker, ended: ConnectionEnded) -> None:
        worker.half_open.pop(ended.connection, None)
        worker.https_half_open.pop(ended.connection, None)
        worker.ftp_half_open.pop(ended.connection, None)

    @handles
    def _client_left(self, _: Worker, left: ClientLeft) -> None:
        self._logins.queue.pending.left(left.address)

    @handles
    async def _password(self, worker: Worker, request: LogInByPassword) -> LoggedIn:
        user = self._logins.known_as(request.user)
        value = await self._logins.password(
            user, request.password, request.address, request.new_password, request.client
        )
        return self._entered(worker, user, value, request)

    @handles
    async def _key(self, _: Worker, request: CheckKey) -> Verdict:
        return await self._logins.offered(self._logins.known_as(request.user), request.key, request.address)

    @handles
    async def _check(self, _: Worker, request: CheckPassword) -> Verdict:
        return await self._logins.check(self._logins.known_as(request.user), request.password, request.address)

    @handles
    async def _login(self, worker: Worker, request: LogIn) -> LoggedIn:
        user = self._logins.known_as(request.user)
        proof = request.proof
        value = await self._logins.login(
            user,
            request.address,
            proof.method,
            proof.credential,
            proof.key,
            proof.code,
            proof.new_password,
            request.client,
        )
        return self._entered(worker, user, value, request)

    @handles
    def _refused(self, _: Worker, refused: LoginRefused) -> None:
        self._logins.refused(refused.user, refused.address, refused.reason, secret=(refused.keys,), is_key=True)

    def _entered(self, worker: Worker, user: str, value: dict[str, Any], request: LogIn | LogInByPassword) -> LoggedIn:
        """Registers the session that the state machine has begun. `value` is the outcome of its Login command."""
        user = value.get("user", user)  # an LDAP account may differ in case from the name that was typed
        worker.half_open.pop(request.connection, None)
        register_session(worker, self._bandwidth, value["session"], user, request.address)
        return LoggedIn(value["session"], value["uid"], value.get("start", ""))

    @handles
    async def _session_end(self, worker: Worker, request: EndSession) -> None:
        if request.session not in worker.sessions:
            raise Rejected(Code.NO_SESSION, "the session has ended")
        await self._files.finish()
        about = self._forget(worker, request.session, (request.reason or "closed")[:64])
        await self._commit_end(request.session, about)

    def _forget(self, worker: Worker, session: int, reason: str) -> dict[str, Any]:
        """Stops serving a session, and returns its fields for log lines."""
        about = worker.about(session)
        self._chunks.in_use.over(session)
        worker.sessions.pop(session, None)
        worker.addresses.pop(session, None)
        self._logouts.note(session, reason)
        return about

    async def _commit_end(self, session: int, about: dict[str, Any]) -> bool:
        """Returns whether the end of the session was committed. If not, Logouts commits it later."""
        try:
            await self._logouts.commit(session)
        except RaftmftError as error:
            log.info(
                "could not commit the end of session %d (%s); this node will try again",
                session,
                error,
                extra=fields(**about),
            )
            return False
        return True

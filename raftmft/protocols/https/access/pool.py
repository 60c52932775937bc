"""The cluster sessions that the HTTPS requests of one worker share.

A session costs two commits and perhaps a password hash, so a worker keeps one for each credential and client host,
whatever connections the requests arrive on. The pool is indexed by a keyed hash, and keeps no secret after the login.

Before each request, the node confirms the session behind a read barrier. A revocation that any node has acknowledged
therefore applies to the next request on every node. A session leaves the pool in one of two ways:

- It is *retired* when it is idle, too old or not confirmed. Its running requests continue, and it ends after them.
- It is *disconnected* by the worker when the cluster has ended it, or for a drain. Its running requests are aborted.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
import time
from collections.abc import Callable
from functools import partial

from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.files.session import FileSession
from raftmft.files.user_session import IsolatedSession, UserSession
from raftmft.protocols.host import AcceptedClient, Host, Pooled
from raftmft.protocols.https.access.credentials import Credential
from raftmft.wire.client_guesses import Guess
from raftmft.wire.worker.https_logins import UNAVAILABLE, ConfirmLogin, HttpsLogin, LogInByCredential

GRACE_S = 2.0
"""How long a request without an open file may continue after its session was disconnected. It may be the one that has
revoked its own credential, and is about to report that.
"""
MAX_SESSIONS = 1024
"""Limits the sessions of a worker. At the limit, the least recently used idle one is retired."""
MAX_REQUESTS = 128
"""Limits the concurrent requests of a session. Each has the memory budget of an SFTP session."""
MAX_ATTEMPTS = 3


class PooledSession(Pooled):
    """A cluster session and its running requests. Implements `ClientConnection` of protocols/host.py."""

    def __init__(self, host: Host, client: AcceptedClient, login: HttpsLogin, leave_pool: Callable[[], object]) -> None:
        self._host = host
        self.client = client
        self.login = login
        self._leave_pool = leave_pool
        self._user = UserSession(login.session, login.user, login.uid, client.address, host.memory.budget())
        self.session: UserSession | None = self._user
        self.valid_until_s = time.monotonic() + login.valid_s
        self.is_open = True
        """Whether the session accepts new requests."""
        self._running: dict[FileSession, Callable[[], None]] = {}
        self._used_s = time.monotonic()
        self._timer = asyncio.get_running_loop().call_later(host.timings.https_idle_s, self._retire_if_idle)
        self._is_disconnected = False
        host.connected(self)
        host.logged_in(self)

    def is_busy(self) -> bool:
        """Returns whether a request is running."""
        return bool(self._running)

    def begin(self, abort: Callable[[], None]) -> FileSession:
        """Returns the file operations of a new request, which `abort` ends early. Pass them to `end` afterwards."""
        if len(self._running) >= MAX_REQUESTS:
            raise Refused(Code.LIMIT, f"at most {MAX_REQUESTS} requests at once; wait for one to finish")
        files = self._host.file_session(IsolatedSession(self._user, self._host.memory.budget()))
        self._running[files] = abort
        return files

    async def end(self, files: FileSession) -> None:
        """Suspends what a request has left open."""
        try:
            await files.close()
        finally:
            del self._running[files]
            self._host.memory.release(files.user.budget)
            self._used_s = time.monotonic()
            if not self.is_open and not self._running:
                self._host.disconnected(self, [])

    def retire(self) -> None:
        """Takes the session out of the pool, and ends it once its running requests have finished."""
        if not self.is_open:
            return
        self.is_open = False
        self._timer.cancel()
        self._leave_pool()
        if not self._running:
            self._host.disconnected(self, [])

    def disconnect(self, reason: str) -> None:
        """Retires the session and aborts its requests."""
        self.retire()
        if self._running and not self._is_disconnected:
            self._is_disconnected = True
            self._abort([files for files in self._running if files.user.handle_count])
            asyncio.get_running_loop().call_later(GRACE_S, lambda: self._abort(list(self._running)))

    def _abort(self, requests: list[FileSession]) -> None:
        for files in requests:
            files.connection_lost()
            self._running[files]()

    def _retire_if_idle(self) -> None:
        left_s = self._host.timings.https_idle_s - (0 if self._running else time.monotonic() - self._used_s)
        if left_s > 0:
            self._timer = asyncio.get_running_loop().call_later(left_s, self._retire_if_idle)
        else:
            self.retire()


class SessionPool:
    """The sessions of a worker, by credential and client host."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._hash_key = secrets.token_bytes(32)
        self._sessions: dict[bytes, PooledSession] = {}
        """The least recently used first."""
        self._logins: dict[bytes, asyncio.Task[PooledSession]] = {}
        """The logins in progress. The node's login queue limits them."""

    async def get(self, credential: Credential, client: AcceptedClient) -> PooledSession:
        """Returns an open session whose credential was valid at some time during this call.

        Raises Refused if the credential is not accepted, and RaftmftError if the cluster cannot decide.
        """
        client_host = client.address.rpartition(":")[0]
        has_sender_view = Guess.RESUMES_BY_HEAD.applies_to(client.software)  # it depends on the session's software
        identity = repr((credential.kind, credential.user, credential.secret, client_host, has_sender_view))
        key = hashlib.blake2b(identity.encode(), key=self._hash_key, digest_size=32).digest()
        for _ in range(MAX_ATTEMPTS):
            if (session := self._sessions.pop(key, None)) is not None:
                self._sessions[key] = session
            elif key in self._logins:  # it began before this request, so it must be confirmed too
                session = await asyncio.shield(self._logins[key])
            else:
                self._logins[key] = self._host.spawn(self._log_in(key, credential, client))
                session = await asyncio.shield(self._logins[key])
                if session.is_open:
                    return session
            if session.is_open and await self._is_confirmed(session) and session.is_open:
                return session
            session.retire()
        raise Refused(UNAVAILABLE, "the session was ended during the login; try again")

    async def _is_confirmed(self, session: PooledSession) -> bool:
        return time.monotonic() < session.valid_until_s and await self._host.ask(
            ConfirmLogin(session.login.session, session.login.credential)
        )

    async def _log_in(self, key: bytes, credential: Credential, client: AcceptedClient) -> PooledSession:
        try:
            self._check_capacity()
            login = await self._host.ask(
                LogInByCredential(credential.kind, credential.user, credential.secret, client.address, client.software)
            )
        finally:
            del self._logins[key]
        if len(self._sessions) >= MAX_SESSIONS and (idle := self._oldest_idle()) is not None:
            idle.retire()  # only now, so that wrong credentials displace nobody
        session = self._sessions[key] = PooledSession(self._host, client, login, partial(self._sessions.pop, key))
        return session

    def _check_capacity(self) -> None:
        if len(self._sessions) >= MAX_SESSIONS and self._oldest_idle() is None:
            raise Refused(UNAVAILABLE, "this server has too many sessions; try again")

    def _oldest_idle(self) -> PooledSession | None:
        return next((session for session in self._sessions.values() if not session.is_busy()), None)

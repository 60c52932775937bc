"""Authentication for all protocols. The node checks the credentials, and commits a login before it is confirmed."""

from __future__ import annotations

import asyncio

from raftmft.core.identity.commands import FtpTransport
from raftmft.files.node_link import NodeLink
from raftmft.files.user_session import UserSession
from raftmft.protocols.host import AcceptedClient
from raftmft.wire.worker.ftp import LogInByFtp
from raftmft.wire.worker.logins import (
    CheckKey,
    CheckPassword,
    LoggedIn,
    LogIn,
    LogInByPassword,
    LoginRefused,
    Proof,
    Verdict,
)
from raftmft.wire.worker.message import WorkerRequest
from raftmft.worker.connections import Connections


class NodeAuthenticator:
    """Implements `Authenticator` of protocols/host.py, which documents the methods."""

    def __init__(self, link: NodeLink, connections: Connections) -> None:
        self._link = link
        self._connections = connections

    async def check_key(self, client: AcceptedClient, user: str, key: bytes) -> Verdict:
        return await self._link.request(CheckKey(user, key, client.address))

    async def check_password(self, client: AcceptedClient, user: str, password: str) -> Verdict:
        return await self._link.request(CheckPassword(user, password, client.address))

    async def log_in(self, client: AcceptedClient, user: str, proof: Proof) -> UserSession:
        return await self._commit(client, user, LogIn(user, client.address, client.number, proof, client.software))

    async def log_in_by_password(
        self, client: AcceptedClient, user: str, password: str, new_password: str | None = None
    ) -> UserSession:
        request = LogInByPassword(user, client.address, client.number, password, new_password, client.software)
        return await self._commit(client, user, request)

    async def log_in_by_ftp(
        self, client: AcceptedClient, user: str, password: str, transport: FtpTransport
    ) -> UserSession:
        request = LogInByFtp(user, client.address, client.number, password, transport, client.software)
        return await self._commit(client, user, request)

    def report_refusal(self, client: AcceptedClient, user: str, reason: str, keys: str) -> None:
        self._link.notify(LoginRefused(user, client.address, reason, keys))

    async def _commit(self, client: AcceptedClient, user: str, request: WorkerRequest[LoggedIn]) -> UserSession:
        committing = self._connections.spawn(self._link.request(request))
        try:
            login = await asyncio.shield(committing)
        except asyncio.CancelledError:
            committing.add_done_callback(self._end_orphan)
            raise
        session = UserSession(login.session, user, login.uid, client.address, self._connections.memory.budget())
        session.start_directory = login.start_directory.encode()
        return session

    def _end_orphan(self, committing: asyncio.Future[LoggedIn]) -> None:
        """Ends a session whose login was committed after its connection had closed."""
        if not committing.cancelled() and committing.exception() is None:
            self._connections.end_orphan(committing.result().session)

"""Authentication for all protocols. The node checks the credentials, and commits a login before it is confirmed."""

from __future__ import annotations

import asyncio
from typing import Any

from raftmft.files.node_link import NodeLink
from raftmft.files.user_session import UserSession
from raftmft.protocols.host import Client
from raftmft.worker.connections import Connections


class NodeAuthenticator:
    """Implements `Authenticator` of protocols/host.py, which documents the methods."""

    def __init__(self, link: NodeLink, connections: Connections) -> None:
        self._link, self._connections = link, connections

    async def check_key(self, client: Client, user: str, key: bytes) -> dict[str, Any]:
        answer: dict[str, Any] = await self._link.request("auth.key", {
            "user": user, "key": key, "address": client.address})
        return answer

    async def check_password(self, client: Client, user: str, password: str) -> dict[str, Any]:
        answer: dict[str, Any] = await self._link.request("auth.check", {
            "user": user, "password": password, "address": client.address})
        return answer

    async def log_in(self, client: Client, user: str, operation: str, proof: dict[str, Any]) -> UserSession:
        request = self._connections.spawn(self._link.request(operation, {
            "user": user, "address": client.address, "connection": client.number, **proof}))
        try:
            answer = await asyncio.shield(request)
        except asyncio.CancelledError:
            request.add_done_callback(self._end_orphan)
            raise
        return UserSession(int(answer["session"]), user, int(answer["uid"]), client.address,
                           self._connections.memory.budget())

    def report_refusal(self, client: Client, user: str, reason: str) -> None:
        self._link.notify("auth.refused", {"user": user, "address": client.address, "reason": reason})

    def _end_orphan(self, request: asyncio.Future[Any]) -> None:
        """Ends a session whose login was committed after its connection had closed."""
        if not request.cancelled() and request.exception() is None:
            self._connections.end_orphan(int(request.result()["session"]))

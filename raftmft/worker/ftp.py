"""Connects the FTP server to its worker. It is imported for the first FTP connection."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter

from raftmft.files.node_link import NodeLink
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ftp.contexts import server_context
from raftmft.protocols.ftp.server import FtpServer
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import Client
from raftmft.wire.worker.ftp import DataProblems, FtpConfig
from raftmft.worker.connections import Connections
from raftmft.worker.login import NodeAuthenticator

log = logging.getLogger(__name__)

REPORT_AFTER_S = 0.25


class FtpService:
    """Serves the FTP connections that the node hands over. Each keeps the settings with which it began."""

    def __init__(self, link: NodeLink, connections: Connections) -> None:
        self._link, self._connections = link, connections
        self._server = FtpServer(connections, NodeAuthenticator(link, connections))
        self._config, self._settings = FtpConfig(), FtpSettings(count=self._count)
        self._unreported: Counter[str] = Counter()
        self._no_context = LimitedLog(log, logging.ERROR)

    async def serve(self, connection: socket.socket, client: Client, config: FtpConfig, certificate: bytes, *,
                    is_implicit: bool) -> None:
        """Serves a control connection until it ends."""
        if config != self._config:
            self._config, self._settings = config, FtpSettings.of(config, self._count)
        try:
            context = server_context(certificate, config.client_cas)
        except OSError as error:
            self._no_context.say("cannot serve the FTP connection from %s: %s; run raftmft doctor", client.address,
                                 error, extra=fields(address=client.address))
            connection.close()
            self._connections.ended_without_login(client)
            return
        await self._server.serve(connection, client, self._settings, context, is_implicit=is_implicit)

    def _count(self, problem: str) -> None:
        if not self._unreported:
            asyncio.get_running_loop().call_later(REPORT_AFTER_S, self._report)
        self._unreported[problem] += 1

    def _report(self) -> None:
        self._link.notify(DataProblems(dict(self._unreported)))
        self._unreported.clear()

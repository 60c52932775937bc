"""Connects the FTP server to its worker. It is imported for the first FTP connection."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from dataclasses import replace

from raftmft.files.node_link import NodeLink
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ftp.contexts import SessionTls
from raftmft.protocols.ftp.relayed_ports import RelayedPorts
from raftmft.protocols.ftp.server import FtpServer
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.tls_contexts import Offers
from raftmft.store.descriptors import are_exhausted
from raftmft.wire.worker.ftp import DataProblems, FtpConfig
from raftmft.worker.connections import Connections
from raftmft.worker.login import NodeAuthenticator

log = logging.getLogger(__name__)

REPORT_AFTER_S = 0.25


class FtpService:
    """Serves the FTP connections that the node hands over. Each keeps the settings with which it began."""

    def __init__(self, link: NodeLink, connections: Connections) -> None:
        self._link = link
        self._connections = connections
        self._server = FtpServer(connections, NodeAuthenticator(link, connections))
        self._config = FtpConfig()
        self._settings = FtpSettings(count=self._count, is_reserved=are_exhausted)
        self._unreported: Counter[str] = Counter()
        self._relayed: dict[bytes, RelayedPorts] = {}
        self._no_context = LimitedLog(log, logging.ERROR)

    def settings(self, config: FtpConfig) -> FtpSettings:
        """Returns the parsed form of the node's current settings."""
        if config != self._config:
            self._config = config
            self._settings = replace(FtpSettings.of(config, self._count), is_reserved=are_exhausted)
        return self._settings

    def begin(
        self,
        connection: socket.socket,
        client: AcceptedClient,
        config: FtpConfig,
        offers: Offers,
        *,
        is_implicit: bool,
        session: bytes,
    ) -> None:
        """Begins to serve a control connection. `session` identifies a relayed one, and is otherwise empty."""
        settings = self.settings(config)
        entry = None
        try:
            tls = SessionTls(offers, config.client_cas, client.address)
        except OSError as error:
            self._no_context.say(
                "cannot serve the FTP connection from %s: %s; run raftmft doctor",
                client.address,
                error,
                extra=fields(address=client.address),
            )
            connection.close()
            self._connections.ended_without_login(client)
            return
        if session:
            settings = replace(settings, plain_networks=())  # the other member may not know of a new network yet
            entry = self._relayed[session] = RelayedPorts()
        task = self._connections.spawn(
            self._server.serve(connection, client, settings, tls, is_implicit=is_implicit, entry=entry)
        )
        if session:
            task.add_done_callback(lambda _: self._relayed.pop(session).close())

    def take_link(self, link: socket.socket, session: bytes) -> None:
        """Takes ownership of a data link for a relayed session."""
        if session in self._relayed:
            self._relayed[session].offer(link)
        else:
            link.close()

    def _count(self, problem: str) -> None:
        if not self._unreported:
            asyncio.get_running_loop().call_later(REPORT_AFTER_S, self._report)
        self._unreported[problem] += 1

    def _report(self) -> None:
        self._link.notify(DataProblems(dict(self._unreported)))
        self._unreported.clear()

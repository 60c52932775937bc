"""Declares the connections to partners' servers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

import trio

from raftmft.core.connections.commands import ConnectionSet, ConnectionUsed
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.errors import RaftmftError
from raftmft.features.base import Feature, Node
from raftmft.features.connections import document, reachability, specs
from raftmft.features.connections.api import ConnectionsApi
from raftmft.features.connections.impact import ConnectionPreviews
from raftmft.features.connections.model import ConnectionInFile
from raftmft.features.connections.mount_finder import MountFinder
from raftmft.node.api.attention import command_for
from raftmft.node.api.expiries import ExpirySearch, sas_of
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.impact import some_of
from raftmft.node.config.sections import SECRETS, Export, Section
from raftmft.node.config.view import read_view
from raftmft.outbound.buckets.azure_login import validity_of


class ConnectionsFeature(Feature):
    """Pull jobs and the action `push` use the connections."""

    sections = {
        "connections": Section(
            ConnectionInFile, "connections to partners' servers, by name", document.export_connections, needs_admin=True
        )
    }
    exported_tables = ("connections",)
    panel = "connections"
    plan = staticmethod(document.plan_all)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.mounts = MountFinder(node)
        for kind in (reachability.KIND, reachability.WRITABLE_MOUNT):
            node.failover.checks[kind] = partial(reachability.check, node)
        node.state.subscribe(self._hasten_checks, (ConnectionSet, ConnectionUsed))

    def _hasten_checks(self, entries: Sequence[CommittedEntry], _: object) -> None:
        for entry in entries:
            match entry.envelope.command:
                case ConnectionSet(name=name) | ConnectionUsed(name=name, purpose="test"):
                    self._node.failover.hasten(reachability.service_of(name))

    async def find_expiries(self, search: ExpirySearch) -> None:
        await search.read_certificates(
            "connection",
            "connection set",
            "SELECT name, value FROM connections, json_each(spec) WHERE "
            "instr(spec, 'BEGIN CERTIFICATE') AND key IN ('ca', 'client_certificate')",
        )
        query = """SELECT name FROM connections WHERE instr(spec, '"azure_secret"')"""
        for (name,) in await read_view(search.path, lambda view: list(view.rows(query))):
            await trio.lowlevel.checkpoint()
            with suppress(RaftmftError):  # this member does not have the cluster key yet
                connection = self._machine.connections.get(name)
                if connection and (secrets := specs.secrets_of(connection, self._node.vault)):
                    command = f"{command_for('connection set', name)} --azure-secret-file FILE"
                    search.add(sas_of("connection", name, validity_of(secrets.get("azure_secret", "")), command))

    def operations(self) -> list[ApiOperation]:
        node = self._node
        return [
            *ConnectionsApi(
                self._machine, node.epoch, node.vault, node.settings, self.mounts.test, node.features.kinds
            ).operations(),
            *ConnectionPreviews(node.state, node.epoch).operations(),
        ]

    @staticmethod
    def omitted_secrets(export: Export) -> Iterator[str]:
        if names := [
            name
            for (name,) in export.stored.view.rows(
                "SELECT name FROM connections WHERE json_array_length(spec, '$.secrets')"
            )
        ]:
            yield (
                f"secrets of connections ({some_of(names)}): for another cluster, provide the files in "
                f"{SECRETS}/connections/"
            )

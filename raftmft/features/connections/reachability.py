"""Checks whether this member reaches a partner's server (node/runtime/failover.py). No password is sent."""

from __future__ import annotations

from dataclasses import replace

from raftmft.core.machine.state_machine import Machine
from raftmft.core.members.local_failures import LocalFailure
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.features.base import Node
from raftmft.features.connections import endpoints, mounts, urls
from raftmft.features.connections.probe import probe
from raftmft.node.egress import credential_programs
from raftmft.node.egress.errors import Failed
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.failover import Service
from raftmft.outbound.remote.base import ConnectionStep, RemoteError
from raftmft.outbound.remote.endpoint import DIRECTORY, SFTP, Endpoint

KIND = "connection"
WRITABLE_MOUNT = "writable mount"
_BEFORE_LOGIN = (ConnectionStep.RESOLVE, ConnectionStep.CONNECT, ConnectionStep.HANDSHAKE, ConnectionStep.VERIFY)


def service_of(name: str, *, writes: bool = False) -> Service:
    """Returns the service that the pushes and pull jobs of a connection share. `writes` concerns mounts."""
    return Service(WRITABLE_MOUNT if writes else KIND, CONNECTION + name, name)


def is_mount(machine: Machine, name: str) -> bool:
    """Whether a connection is a mounted directory, for which mount_finder.py chooses the member."""
    connection = machine.connections.get(name)
    return connection is not None and urls.kind_of(connection.url) == DIRECTORY


def may_be_local(machine: Machine, name: str, error: Exception | None) -> bool:
    """Whether another member should try after this error. A refused login could lock the account."""
    connection = machine.connections.get(name)
    if not isinstance(error, RemoteError) or connection is None or is_mount(machine, name):
        return False
    return error.step in _BEFORE_LOGIN or (
        error.step == ConnectionStep.LOGIN
        and bool(connection.spec.get("s3_credential_process") or connection.spec.get("azure_client_id"))
    )


async def check(node: Node, failure: LocalFailure) -> None:
    """Implements the Check of a connection. One that is paused is not contacted."""
    machine = node.state.machine
    connection = machine.connections.get(failure.detail)
    if connection is not None and not machine.events.destinations.of_connection(connection.name).is_paused(now_ms()):
        server = endpoints.unsealed(connection, node.vault)
        if server.kind != DIRECTORY:
            node.failover.pace(failure)
            await check_server(server, machine, node.settings)
        elif mounts.root_of(server.directory, node.settings):
            await mounts.mounted(server, node.settings, is_test=True, writes=failure.kind == WRITABLE_MOUNT)


async def check_server(server: Endpoint, machine: Machine, settings: Settings) -> None:
    """Raises Failed or RaftmftError unless all steps before the login succeed."""
    if server.issuer:
        await credential_programs.source_of(machine, settings, server.issuer).get()
    endpoint = await endpoints.resolved(server, machine, settings)
    findings = await probe(replace(endpoint, host_keys=[]), settings, machine, logs_in=False)
    if findings.failed in _BEFORE_LOGIN and not (server.kind == SFTP and findings.presented):
        raise Failed(findings.error)

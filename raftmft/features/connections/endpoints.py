"""Turns a connection into the Endpoint that a child process needs: unseals its secrets, and checks its addresses."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from raftmft.core.connections.store import StoredConnection, missing
from raftmft.core.machine.state_machine import Machine
from raftmft.features.connections import mounts, specs, urls
from raftmft.node.config.common.model import Fields
from raftmft.node.egress import proxies
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound.remote.endpoint import AS2, AZURE, DIRECTORY, S3, Endpoint
from raftmft.text.addresses import address_text


async def endpoint_of(name: str, machine: Machine, vault: specs.Opener, settings: Settings) -> Endpoint:
    """Returns the endpoint of a connection as it is now. The caller limits the time.

    Raises Failed if the connection or its secrets are missing, or if its host has no allowed address. Raises KeyMissing
    while this member lacks the cluster key.
    """
    return await resolved(unsealed(known(name, machine), vault), machine, settings)


def known(name: str, machine: Machine) -> StoredConnection:
    """Returns a connection. Raises Failed."""
    if (connection := machine.connections.get(name)) is None:
        raise Failed(missing(name))
    return connection


def unsealed(connection: StoredConnection, vault: specs.Opener) -> Endpoint:
    """Returns the endpoint without addresses. Raises Failed or KeyMissing."""
    if (secrets := specs.secrets_of(connection, vault)) is None:
        raise Failed(f"connection {connection.name}: {specs.NO_SECRETS}")
    return assembled(connection.spec, secrets)


def assembled(spec: Fields, secrets: Mapping[str, str]) -> Endpoint:
    """Returns the endpoint of checked fields and secrets, without addresses."""
    server = urls.server_of(spec)
    is_s3 = server.kind == S3
    return replace(
        server,
        user=secrets.get("access_key", "") if is_s3 else server.user,
        password=secrets.get({S3: "secret_key", AZURE: "azure_secret"}.get(server.kind, "password"), ""),
        key=secrets.get("key", ""),
        credential_process=spec.get("s3_credential_process", ""),
        passphrase=secrets.get("key_passphrase", ""),
        host_keys=spec["host_key"].splitlines(),
        allows_ssh_rsa=spec["ssh_rsa"],
        ca=spec["ca"],
        fingerprints=list(filter(None, spec["fingerprint"].split(","))),
        client_certificate=spec["client_certificate"],
        allows_legacy_algorithms=spec.get("legacy_algorithms", False),
    )


async def resolved(endpoint: Endpoint, machine: Machine, settings: Settings) -> Endpoint:
    """Returns the endpoint with the addresses that may be dialed, or with its root. Raises Failed."""
    if endpoint.kind == DIRECTORY:
        return await mounts.mounted(endpoint, settings)
    route = await proxies.route(machine, settings, endpoint.host, endpoint.port)
    return replace(endpoint, addresses=route.addresses, proxy=route.proxy)


def server_text(endpoint: Endpoint) -> str:
    """Names a server for the audit log, like "FTPS acme@ftp.example.com:21"."""
    if endpoint.kind == DIRECTORY:
        return f"directory {endpoint.directory}"
    address = address_text(endpoint.host, endpoint.port)
    if endpoint.kind == AS2:
        return f"AS2 {address}"
    if endpoint.kind == AZURE:
        return f"Azure container {endpoint.bucket} of {endpoint.user} at {address}"
    place = f"bucket {endpoint.bucket} at {address}" if endpoint.kind == S3 else f"{endpoint.user}@{address}"
    return f"{endpoint.kind.upper()} {place}"


def for_action(options: Mapping[str, str], machine: Machine) -> Mapping[str, str]:
    """Returns the options of an action, with a description of its connection's server as `server`, if it has one."""
    if not options.get("connection") or (connection := machine.connections.get(options["connection"])) is None:
        return options
    return {**options, "server": server_text(urls.server_of(connection.spec))}


def refusal(machine: Machine, settings: Settings) -> str:
    """Returns why this member must not contact partners now, or "" if it may."""
    if machine.settings.is_paused:
        return "the cluster is paused after a restore and contacts no partners; run raftmft resume"
    if any(member.name == settings.name and not member.stores for member in machine.members.list()):
        return f"{settings.name} stores no files and contacts no partners; run this on another member"
    return ""

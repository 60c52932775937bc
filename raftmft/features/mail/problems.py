"""Why the cluster's mail server cannot work as it is set. No name is resolved and no connection is made."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from urllib.parse import urlsplit

from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.server import stored_server
from raftmft.core.options import HOSTS_KEY, PUBLIC_URL_KEY
from raftmft.errors import RaftmftError
from raftmft.features.mail import model
from raftmft.features.mail.smtp import SmtpServer
from raftmft.node.egress import allowed_addresses
from raftmft.node.keys.vault import Sealer
from raftmft.text.addresses import address_text

NO_URL = f"invitations and links cannot be sent until the option {PUBLIC_URL_KEY} is set"


def of_settings(machine: Machine, vault: Sealer) -> Iterator[str]:
    """Yields what keeps any message from being sent, if there is a server."""
    yield from of_server(machine, vault)
    if stored_server(machine.settings) and not machine.options.get(PUBLIC_URL_KEY):
        yield NO_URL


def of_server(machine: Machine, vault: Sealer) -> Iterator[str]:
    """Yields what keeps every message from being sent."""
    if (stored := stored_server(machine.settings)) is None:
        return
    for host, objection in blocked_hosts(machine).items():
        yield f"{host} is {objection}; if that is intended, add it to {HOSTS_KEY} with raftmft config set"
    try:
        model.secrets_of(stored, vault)
    except RaftmftError as error:
        yield str(error)


def blocked_hosts(machine: Machine) -> dict[str, str]:
    """Returns each HOST:PORT of the settings that an administrator has yet to allow, with the reason."""
    if (stored := stored_server(machine.settings)) is None:
        return {}
    endpoints = [SmtpServer.of(stored.spec).endpoint]
    blocked = {}
    if (url := urlsplit(stored.spec["token_url"])).hostname:
        endpoints.append((url.hostname or "", url.port or 443))
    for host, port in endpoints:
        name = allowed_addresses.canonical_host(host)
        with suppress(ValueError):  # any other name would have to be resolved
            objection = allowed_addresses.objection("127.0.0.1" if name == "localhost" else name)
            if objection and not allowed_addresses.is_listed(machine, host, port):
                blocked[address_text(name, port)] = objection
    return blocked

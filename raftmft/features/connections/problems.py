"""Why a stored connection cannot work. No name is resolved and no server is contacted."""

from __future__ import annotations

from contextlib import suppress

from raftmft.core.as2.terms import Terms
from raftmft.core.connections.store import StoredConnection
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import HOSTS_KEY
from raftmft.errors import RaftmftError
from raftmft.features.connections import as2, specs, urls
from raftmft.node.egress import allowed_addresses
from raftmft.text.addresses import address_text


def problems_of(connection: StoredConnection, machine: Machine, vault: specs.Opener | None = None) -> list[str]:
    """Returns one line for each problem. Only with a vault does it notice secrets whose key was lost."""
    lacks_secrets = not connection.sealed
    with suppress(RaftmftError):  # this member does not have the cluster key yet
        lacks_secrets = lacks_secrets or (vault is not None and specs.secrets_of(connection, vault) is None)
    lines = [specs.NO_SECRETS] if lacks_secrets else []
    server = urls.server_of(connection.spec)
    with suppress(ValueError):  # any other name would have to be resolved
        objection = allowed_addresses.objection("127.0.0.1" if server.host == "localhost" else server.host)
        if objection and not allowed_addresses.is_listed(machine, server.host, server.port):
            lines.append(
                f"{address_text(server.host, server.port)} is {objection}; if that is intended, add it to "
                f"{HOSTS_KEY} with raftmft config set"
            )
    if (terms := Terms.of(connection.spec)).partner:
        lines += as2.problems_of(terms, machine)
    return lines

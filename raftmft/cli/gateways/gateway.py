"""raftmft gateway"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import print_list, say, second
from raftmft.cli.gateways.run import install, run
from raftmft.text.display import one_line

_PATH = "/api/v1/gateways"
_COLUMNS = ("name", "address", "state", "connections", "members", "ports", "version", "detail")
_ADDRESS = click.option("--address", required=True, metavar="HOST[:PORT]",
                        help="The gateway's own address, which the members dial. The default port is 7030.")


@click.group(cls=NodeGroup, epilog="Example: raftmft gateway list")
def gateway() -> None:
    """Run and manage gateways in a DMZ.

    A gateway accepts the connections of clients, and stores no files, accounts or cluster keys. The members dial out to
    it, so the firewall admits nothing from the DMZ.
    """


gateway.add_command(run)
gateway.add_command(install)


@gateway.command(epilog="Example: raftmft gateway add dmz1 --address 192.0.2.10")
@click.argument("name")
@_ADDRESS
def add(client: Client, output: str, name: str, address: str) -> None:
    """Add a gateway, and print the token that enrolls it.

    NAME identifies the gateway in the status and the audit log. The token is shown only once, and enrolls one host
    within 24 hours.
    """
    _print_token(output, client.call("POST", _PATH, {"name": name, "address": address}))


@gateway.command("list", epilog="Example: raftmft gateway list")
def list_gateways(client: Client, output: str) -> None:
    """List the gateways, as the member that answers sees them."""
    print_list(output, client.get(_PATH)["gateways"], _COLUMNS, _row)


@gateway.command("set", epilog="Example: raftmft gateway set dmz1 --address 192.0.2.20")
@click.argument("name")
@_ADDRESS
def set_address(client: Client, output: str, name: str, address: str) -> None:
    """Change the address at which members dial a gateway.

    The gateway NAME stays enrolled. For another host, also run 'raftmft gateway token'.
    """
    value = client.call("PATCH", _path_of(name), {"address": address})
    say(output, value, f"the members now dial the gateway {value['name']} at {value['address']}")


@gateway.command(cls=PreviewedCommand, epilog="Example: raftmft gateway token dmz1")
@click.argument("name")
def token(client: Client, output: str, preview: Preview, name: str) -> None:
    """Revoke a gateway's host, and print a new token.

    Use it to replace the host, to enroll it again, or after a token has expired or was lost. The gateway NAME serves
    no clients until it runs with the new token.
    """
    preview.confirm("gateway token", one_line(f"Revoke the gateway {name} and create a new token?"), name=name)
    _print_token(output, client.call("POST", f"{_path_of(name)}/token"))


@gateway.command(cls=PreviewedCommand, epilog="Example: raftmft gateway remove dmz1 --dry-run")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Revoke and remove a gateway.

    The members disconnect from the gateway NAME, which cuts the connections of its clients.
    """
    preview.confirm("gateway remove", one_line(f"Remove the gateway {name}?"), name=name)
    say(output, client.call("DELETE", _path_of(name)), f"the gateway {name} was revoked and removed")


def _path_of(name: str) -> str:
    return f"{_PATH}/{quote(name or ' ', safe='')}"


def _row(one: dict[str, Any]) -> list[Any]:
    ports = ", ".join(f"{port['protocol']}:{port['port']}" for port in one["ports"])
    return [(one | {"members": ", ".join(one["members"]), "ports": ports})[column] for column in _COLUMNS]


def _print_token(output: str, value: dict[str, Any]) -> None:
    say(output, value, f"The token is shown only once, and expires at {second(value['token_expires'])}.\n"
                       f"Run this on the gateway {value['name']}, which the members will dial at {value['address']}:\n"
                       f"raftmft gateway run --token {value['token']}")

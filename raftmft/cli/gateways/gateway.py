"""raftmft gateway"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.output import print_list, say, second

_PATH = "/api/v1/gateways"
_ADDRESS = click.option("--address", required=True, metavar="HOST[:PORT]",
                        help="The gateway's own address, which the members dial. The default port is 7030.")


@click.group(cls=NodeGroup, epilog="Example: raftmft gateway list")
def gateway() -> None:
    """Run and manage gateways in a DMZ.

    A gateway accepts the connections of clients, and stores no files, accounts or cluster keys. The members dial out to
    it, so the firewall admits nothing from the DMZ.
    """


@gateway.command(epilog="Example: raftmft gateway add dmz1 --address 192.0.2.10")
@click.argument("name")
@_ADDRESS
def add(client: Client, output: str, name: str, address: str) -> None:
    """Add a gateway, and print the token that enrolls it.

    The token is shown only once. It enrolls one host, within 24 hours.
    """
    _print_token(output, client.call("POST", _PATH, {"name": name, "address": address}))


@gateway.command("list", epilog="Example: raftmft gateway list")
def list_gateways(client: Client, output: str) -> None:
    """List the gateways, as the member that answers sees them."""
    print_list(output, client.get(_PATH)["gateways"], ["name", "address", "state", "connections", "members"],
               lambda one: [one["name"], one["address"], one["state"], one["connections"], ", ".join(one["members"])])


@gateway.command(epilog="Example: raftmft gateway remove dmz1")
@click.argument("name")
def remove(client: Client, output: str, name: str) -> None:
    """Revoke and remove a gateway."""
    say(output, client.call("DELETE", f"{_PATH}/{quote(name, safe='')}"), f"the gateway {name} was removed")


def _print_token(output: str, value: dict[str, Any]) -> None:
    say(output, value, f"Run this on the host of the gateway {value['name']} before {second(value['token_expires'])}. "
                       f"The token is shown only once.\n\nraftmft gateway run --token {value['token']}")

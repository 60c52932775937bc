"""raftmft gateway"""

from __future__ import annotations

from functools import partial
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import print_list, say, second
from raftmft.cli.gateways.run import install, run
from raftmft.text.display import one_line

_PATH = "/api/v1/gateways"
_COLUMNS = (
    "name",
    "address",
    "state",
    "connections",
    "members",
    "ports",
    "version",
    "listen",
    "passive",
    "pool",
    "reuse",
    "detail",
)
_address = partial(
    click.option,
    "--address",
    metavar="HOST[:PORT]",
    help="The gateway's own address, which the members dial. The default port is 7030.",
)
_REUSE = click.option(
    "--require-session-reuse/--no-require-session-reuse",
    default=None,
    help="Whether each FTPS data connection must resume the TLS session of its login. Otherwise, "
    "anyone who controls the gateway can read or replace FTPS transfers.",
)
_POOL = click.option(
    "--pool",
    metavar="NAME",
    help="Gateways behind one load balancer share a pool, and pass FTPS "
    "data connections to each other. Use '' for none.",
)


@click.group(cls=NodeGroup, epilog="Example: raftmft gateway list")
def gateway() -> None:
    """Run and manage gateways in a DMZ.

    A gateway accepts the connections of clients, and stores no files, accounts or cluster keys. The members dial out to
    it, so the firewall admits nothing from the DMZ. Each connection goes to the least-loaded member. If 64 are waiting
    for a member to dial, further ones are queued.
    """


gateway.add_command(run)
gateway.add_command(install)


@gateway.command(epilog="Example: raftmft gateway add dmz1 --address 192.0.2.10 --require-session-reuse")
@click.argument("name")
@_address(required=True)
@_REUSE
@_POOL
def add(client: Client, output: str, name: str, **settings: Any) -> None:
    """Add a gateway, and print the token that enrolls it.

    NAME identifies the gateway in the status and the audit log. The token is shown only once, and enrolls one host
    within 24 hours.
    """
    has_others = output != "json" and client.get(_PATH)["gateways"]
    added = client.call("POST", _PATH, {"name": name, **_given(settings)})
    if has_others and added["pool"] == "":
        click.echo("For FTPS behind a load balancer, run this for each gateway: raftmft gateway set NAME --pool public")
    _print_token(output, added)


@gateway.command("list", epilog="Example: raftmft gateway list")
def list_gateways(client: Client, output: str) -> None:
    """List the gateways, as the member that answers sees them.

    REUSE says whether the gateway, its pool or the cluster requires TLS session reuse for FTPS. Each gateway's
    addresses and passive ports are those that it reports. 'raftmft doctor' warns if a fifth of its last 20 data
    connections in the past hour have failed.
    """
    print_list(output, client.get(_PATH)["gateways"], _COLUMNS, _row)


@gateway.command("set", epilog="Example: raftmft gateway set dmz1 --address 192.0.2.20")
@click.argument("name")
@_address()
@_REUSE
@_POOL
def set_gateway(client: Client, output: str, name: str, **settings: Any) -> None:
    """Change the address or the settings of a gateway.

    The gateway NAME stays enrolled. For another host, also run 'raftmft gateway token'.
    """
    if not (given := _given(settings)):
        raise click.UsageError("there is nothing to change; give --address, --require-session-reuse or --pool")
    value = client.call("PATCH", _path_of(name), given)
    subject = f"the gateway {value['name']}"
    pool = value["pool"]
    lines = {
        "address": f"the members now dial {subject} at {value['address']}",
        "pool": f"{subject} is now in " + (f"the pool {pool}" if pool else "no pool"),
        "require_session_reuse": (
            f"new FTPS logins through {subject} must reuse their TLS session; for a client that cannot, run: "
            "raftmft user set NAME --ftp-session-reuse-exempt"
            if value["require_session_reuse"]
            else f"{subject} does not require TLS session reuse; raftmft doctor shows what is still protected"
        ),
    }
    say(output, value, "\n".join(line for key, line in lines.items() if key in given))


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


def _given(settings: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in settings.items() if value is not None}


def _path_of(name: str) -> str:
    return f"{_PATH}/{quote(name or ' ', safe='')}"


def _row(one: dict[str, Any]) -> list[Any]:
    ports = ", ".join(f"{port['protocol']}:{port['port']}" for port in one["ports"])
    shown = {
        "pool": "",
        **one,
        "members": ", ".join(one["members"]),
        "ports": ports,
        **_reported(one),
        "reuse": one["session_reuse"],
    }
    return [shown[column] for column in _COLUMNS]


def _reported(one: dict[str, Any]) -> dict[str, str]:
    if not one["listen"]:
        return {"listen": "unknown", "passive": "unknown"}
    ftps = one["ftps"]
    return {"listen": one["listen"], "passive": f"{ftps['passive_ports']} at {ftps['advertise']}" if ftps else ""}


def _print_token(output: str, value: dict[str, Any]) -> None:
    ipv6_advice = "If the gateway also has IPv4, add --member-listen ::\n" if value["address"].startswith("[") else ""
    say(
        output,
        value,
        f"The token is shown only once, and expires at {second(value['token_expires'])}.\n"
        "For a service, use install instead of run. That keeps the settings of an installed gateway.\n"
        f"{ipv6_advice}"
        f"Run this on the gateway {value['name']}, which the members will dial at {value['address']}:\n"
        f"raftmft gateway run --token {value['token']}",
    )

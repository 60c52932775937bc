"""raftmft audit syslog"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.output import say
from raftmft.cli.people import read_text
from raftmft.cli.suggestions import CommandGroup
from raftmft.errors import ConfigError

ROUTE = "/api/v1/audit/syslog"


@click.group(cls=CommandGroup, epilog="Example: raftmft audit syslog show")
def syslog() -> None:
    """Send the audit log to a syslog receiver as it grows."""


@syslog.command("set", epilog="Example: raftmft audit syslog set logs.example.com:6514 --ca ca.pem")
@click.argument("address")
@click.option("--ca", required=True, metavar="FILE", help="The certificate of the receiver's authority, as PEM.")
@click.option("--identity", metavar="FILE", help="A client certificate and its key in one PEM file.")
@click.option("--format", "form", type=click.Choice(["json", "cef"]), default="json", show_default=True,
              help="Of each message.")
@click.option("--after", type=click.IntRange(min=0), metavar="INDEX",
              help="Begin after this index; 0 sends all.  [default: where the receiver before got to, or now]")
@node_options
def set_receiver(client: Client, output: str, address: str, ca: str, identity: str | None, form: str,
                 after: int | None) -> None:
    """Send each record to ADDRESS (HOST:PORT) over TLS, at least once. It replaces the receiver before."""
    try:
        body = {"address": address, "ca": read_text(ca, other="cp1252"),
                "identity": identity and read_text(identity), "format": form, "after": after}
    except ConfigError as error:
        raise click.UsageError(str(error)) from None
    _tell(output, client.call("PUT", ROUTE, {name: value for name, value in body.items() if value is not None}))


@syslog.command(epilog="Example: raftmft audit syslog show -o json")
@node_options
def show(client: Client, output: str) -> None:
    """Show the receiver, how far it has read, and why records wait."""
    _tell(output, client.get(ROUTE))


@syslog.command(epilog="Example: raftmft audit syslog remove")
@node_options
def remove(client: Client, output: str) -> None:
    """Send nothing any more."""
    _tell(output, client.call("DELETE", ROUTE))


def _tell(output: str, told: dict[str, Any]) -> None:
    text = "{address} ({format}) is at index {sent_index} of {last_index}" if told["address"] else "no receiver is set"
    say(output, told, text.format(**told) + (f"; records wait: {told['error']}" if told["error"] else ""))

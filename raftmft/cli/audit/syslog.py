"""raftmft audit syslog"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.inputs import as_usage_error, read_text
from raftmft.cli.common.output import print_warnings, say
from raftmft.errors import ConfigError

ROUTE = "/api/v1/audit/syslog"


@click.group(cls=NodeGroup, epilog="Example: raftmft audit syslog show")
def syslog() -> None:
    """Forward the audit log to a syslog receiver."""


@syslog.command("set", epilog="Example: raftmft audit syslog set logs.example.com:6514 --ca ca.pem")
@click.argument("address")
@click.option("--ca", required=True, metavar="FILE", help="PEM file with the certificate of the receiver's CA.")
@click.option("--identity", metavar="FILE", help="PEM file with a client certificate and its private key.")
@click.option(
    "--format",
    "form",
    type=click.Choice(["json", "cef"]),
    default="json",
    show_default=True,
    help="The format of each message.",
)
@click.option(
    "--after",
    type=click.IntRange(min=0),
    metavar="INDEX",
    help="Start after this index; 0 sends the whole log.  [default: the previous receiver's position, or the "
    "end of the log]",
)
def set_receiver(
    client: Client, output: str, address: str, ca: str, identity: str | None, form: str, after: int | None
) -> None:
    """Set the syslog receiver.

    Each audit record is sent to ADDRESS (HOST:PORT) over TLS, at least once. This replaces any previous receiver. The
    leader sends the records, or another member if only the leader cannot connect. It ends each connection after about 2
    seconds, and retries at least every 30 seconds. Most receivers require the usage clientAuth in the certificate of
    --identity.
    """
    from raftmft.outbound.client_usage import missing_usage

    with as_usage_error(ConfigError):
        body = {
            "address": address,
            "ca": read_text(ca),
            "identity": identity and read_text(identity),
            "format": form,
            "after": after,
        }
    _tell(output, client.call("PUT", ROUTE, {name: value for name, value in body.items() if value is not None}))
    if usage := missing_usage(str(body["identity"] or "")):
        print_warnings([usage])


@syslog.command(epilog="Example: raftmft audit syslog show -o json")
def show(client: Client, output: str) -> None:
    """Show the receiver, its position and any delivery error."""
    _tell(output, client.get(ROUTE))


@syslog.command(epilog="Example: raftmft audit syslog remove")
def remove(client: Client, output: str) -> None:
    """Stop forwarding the audit log."""
    _tell(output, client.call("DELETE", ROUTE))


def _tell(output: str, told: dict[str, Any]) -> None:
    text = "{address} ({format}) is at index {sent_index} of {last_index}" if told["address"] else "no receiver is set"
    say(output, told, text.format(**told) + (f"; delivery is delayed: {told['error']}" if told["error"] else ""))

"""raftmft ca"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Duration
from raftmft.cli.common.output import exit_if_json, print_table, say
from raftmft.text.display import one_line

ROTATE_LIMIT_S = 60.0


@click.group(cls=NodeGroup, epilog="Example: raftmft ca status")
def ca() -> None:
    """Show and rotate the cluster's certificate authority.

    The certificate authority (CA) issues the members' certificates, and those of the admin, HTTPS and FTPS ports unless
    you have configured your own. It is rotated automatically a year before it expires. If a clock that was years ahead
    caused that, clients see the previous CA again once the clock is corrected.
    """


@ca.command(epilog="Example: raftmft ca status -o json")
def status(client: Client, output: str) -> None:
    """Show the CA's expiry and the progress of a rotation."""
    _show(client.get("/api/v1/ca"), output)


@ca.command(epilog="Example: raftmft ca show > ca.crt")
def show(client: Client, output: str) -> None:
    """Print the CA bundle for clients of the admin port.

    During an overlap, the bundle contains the new and the previous CA. For HTTPS and FTPS clients, use 'raftmft https
    ca' instead.
    """
    bundle = client.get("/api/v1/ca")["bundle"]
    say(output, {"ca": bundle}, bundle.rstrip("\n"))


@ca.command(cls=PreviewedCommand, epilog="Example: raftmft ca rotate --overlap 1d")
@click.option(
    "--overlap",
    type=Duration(least=0),
    help="How long clients still see the previous CA, from 0s to 365d.  [default: 30d]",
)
@click.option(
    "--allow-offline",
    is_flag=True,
    help="Rotate although members are unreachable. They get the new key when they return.",
)
def rotate(client: Client, output: str, preview: Preview, overlap: int | None, allow_offline: bool) -> None:
    """Replace the CA and its key.

    Members move to the new CA within seconds, and unused join tokens become invalid. Clients that trust the CA need the
    new bundle before the overlap ends. If a host was stolen, remove its member first.
    """
    preview.confirm("ca rotate", "Replace the CA now?", overlap_s=overlap)
    body = {"allow_offline": allow_offline, **({} if overlap is None else {"overlap_s": overlap})}
    _show(client.call("POST", "/api/v1/ca/rotation", body, timeout_s=ROTATE_LIMIT_S), output)


@ca.command(cls=PreviewedCommand, epilog="Example: raftmft ca finish")
def finish(client: Client, output: str, preview: Preview) -> None:
    """End the overlap of a rotation now.

    Run this when all clients have the new bundle. The ports switch within five seconds. It also ends the warning in
    'raftmft status', which otherwise lasts until a week after the overlap.
    """
    preview.confirm("ca finish", "End the overlap now?")
    _show(client.call("DELETE", "/api/v1/ca/rotation"), output)


def _show(about: dict[str, Any], output: str) -> None:
    exit_if_json(output, about)
    print_table(
        ("fingerprint", "state", "valid until", "members", "clients"),
        [
            (
                one["fingerprint"][:16],
                one["state"],
                one["expires"],
                "yes" if one["used_by_members"] else "no",
                "yes" if one["used_for_clients"] else "no",
            )
            for one in about["authorities"]
        ],
    )
    click.echo(f"next automatic rotation: {about['rotates']}")
    click.echo("bundles: raftmft https ca (HTTPS and FTPS), raftmft ca show (admin port)")
    if about["warning"]:
        click.echo(one_line(about["warning"]))

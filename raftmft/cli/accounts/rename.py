"""raftmft user rename"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import exit_if_json, print_warnings
from raftmft.cli.common.terms import route
from raftmft.core.identity.access.fields import USER


@click.command(cls=PreviewedCommand, epilog="Example: raftmft user rename acme globex --dry-run")
@click.argument("name")
@click.argument("new_name")
@click.option(
    "--email",
    metavar="ADDRESS",
    help="Also set this email address. By default, the address changes only if it is the old name.",
)
def rename(client: Client, output: str, preview: Preview, name: str, new_name: str, email: str | None) -> None:
    """Give a user another name.

    The user keeps all files, credentials, groups, grants, links and history. Rules, pull jobs, expected files, holds
    and the user's {user} directories in shared folders follow. Sessions end, and clients must then log in as NEW_NAME.
    Anyone who gets the old name later inherits nothing. API keys, web sign-ins and invitations stay valid, and a
    running pull job reconnects. Invitations to a former email address end. FTPS certificates that are matched by name
    must be replaced.
    """
    body = {"new_name": new_name} | ({} if email is None else {"email": email})
    preview.confirm("user rename", f"Rename {name} to {new_name}?", name=name, new_name=new_name, email=email)
    value = client.call("POST", f"{route(USER, name)}/rename", body)
    exit_if_json(output, value)
    if value["done"]:
        click.echo(f"user {name} renamed to {value['name']}")
    else:
        print_warnings(value["warnings"])

"""raftmft expiring"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client, NodeCommand, NoSuchRoute
from raftmft.cli.common.inputs import Duration
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, second
from raftmft.errors import RaftmftError

MAX_DAYS = 36_500


@click.command(cls=NodeCommand, epilog="Example: raftmft expiring --within 90d")
@click.option("--within", type=Duration(MAX_DAYS), default="30d", show_default=True, help="How far to look ahead.")
@click.option("--user", metavar="NAME", help="List only this user's items.")
def expiring(client: Client, output: str, within: int, user: str | None) -> None:
    """List what expires soon, and how to renew it.

    The list has accounts, SSH keys, API keys, invitations, certificates, PGP keys and holiday calendars, including
    those that have expired in the last 30 days.
    """
    try:
        found = client.get("/api/v1/expiring", within=f"{within}s", user=user)
    except NoSuchRoute:
        raise RaftmftError("this node's version cannot list what expires; use an upgraded node") from None
    exit_if_json(output, found)
    if found["items"]:
        print_table(
            ("expires", "of", "what", "fix"),
            [
                (
                    second(item["expires"]) + " (expired)" * item["expired"],
                    f"{item['owner']} {item['name']}".strip(),
                    item["what"],
                    f"{item['fix'].removesuffix('.')}: {item['command']}",
                )
                for item in found["items"]
            ],
        )
    else:
        click.echo("nothing was found that expires in this period")
    print_warnings(f"not checked: {line}" for line in found["unchecked"])

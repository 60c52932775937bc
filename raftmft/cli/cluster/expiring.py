"""raftmft expiring"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.inputs import Duration
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, second

MAX_DAYS = 36_500


@click.command(cls=NodeCommand, epilog="Example: raftmft expiring --within 90d")
@click.option("--within", type=Duration(MAX_DAYS), default="30d", show_default=True, help="How far to look ahead.")
@click.option("--user", metavar="NAME", help="List only this user's items.")
def expiring(client: Client, output: str, within: int, user: str | None) -> None:
    """List what expires soon, and how to renew it.

    The kinds are account, ssh-key, api-key and password (of enabled users), invitation, certificate, pgp-key (of
    enabled rules; it expires with its last usable subkey), sas (Azure, unless a stored access policy sets the expiry),
    calendar (of holidays) and token (of gateways, whose certificates never expire). Certificates include those of the
    cluster's CA, members, ports, connections, syslog and AS2, accepted ones of FTPS clients, and trusted CAs.

    Items stay listed for 30 days after they expire. A member that does not answer, or a key that gpg cannot read, is
    reported as not checked. Only the admin role sees the invitations of administrators.
    """
    found = client.get("/api/v1/expiring", within=f"{within}s", user=user)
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

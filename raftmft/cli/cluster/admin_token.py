"""raftmft admin-token"""

from __future__ import annotations

from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import print_list, say
from raftmft.core.identity.admins.tokens import ADMIN_ROLES


@click.group(cls=NodeGroup, epilog="Example: raftmft admin-token create grafana --role viewer")
def admin_token() -> None:
    """Manage tokens for the admin API.

    A token is needed to reach the API over TCP, as --admin does. The Unix socket that --data-dir uses needs none.
    """


@admin_token.command(epilog="Example: raftmft admin-token create ops --role operator > ops.token")
@click.argument("name")
@click.option(
    "--role",
    type=click.Choice(ADMIN_ROLES),
    required=True,
    help="viewer: read-only. operator: can also manage users, sessions and bans. admin: full access. "
    "manager: manages only the users of groups that list token:NAME as a manager.",
)
def create(client: Client, output: str, name: str, role: str) -> None:
    """Create a token and print it.

    NAME identifies the token in listings and in the audit log. The token is printed on a line of its own, and cannot be
    shown again.
    """
    value = client.call("POST", "/api/v1/admin-tokens", {"name": name, "role": role})
    say(output, value, value["token"])


@admin_token.command("list", epilog="Example: raftmft admin-token list -o json")
def list_tokens(client: Client, output: str) -> None:
    """List the tokens, without their secrets."""
    print_list(output, client.get("/api/v1/admin-tokens")["tokens"], ("name", "role", "since", "by"))


@admin_token.command(cls=PreviewedCommand, epilog="Example: raftmft admin-token revoke grafana")
@click.argument("name")
def revoke(client: Client, output: str, preview: Preview, name: str) -> None:
    """Revoke a token.

    All nodes reject the token NAME from now on.
    """
    preview.confirm("admin-token revoke", f"Revoke token {name}?", name=name)
    value = client.call("DELETE", f"/api/v1/admin-tokens/{quote(name, safe='')}")
    say(output, value, f"admin token {name} revoked")

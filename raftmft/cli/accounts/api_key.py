"""raftmft user api-key"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import LAST_SECOND, Moment
from raftmft.cli.common.output import print_list, say
from raftmft.cli.common.terms import given, route
from raftmft.core.identity.access.fields import USER


@click.group("api-key", cls=NodeGroup, epilog="Example: raftmft user api-key create acme nightly-export")
def api_key() -> None:
    """Manage a user's API keys.

    A program logs in to the HTTPS port with an API key, and has all rights of the user. The key needs no second factor.
    Revoking a key interrupts its transfers, but its expiry lets running requests finish.
    """


@api_key.command(epilog="Example: raftmft user api-key create acme nightly-export --expires 90d > acme.key")
@click.argument("name")
@click.argument("key_name")
@click.option(
    "--expires",
    type=Moment(LAST_SECOND),
    metavar="TIME",
    help="When the key expires (UTC), such as 2027-03-01 (the end of that day), 2027-03-01T18:00:00Z or 30d.",
)
def create(client: Client, output: str, name: str, key_name: str, expires: str | None) -> None:
    """Create an API key and print it.

    NAME is the user. KEY_NAME identifies the key in listings and in the audit log. The key is printed on a line of its
    own, and cannot be shown again. It has the form raftmft-key-ID-SECRET. Expired keys count toward the limit of 64.
    """
    value = client.call("POST", f"{route(USER, name)}/api-keys", {"name": key_name, **given({"expires": expires})})
    say(output, value, value["key"])


@api_key.command("list", epilog="Example: raftmft user api-key list acme")
@click.argument("name")
def list_keys(client: Client, output: str, name: str) -> None:
    """List a user's API keys, without their secrets.

    NAME is the user. The time of a key's last use is that of its last login, and is accurate to an hour.
    """
    keys = client.get(f"{route(USER, name)}/api-keys")["api_keys"]
    print_list(
        output,
        keys,
        ("id", "name", "created", "by", "expires", "last used"),
        lambda key: (
            key["id"],
            key["name"],
            key["created"],
            key["by"],
            key["expires"] or "never",
            key["last_used"] or "never",
        ),
    )


@api_key.command(cls=PreviewedCommand, epilog="Example: raftmft user api-key revoke acme 1042")
@click.argument("name")
@click.argument("key_id", metavar="ID", type=click.IntRange(min=0))
def revoke(client: Client, output: str, preview: Preview, name: str, key_id: int) -> None:
    """Revoke an API key, and end its sessions.

    NAME is the user, and ID is from 'raftmft user api-key list'. All nodes refuse the key from now on.
    """
    preview.confirm("user api-key revoke", "Revoke the API key?", name=name, id=key_id)
    value = client.call("DELETE", f"{route(USER, name)}/api-keys/{key_id}")
    say(output, value, f"API key {key_id} of {name} revoked")

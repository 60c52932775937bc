"""raftmft token"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.inputs import Duration
from raftmft.cli.common.output import exit_if_json
from raftmft.core.members.admission import JOIN_MODES, MAX_TTL_MS


@click.group(cls=NodeGroup, epilog="Example: raftmft token create --ttl 30m")
def token() -> None:
    """Create tokens that let hosts join the cluster."""


@token.command(epilog="Example: raftmft token create --ttl 30m > join.token")
@click.option(
    "--ttl",
    type=Duration(MAX_TTL_MS // 86_400_000),
    default="1h",
    show_default=True,
    help="How long the token is valid, such as 30m or 2d.",
)
@click.option(
    "--mode",
    type=click.Choice(JOIN_MODES),
    default="active",
    show_default=True,
    help="The mode of the new member. A standby serves sessions only when no active member can. A witness "
    "votes but stores no content.",
)
def create(client: Client, output: str, ttl: int, mode: str) -> None:
    """Create a token that lets one host join.

    The token can be used once, with 'raftmft join'. It is printed alone on the last line, and cannot be shown again.
    """
    value = client.call("POST", "/api/v1/join-tokens", {"ttl_s": ttl, "mode": mode})
    exit_if_json(output, value)
    click.echo(
        f"Valid for one host until {value['expires']}. On that host, run: raftmft join --token-file FILE", err=True
    )
    click.echo(value["token"])

"""raftmft token"""

from __future__ import annotations

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json
from raftmft.cli.people import Duration
from raftmft.cli.suggestions import CommandGroup
from raftmft.core.members.admission import JOIN_MODES, MAX_TTL_MS


@click.group(cls=CommandGroup, epilog="Example: raftmft token create --ttl 30m")
def token() -> None:
    """Make tokens by which hosts join."""


@token.command(epilog="Example: raftmft token create --ttl 30m > join.token")
@click.option("--ttl", type=Duration(MAX_TTL_MS // 86_400_000), default="1h", show_default=True,
              help="How long it is valid, like 30m or 2d.")
@click.option("--mode", type=click.Choice(JOIN_MODES), default="active", show_default=True,
              help="standby takes sessions only when no active member can; a witness votes and stores nothing.")
@node_options
def create(client: Client, output: str, ttl: int, mode: str) -> None:
    """Make a token that lets one host join, once; it is printed alone on the last line, and kept nowhere."""
    value = client.call("POST", "/api/v1/join-tokens", {"ttl_s": ttl, "mode": mode})
    if output == "json":
        print_json(value)
        return
    click.echo(f"For one host, until {value['expires']}; there: raftmft join --token-file FILE", err=True)
    click.echo(value["token"])

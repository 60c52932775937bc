"""raftmft sessions"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.output import print_list, say


@click.group(cls=NodeGroup, epilog="Example: raftmft sessions list")
def sessions() -> None:
    """List and end client sessions.

    These commands cover the sessions on all members.
    """


@sessions.command("list", epilog="Example: raftmft sessions list --user acme -o json")
@click.option("--user", help="Only this user's sessions.")
def list_sessions(client: Client, output: str, user: str | None) -> None:
    """List the open sessions of all members, oldest first."""
    found = client.get("/api/v1/sessions", user=user)["sessions"]
    columns = ("id", "user", "address", "member", "since", "method", "protocol", "client")
    print_list(output, found, columns)


@sessions.command(epilog="Example: raftmft sessions kill 4711")
@click.argument("session", metavar="ID", type=click.IntRange(min=1))
def kill(client: Client, output: str, session: int) -> None:
    """End a session.

    ID is a number from 'raftmft sessions list'. The client can resume its partial uploads later.
    """
    value = client.call("DELETE", f"/api/v1/sessions/{session}")
    say(output, value, f"session {session} of {value['user']} on {value['member']} ended")

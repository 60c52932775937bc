"""raftmft user overview"""

from __future__ import annotations

import shlex

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.output import exit_if_json, print_table
from raftmft.cli.common.terms import route
from raftmft.core.identity.access.fields import USER
from raftmft.text.display import one_line

_KINDS = {"rules": ("rule", "rule"), "jobs": ("pull job", "job"), "expectations": ("expectation", "expect")}
"""The heading and the command of each key of the response."""


@click.command(cls=NodeCommand, epilog="Example: raftmft user overview acme")
@click.argument("name")
def overview(client: Client, output: str, name: str) -> None:
    """Show a user's problems, rules and jobs.

    This lists the problems, folders, rules, pull jobs and expected files of the user NAME, as far as your role can see
    them. For the account and its logins, use 'raftmft user show'.

    It shows ten items of each kind; 'raftmft rule list --user NAME' and the like show all. A rule that only writes to
    the user's directories is not recognized if its target begins with a placeholder. Rules need the role operator, and
    a manager sees only the home's quota. Problems include a quota that is 90% full, failing events, uploads that await
    inspection, missed files, and those of the first 50 rules and jobs.
    """
    value = client.get(f"{route(USER, name)}/overview")
    exit_if_json(output, value)
    for problem in value["problems"]:
        click.echo(f"problem: {one_line(problem['text'])}\n  see: {one_line(problem['command'])}")
    click.echo(f"folders: {', '.join(value['folders']) or 'none'}")
    if partners := value["as2_partners"]:
        click.echo(f"AS2 partners: {', '.join(partners)}")
    for key, (heading, command) in _KINDS.items():
        if (found := value[key]) is None:
            continue
        if not found["total"]:
            click.echo(f"{heading}s: none")
            continue
        click.echo()
        print_table(
            (heading, "state", "applies by", "description"),
            [(one["name"], one["state"], one["reason"], one["text"]) for one in found["items"]],
        )
        if more := found["total"] - len(found["items"]):
            click.echo(f"and {more} more; see raftmft {command} list --user {shlex.quote(name)}")

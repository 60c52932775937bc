"""raftmft member failures"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, say, second
from raftmft.text.display import counted

_PATH = "/api/v1/local-failures"
_service = click.option("--service", help="Only this service, as it is listed. Default: all that fail now.")


@click.group(cls=NodeGroup, epilog="Example: raftmft member failures list")
def failures() -> None:
    """Show work that fails on some members.

    If a member cannot use a partner's server, a mount, a program or another outside service, other members do that
    work. A destination's other events move too, and new ones follow for at least ten minutes. A failed S3 credential
    process or Azure token request counts as a server that was not reached. An upload that has used up a scanner's
    timeout is refused, and later ones are scanned elsewhere.

    The member checks the service at its start and about once a minute. To avoid a ban, it contacts the server of a
    connection, action or backup target after 1 and 5 minutes, and then every 15. It is listed until a check succeeds,
    the rule, connection or target is removed, or the connection is paused.
    """


@failures.command("list", epilog="Example: raftmft member failures list -o json")
def list_failures(client: Client, output: str) -> None:
    """List the services that a member cannot use."""
    found = client.get(_PATH)
    exit_if_json(output, found)
    if not found["failures"]:
        click.echo("no member is known to fail where others succeed")
        return
    print_table(
        ("member", "service", "since", "state", "error"),
        [
            (
                one["member"],
                one["service"],
                second(one["since"]),
                "ignored" if one["ignored"] else "reported",
                one["error"],
            )
            for one in found["failures"]
        ],
    )
    print_warnings(["only the first failures of each member are listed"] * found["truncated"])


@failures.command(epilog="Example: raftmft member failures ignore n3 --service 'connection bank'")
@click.argument("name")
@_service
def ignore(client: Client, output: str, name: str, service: str | None) -> None:
    """Omit intended failures from the status.

    Use this if the member NAME is not meant to reach a service. Failures of further services are still reported. A rule
    whose program the member does not allow is still reported as broken.
    """
    answer = _change(client, name, "ignore", service)
    say(output, answer, f"the status omits {counted(answer['failures'], 'failure')} of {name}")


@failures.command(epilog="Example: raftmft member failures report n3")
@click.argument("name")
@_service
def report(client: Client, output: str, name: str, service: str | None) -> None:
    """Show ignored failures in the status again.

    This reverses 'raftmft member failures ignore' for the member NAME.
    """
    answer = _change(client, name, "report", service)
    say(output, answer, f"the status shows {counted(answer['failures'], 'failure')} of {name} again")


def _change(client: Client, name: str, verb: str, service: str | None) -> Any:
    return client.call(
        "POST", f"{_PATH}/{quote(name, safe='')}/{verb}", {} if service is None else {"service": service}
    )

"""raftmft user refusals, and the part of `raftmft user show` that explains logins."""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.output import print_list, print_table, second
from raftmft.text.display import one_line

_HEADLINES = {
    "admitted": "can log in{}",
    "depends": "can log in{} under the conditions below",
    "refused": "cannot log in{}",
}
_COLUMNS = ("last refused", "protocol", "address", "count", "cause")


@click.command(cls=NodeCommand, epilog="Example: raftmft user refusals acme")
@click.argument("name", required=False)
@click.option(
    "--limit",
    type=click.IntRange(1, 1000),
    default=200,
    show_default=True,
    metavar="N",
    help="The maximum number of entries.",
)
def refusals(client: Client, output: str, name: str | None, limit: int) -> None:
    """List recent refused logins and their causes.

    Shows the last 7 days of the user NAME, or of all users whom you may see. Attempts with names that resemble no
    account are only in the audit log.

    The cluster keeps 20 different refusals of each user, including attempts with a former name or the email address.
    Beyond that, it drops the oldest with the most frequent cause. The count of repeats can lag by a minute.
    """
    value = client.get("/api/v1/refused-logins", user=name, limit=limit)
    print_list(output, value["refusals"], ("user", *_COLUMNS), lambda one: (one["user"], *_refusal_row(one)))
    if value["more"]:
        click.echo("there are older entries; raise --limit, or name a user", err=True)


def print_login_check(check: dict[str, Any]) -> None:
    """Prints the verdicts, reasons, refusals and bans. A protocol that is not allowed gets no further reasons."""
    source = f" from {check['address']}" if check["address"] else ""
    click.echo(f"\n{one_line(check['user'])} {_HEADLINES[check['verdict']].format(source)}.")
    print_table(
        ("protocol", "login", "with"),
        [
            (
                one["label"],
                one["verdict"] if one["allowed"] else "not allowed",
                ", ".join(way["credential"] for way in one["credentials"] if way["verdict"] != "refused") or "-",
            )
            for one in check["protocols"]
        ],
    )
    if check["reasons"]:
        click.echo()
    for reason in check["reasons"]:
        labels = [
            one["label"]
            for one in check["protocols"]
            if one["name"] in reason["protocols"] and (one["allowed"] or reason["code"] == "protocol")
        ]
        if labels:
            _print_with_fix(f"{', '.join(labels)}: {reason['text']}", reason["fix"])
    if check["refusals"]:
        click.echo()
        print_table(_COLUMNS, [_refusal_row(one) for one in check["refusals"]])
    fixes = [reason["fix"] for reason in check["reasons"]]
    for ban in check["bans"]:
        if ban["fix"] not in fixes:
            until = f" until {second(ban['until'])}" if ban["until"] else ""
            whose = (
                "The user has logged in from there."
                if ban["has_logged_in"]
                else "Only refused logins came from there, so confirm that the address is the user's."
            )
            _print_with_fix(f"{ban['network']} is banned{until}. {whose}", ban["fix"])


def _print_with_fix(text: str, fix: dict[str, Any] | None) -> None:
    click.echo(one_line(text))
    if fix:
        role = "" if fix["role"] == "manager" else f" (as an {fix['role']})"
        click.echo(f"  to change this{role}: {one_line(fix['command'])}")


def _refusal_row(one: dict[str, Any]) -> tuple[Any, ...]:
    cause = f"{one['cause']} ({one['name_sent']})" if one["name_sent"] else one["cause"]
    return second(one["last"]), one["protocol"], one["address"], one["count"], cause

"""raftmft defaults"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import print_json, print_table, print_warnings, say
from raftmft.cli.common.terms import TrashPeriod, given, print_terms, route, value_text
from raftmft.core.identity.access.fields import GROUP, TOTP_EXEMPT, TOTP_REQUIRED, TRASH, Fields

_ROUTE = "/api/v1/defaults"


@click.group(cls=NodeGroup, epilog="Example: raftmft defaults set --totp-required --trash 30d")
def defaults() -> None:
    """Set a second factor and a trash for all users.

    The defaults of the cluster and of groups also apply to users who are added later. A change warns about users who
    must enroll a second factor, except those who join through LDAP, and about users whom it takes away from their
    managers.
    """


@defaults.command(epilog="Example: raftmft defaults show")
def show(client: Client, output: str) -> None:
    """Show the defaults and the exemptions."""
    value = client.get(_ROUTE)
    if output == "json":
        print_json(value)
        return
    print_table(
        ("of", "second factor", "trash"),
        [_row("cluster", value), *(_row(f"group {one['name']}", one) for one in value["groups"])],
    )
    print_terms({"exempt_users": value["exempt_users"]})
    print_warnings(value["warnings"])


def _row(holder: str, fields: Fields) -> tuple[str, str, str]:
    factor = "required" if fields[TOTP_REQUIRED] else "exempt" if fields.get(TOTP_EXEMPT) else "-"
    return holder, factor, value_text(TRASH, fields[TRASH]) if fields[TRASH] or holder == "cluster" else "-"


@defaults.command(
    "set",
    cls=PreviewedCommand,
    epilog="Example: raftmft defaults set --group staff --totp-required --trash 30d --dry-run",
)
@click.option("--group", metavar="GROUP", help="Set the defaults of this group instead of the cluster's.")
@click.option(
    "--totp-required/--totp-optional",
    TOTP_REQUIRED,
    default=None,
    help="Whether users need a second factor, also for SFTP and FTPS.",
)
@click.option(
    "--trash",
    TRASH,
    type=TrashPeriod(),
    metavar="PERIOD",
    help="How long deleted files are kept, such as 30d; 'off' ends the cluster's trash or a group's period.",
)
def set_defaults(client: Client, output: str, preview: Preview, group: str | None, **terms: Any) -> None:
    """Change the defaults of the cluster or a group.

    The preview names the users who could no longer log in. Exempt automated accounts first, with
    'raftmft user set NAME --totp-exempt'. Files that are already in a trash keep their period.

    A new trash period applies to 200 homes and folders at once, and to the others in the background. For the cluster's
    default, the command waits for that.
    """
    body = given(terms, needed=True)
    path, holder = (_ROUTE, "the cluster") if group is None else (route(GROUP, group), f"group {group}")
    preview.confirm("defaults set", f"Change the defaults of {holder}?", group=group, **body)
    say(output, client.call("PATCH", path, body), f"defaults of {holder} changed")

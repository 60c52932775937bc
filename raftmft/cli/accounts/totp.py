"""raftmft user totp"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.inputs import read_text
from raftmft.cli.common.output import exit_if_json, print_warnings
from raftmft.text.display import counted


@click.group(cls=NodeGroup, epilog="Example: raftmft user totp enable acme")
def totp() -> None:
    """Manage a user's one-time codes (TOTP).

    A one-time code is a second factor, in addition to the password or key.
    """


@totp.command(epilog="Example: raftmft user totp enable acme --seed-file acme.seed")
@click.argument("name")
@click.option(
    "--seed-file",
    type=click.Path(exists=True, dir_okay=False),
    help="Use the existing seed in this file, given in base32 or as an otpauth:// URI.  [default: generate a seed]",
)
def enable(client: Client, output: str, name: str, seed_file: str | None) -> None:
    """Require one-time codes from a user.

    The seed for the user NAME is printed only once: as the URI for an authenticator app's QR code, and in base32 alone
    on the last line. Any earlier seed stops working. Run it again for every user with codes after a host was stolen, or
    after 'raftmft restore --new-host-key'.
    """
    body: dict[str, Any] = {}
    if seed_file is not None:
        body["secret"] = read_text(seed_file)
    value = client.call("POST", _path(name), body)
    exit_if_json(output, value)
    click.echo(f"user {name} needs one-time codes from now on; this seed cannot be shown again", err=True)
    click.echo(value["uri"])
    click.echo(value["secret"])


@totp.command(epilog="Example: raftmft user totp disable acme")
@click.argument("name")
def disable(client: Client, output: str, name: str) -> None:
    """Stop requiring one-time codes from a user.

    The user NAME can then log in with a password or key alone. If one of the user's groups requires a second factor,
    the user enrolls again at the next sign-in instead. The user's recovery codes are deleted.
    """
    value = client.call("DELETE", _path(name))
    exit_if_json(output, value)
    click.echo(
        f"second factor of user {name} removed"
        if value.get("warnings")
        else f"user {name} no longer needs one-time codes"
    )
    print_warnings(value.get("warnings", ()))


def totp_text(user: dict[str, Any]) -> str:
    """Describes the second factor of a user of the admin API."""
    if user["must_enroll"]:
        return "one-time codes required, but not enrolled yet"
    left = f", {counted(user['recovery_codes'], 'recovery code')} left" if user["recovery_codes"] else ""
    return f"one-time codes on{left}" if user["has_totp"] else "one-time codes off"


def _path(name: str) -> str:
    return f"/api/v1/users/{quote(name, safe='')}/totp"

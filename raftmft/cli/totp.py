"""raftmft user totp"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json
from raftmft.cli.people import read_text
from raftmft.cli.suggestions import CommandGroup


@click.group(cls=CommandGroup, epilog="Example: raftmft user totp enable acme")
def totp() -> None:
    """Ask a user for one-time codes (TOTP) when it logs in, beside its password or key."""


@totp.command(epilog="Example: raftmft user totp enable acme --seed-file acme.seed")
@click.argument("name")
@click.option("--seed-file", type=click.Path(exists=True, dir_okay=False),
              help="File with the seed in base32, or as otpauth:// URI, as another program made it.")
@node_options
def enable(client: Client, output: str, name: str, seed_file: str | None) -> None:
    """From now on, ask for codes of a new seed.

    The seed is printed this once, as the URI that authenticator apps read (out of a QR code), and in base32 alone on
    the last line, to be typed. An earlier seed is void from then on.
    """
    body: dict[str, Any] = {}
    if seed_file is not None:
        body["secret"] = read_text(seed_file, other="cp1252")
    value = client.call("POST", _path(name), body)
    if output == "json":
        print_json(value)
        return
    click.echo(f"user {name} needs one-time codes from now on; this seed is kept nowhere else in the clear", err=True)
    click.echo(value["uri"])
    click.echo(value["secret"])


@totp.command(epilog="Example: raftmft user totp disable acme")
@click.argument("name")
@node_options
def disable(client: Client, output: str, name: str) -> None:
    """Ask for no codes any more: the password or key is enough again."""
    value = client.call("DELETE", _path(name))
    print_json(value) if output == "json" else click.echo(f"user {name} no longer needs one-time codes")


def _path(name: str) -> str:
    return f"/api/v1/users/{quote(name, safe='')}/totp"

"""raftmft logo"""

from __future__ import annotations

import base64
from typing import Any, BinaryIO

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.output import say
from raftmft.core.branding.logo import MAX_LOGO_BYTES
from raftmft.text.display import counted

ROUTE = "/api/v1/logo"


@click.group(cls=NodeGroup, epilog="Example: raftmft logo set logo.svg")
def logo() -> None:
    """Set the logo that the web client shows.

    The name beside the logo is the option https.site_name, or "File transfer" if that is empty. A backup contains the
    name and the logo, but 'raftmft export' only the name.
    """


@logo.command("set", epilog="Example: raftmft logo set logo.svg")
@click.argument("file", type=click.File("rb"))
def set_logo(client: Client, output: str, file: BinaryIO) -> None:
    """Set or replace the logo.

    FILE is a PNG, JPEG, WebP or SVG image of at most 256 KiB. It is shown 32 to 40 pixels high, on light and on dark
    backgrounds. An SVG file cannot run scripts or load other files, so embed its fonts and images.
    """
    image = file.read(MAX_LOGO_BYTES + 1)  # one byte more, so that the node refuses a larger file
    _print(client.call("PUT", ROUTE, {"image": base64.b64encode(image).decode()}), output)


@logo.command(epilog="Example: raftmft logo show -o json")
def show(client: Client, output: str) -> None:
    """Show the format, size and checksum of the logo."""
    _print(client.get(ROUTE), output)


@logo.command(epilog="Example: raftmft logo remove")
def remove(client: Client, output: str) -> None:
    """Remove the logo, and show the default icon again."""
    _print(client.call("DELETE", ROUTE), output)


def _print(answer: dict[str, Any], output: str) -> None:
    found = answer["logo"]
    say(
        output,
        answer,
        "No logo is set; the web client shows the default icon."
        if found is None
        else f"The logo is {found['type']}, {counted(found['size'], 'byte')}, SHA-256 {found['sha256']}",
    )

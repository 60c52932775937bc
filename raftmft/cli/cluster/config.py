"""raftmft config"""

from __future__ import annotations

import textwrap
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import read_text
from raftmft.cli.common.output import print_list, say
from raftmft.cli.retention.retention import WAITS
from raftmft.core.options import FTP_CAS_KEY, NOTICE_KEY

MAX_LISTED_CHARS = 40


@click.group(cls=NodeGroup, epilog="Example: raftmft config list")
def config() -> None:
    """Show and set cluster-wide options.

    A change takes effect on all nodes immediately. The settings of a single host are in raftmft.toml in its data
    directory.
    """


@config.command("list", epilog="Example: raftmft config list -o json")
def list_options(client: Client, output: str) -> None:
    """List the options with their values and descriptions."""
    options = client.get("/api/v1/config")["options"]
    print_list(
        output,
        options,
        ("key", "value", "default", "what"),
        lambda o: (o["key"], _shown(o), o["default"] if o["is_set"] else o["value"], o["help"]),
    )


def _shown(option: dict[str, Any]) -> str:
    value = str(option["value"])
    if option["kind"] == "lines":
        return textwrap.shorten(value, MAX_LISTED_CHARS, placeholder="...")
    return "(certificates)" if option["kind"] == "certificates" and value else value


@config.command(epilog="Example: raftmft config get login.limit_s")
@click.argument("key")
def get(client: Client, output: str, key: str) -> None:
    """Print the value of an option.

    KEY is a name from 'raftmft config list'. The value is printed on a line of its own.
    """
    option = client.get(f"/api/v1/config/{quote(key, safe='')}")
    say(output, option, option["value"])


@config.command("set", cls=PreviewedCommand, epilog="Example: raftmft config set login.limit_s 20")
@click.argument("key")
@click.argument("value", required=False)
@click.option("--file", metavar="FILE", help="Read the value from a file, such as the text of login.notice.")
def set_option(client: Client, output: str, preview: Preview, key: str, value: str | None, file: str | None) -> None:
    """Set an option for the whole cluster.

    KEY is a name from 'raftmft config list'. An empty VALUE ("") restores the default.
    """
    if (value is None) == (file is None):
        raise click.UsageError("give either VALUE or --file")
    if file is not None:
        value = read_text(file).strip("\n")
        if not value.strip():
            raise click.UsageError(f'{file} is empty; to restore the default, give "" as VALUE')
    # These values are too long for the URL of a preview, which does not depend on them.
    preview.confirm("config set", f"Set {key}?", key=key, value="" if key in (FTP_CAS_KEY, NOTICE_KEY) else value)
    done = client.call("PUT", f"/api/v1/config/{quote(key, safe='')}", {"value": value})
    say(output, done, f"{key} is {done['value'] or '(empty)'}" if done.get("done", True) else WAITS)

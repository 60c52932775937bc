"""raftmft config"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import print_list, say
from raftmft.cli.retention.retention import WAITS
from raftmft.core.options import FTP_CAS_KEY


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
    return "(certificates)" if option["kind"] == "certificates" and option["value"] else str(option["value"])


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
@click.argument("value")
def set_option(client: Client, output: str, preview: Preview, key: str, value: str) -> None:
    """Set an option for the whole cluster.

    KEY is a name from 'raftmft config list'. An empty VALUE ("") restores the default.
    """
    # Certificates are too long for the URL of a preview, which does not depend on them.
    preview.confirm("config set", f"Set {key}?", key=key, value="" if key == FTP_CAS_KEY else value)
    done = client.call("PUT", f"/api/v1/config/{quote(key, safe='')}", {"value": value})
    say(output, done, f"{key} is {done['value'] or '(empty)'}" if done.get("done", True) else WAITS)

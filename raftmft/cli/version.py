"""raftmft version"""

from __future__ import annotations

import platform

import click

from raftmft import __version__
from raftmft.cli.common.output import output_option, print_json
from raftmft.core import levels


@click.command(epilog="Example: raftmft version -o json")
@output_option
def version(output: str) -> None:
    """Show the version and the supported feature level.

    A cluster enables a feature level once all its members support it.
    """
    if output == "json":
        print_json({"version": __version__, "feature_level": levels.CURRENT.newest,
                    "python": platform.python_version()})
    else:
        click.echo(f"raftmft {__version__}, feature level {levels.CURRENT.newest} "
                   f"(Python {platform.python_version()})")

"""raftmft version"""

from __future__ import annotations

import platform

import click

from raftmft import __version__
from raftmft.cli.common.output import output_option, say
from raftmft.core import levels
from raftmft.interpreter import build_name


@click.command(epilog="Example: raftmft version -o json")
@output_option
def version(output: str) -> None:
    """Show the version and the supported feature level.

    A cluster enables a feature level once all its members support it.
    """
    level = levels.CURRENT.newest
    python = platform.python_version()
    build = build_name()
    say(
        output,
        {"version": __version__, "feature_level": level, "python": python, "build": build},
        f"raftmft {__version__}, feature level {level} (Python {python}{f', build {build}' if build else ''})",
    )

"""Describes the options of an action for a form. The control panel generates its rule editor from these descriptions.

Defaults, and which options are required or secret, are not repeated here: they come from the action's `ActionKind`.
"""

from __future__ import annotations

from collections.abc import Mapping

from raftmft.immutable import immutable

TEXT = "text"
"""One line."""
LINES = "lines"
"""Several lines."""
FILE = "file"
"""Text that is usually in a file, such as a key."""
PATH = "path"
"""A path in the cluster."""
FLAG = "flag"
"""Yes or no."""
CHOICE = "choice"
"""One value from a list."""
CONNECTION = "connection"
"""The name of a connection."""


@immutable
class Input:
    """The description of one option. `choices` maps each value of a CHOICE to its label."""

    label: str
    help: str
    control: str = TEXT
    choices: Mapping[str, str] | None = None
    example: str = ""
    has_placeholders: bool = False
    is_advanced: bool = False


@immutable
class Form:
    """The description of a kind of action. `inputs` has its options, in the order in which a form shows them.

    `test` tells the administrator what a test of the action will do. It is empty if the action cannot be tested.
    """

    title: str
    summary: str
    inputs: Mapping[str, Input]
    test: str = ""


CA = Input(
    "Trusted certificate authorities",
    "Certificates in PEM format. If empty, the host's own authorities are trusted.",
    FILE,
    is_advanced=True,
)
COMMON = {
    "file": Input(
        "File to use",
        "The result is the output of the last earlier action that writes one new file.",
        CHOICE,
        {"": "Automatic", "source": "The source file", "result": "The result of an earlier action"},
        is_advanced=True,
    ),
    "timeout": Input("Timeout", "The time limit of one attempt, from 1s to 1d.", is_advanced=True),
}
"""The options that every action has."""

"""Reads requirements.lock. As a program, it prints the entries of some groups for pip: lockfile.py base,test

The lock file has the format of pip's requirements files. The comment after each entry lists the *groups* that need the
package: `build` (pyproject.toml), `base` (install_requires), and the extras of setup.cfg.

This module runs before anything is installed, so it imports only the standard library.
"""

from __future__ import annotations

import re
import sys
import tomllib
from configparser import ConfigParser
from dataclasses import dataclass
from pathlib import Path

CHECKOUT = Path(__file__).parents[2]
LOCK = CHECKOUT / "requirements.lock"
PYTHON_VERSION = (CHECKOUT / ".python-version").read_text().strip()
_ENTRY = re.compile(
    r"^(?P<text>(?P<name>[\w.-]+)==(?P<version>\S+)(?:.*\\\n)*.*)(?:\n +# groups: (?P<groups>.*))?", re.MULTILINE
)


@dataclass(frozen=True)
class Entry:
    """One locked package. `text` is its requirement, with the environment marker and the hashes."""

    name: str
    version: str
    text: str
    groups: frozenset[str]


def parse(text: str) -> list[Entry]:
    """Returns the entries of a lock file, or of the output of `uv pip compile`."""
    return [
        Entry(match["name"], match["version"], match["text"], frozenset((match["groups"] or "").split()))
        for match in _ENTRY.finditer(text)
    ]


def declared_groups() -> dict[str, list[str]]:
    """Returns the version ranges that the project declares for each group."""
    setup = ConfigParser()
    setup.read(CHECKOUT / "setup.cfg", encoding="utf-8")
    lists = {"base": setup["options"]["install_requires"], **setup["options.extras_require"]}
    build = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["build-system"]["requires"]
    return {"build": build} | {group: list(filter(None, text.splitlines())) for group, text in lists.items()}


def select(groups: set[str]) -> list[Entry]:
    """Returns the entries that any of the groups needs. Exits if a group is not in the lock file."""
    entries = parse(LOCK.read_text())
    known = {group for entry in entries for group in entry.groups}
    if unknown := groups - known:
        sys.exit(
            f"{LOCK.name} has no group {', '.join(sorted(unknown))}; choose from {', '.join(sorted(known))}, "
            "or run ./scripts/lock --keep after changing setup.cfg"
        )
    return [entry for entry in entries if entry.groups & groups]


if __name__ == "__main__":
    print(*(entry.text for entry in select(set(filter(None, sys.argv[1].split(","))))), sep="\n")

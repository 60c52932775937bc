"""SFTPGo's placeholders: %username%, %role%, and %custom1% to %custom10%.

A placeholder without a value is never replaced by an empty string, because `/tenants/%role%` would then become the
directory that contains every tenant.
"""

from __future__ import annotations

import re

from raftmft.features.accounts.importing.findings import Fields
from raftmft.text.display import clipped

USERNAME = "%username%"
PLACEHOLDER = re.compile(r"%[A-Za-z][A-Za-z0-9_]{2,}%")
"""At least three characters, so that percent-encoded text such as %C3%A4 does not match."""


class UnresolvedPath(ValueError):
    """A path cannot be determined for a user. The message says why."""


def values_of(user: Fields) -> dict[str, str]:
    """Returns the user's value for each placeholder that has one."""
    customs = user["filters"]["custom_placeholders"] or [user["filters"]["custom1"]]
    values = {USERNAME: user["username"], "%role%": user["role"]}
    values.update({f"%custom{number}%": value for number, value in enumerate(customs, 1)})
    return {placeholder: value for placeholder, value in values.items() if value}


def filled(text: str, values: dict[str, str]) -> str:
    """Replaces the placeholders in one pass. Raises UnresolvedPath if one has no value that names a directory."""

    def value_of(match: re.Match[str]) -> str:
        names = re.split(r"[/\\]", values.get(match[0], "").strip("/"))
        if {"", ".", ".."} & {name.strip() for name in names}:
            raise UnresolvedPath(f"the user has no usable value for {clipped(match[0], 64)}")
        return values[match[0]]

    return PLACEHOLDER.sub(value_of, text)

"""References to secrets: `{file: PATH}` or `{env: NAME}` in a field, `@PATH` or `@env:NAME` in an action's line.

Only the command line resolves a reference, and sends the values beside the request, in `secrets`. A node never reads a
file or variable that a request names.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from raftmft.text.display import clipped

FILE = "file"
ENV = "env"
Values = Mapping[str, str]
"""The resolved references of one request, by `SecretReference.key`."""


class SecretReference(NamedTuple):
    """`source` is FILE or ENV, and `name` is the path or the variable."""

    source: str
    name: str

    @property
    def key(self) -> str:
        """Identifies the reference in `secrets`."""
        return f"{self.source}:{self.name}"

    def __str__(self) -> str:
        return f"the {'file' if self.source == FILE else 'environment variable'} {clipped(self.name)}"


def in_field(value: Any) -> SecretReference | None:
    """Returns the reference that a field's value is, if it is one."""
    if isinstance(value, dict) and len(value) == 1:
        ((source, name),) = value.items()
        if source in (FILE, ENV) and isinstance(name, str) and name:
            return SecretReference(source, name)
    return None


def in_option(value: str) -> SecretReference | None:
    """Returns the reference that the value of an action's option is, if it begins with @."""
    if value.startswith(f"@{ENV}:"):
        return SecretReference(ENV, value.removeprefix(f"@{ENV}:"))
    return SecretReference(FILE, value[1:]) if value.startswith("@") else None


def is_escaped(value: str) -> bool:
    """In a configuration file, an option's value that begins with @@ is text that begins with one @."""
    return value.startswith("@@")

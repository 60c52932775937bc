"""What a feature declares about its part of the configuration document of `raftmft export` and `raftmft apply`."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.identity.access.fields import Fields
from raftmft.node.config.common.model import Resource
from raftmft.node.config.common.references import FILE
from raftmft.node.config.keyring import Keyring
from raftmft.node.config.stored import StoredConfig

SECRETS = "secrets"
"""The directory that references point to, beside the document."""


class Export(NamedTuple):
    """An export in progress. With `hashes`, it includes the users' password hashes."""

    stored: StoredConfig
    keyring: Keyring
    hashes: bool = False


class Section(NamedTuple):
    """A section maps names to resources of its `model`, or, unless `is_named`, is one resource itself.

    `export` returns its content, without defaults and with references in place of secrets.
    """

    model: type[Resource]
    help: str
    export: Callable[[Export], Fields]
    needs_admin: bool = False
    is_named: bool = True


class Omission(NamedTuple):
    """Rows that are not exported. `query` selects their names; `remedy` is advice."""

    table: str
    what: str
    query: str
    remedy: str


def reference(path: str) -> Fields:
    """Returns what an export has in place of a secret."""
    return {FILE: f"{SECRETS}/{path}"}


def without_defaults(fields: Fields, defaults: Fields) -> Fields:
    """Returns the fields that differ from their defaults."""
    return {name: value for name, value in fields.items() if value != defaults.get(name)}

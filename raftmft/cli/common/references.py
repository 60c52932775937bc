"""Resolves references to secrets (@FILE, @env:NAME) on the host where the command runs."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from raftmft.cli.common.inputs import read_text
from raftmft.errors import ConfigError
from raftmft.node.config.common.references import ENV, SecretReference, in_field, in_option, is_escaped


def option_text(option: str, reference: SecretReference) -> str:
    """Returns the value of a reference in `--do`. Raises ConfigError."""
    if reference.source != ENV:
        return _file_text(reference.name)
    if os.path.exists(reference.key):  # a file whose name begins with "env:"
        return _file_text(reference.key)
    if not os.environ.get(reference.name):
        raise ConfigError(f"{option}=: {reference} is empty or not set")
    return os.environ[reference.name]


def _file_text(file: str) -> str:
    return read_text(file).strip("\n")


def resolve(document: dict[str, Any], directory: Path) -> dict[str, str]:
    """Returns the values of the document's references, with paths relative to `directory`.

    A file or variable that does not exist is omitted: the node decides whether it is needed. Raises ConfigError for a
    file that cannot be read.
    """
    values = {}
    for reference in dict.fromkeys(_references(document)):  # aliases can repeat one many times
        if reference.source == ENV:
            if reference.name in os.environ:
                values[reference.key] = os.environ[reference.name]
        elif not _is_absent(path := directory.absolute() / reference.name):
            values[reference.key] = _file_text(str(path))
    return values


def _is_absent(path: Path) -> bool:
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError, ValueError:
        return True
    except OSError:  # reading it reports the cause
        pass
    return False


def _references(document: dict[str, Any]) -> Iterator[SecretReference]:
    """The node reports a malformed part, and a reference in a field that takes none."""
    for section in document.values():
        yield from _in_fields(section)
    for actions in (
        rule.get(key)
        for rule in _entries(document, "rules")
        if isinstance(rule, dict)
        for key in ("actions", "on_failure")
    ):
        for line in actions if isinstance(actions, list) else [actions]:
            for value in (word.partition("=")[2] for word in _words(line)):
                if not is_escaped(value) and (reference := in_option(value)) is not None:
                    yield reference


def _in_fields(value: Any) -> Iterator[SecretReference]:
    """Finds references by their form, which no other valid value has. The models are too slow to import."""
    if isinstance(value, list):
        for item in value:
            yield from _in_fields(item)
    elif isinstance(value, dict):
        for field in value.values():
            if (reference := in_field(field)) is not None:
                yield reference
            else:
                yield from _in_fields(field)


def _entries(document: dict[str, Any], section: str) -> list[Any]:
    return list(document[section].values()) if isinstance(document.get(section), dict) else []


def _words(line: Any) -> list[str]:
    with suppress(ValueError):
        return shlex.split(line) if isinstance(line, str) else []
    return []

"""The fields of core/identity/access/fields.py as options of commands, and as lines for people."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.output import size_text, terminal_width
from raftmft.cli.people import Read, Size
from raftmft.cli.tables import wrapped
from raftmft.core.identity.access.fields import DEFAULTS, SECTIONS, TERMS, Fields, told
from raftmft.node.resources.common import spelling
from raftmft.text.display import one_line


class _Rate(Size):
    def read(self, text: str) -> int:
        return super().read(text.removesuffix("/s"))


class _Limit(Read):
    def __init__(self, read: Callable[[str], str]) -> None:
        self._read = spelling.or_no_limit(read, "")

    def read(self, text: str) -> Any:
        if not text.strip():
            raise ValueError("it is empty; write none to lift the limit")
        return self._read(text.strip())


_COUNT = click.IntRange(min=0)
_OPTIONS: dict[str, tuple[str, str, click.ParamType]] = {
    "groups": ("--group", "GROUP", click.STRING), "managers": ("--manager", "NAME", click.STRING),
    "quota_bytes": ("--quota", "SIZE", Size()), "max_files": ("--max-files", "N", _COUNT),
    "max_directories": ("--max-directories", "N", _COUNT),
    "max_sessions": ("--max-sessions", "N", _COUNT), "max_upload_bytes": ("--max-upload", "SIZE", Size()),
    "upload_rate": ("--upload-rate", "SIZE", _Rate()), "download_rate": ("--download-rate", "SIZE", _Rate()),
    "names": ("--names", "PATTERNS", _Limit(spelling.patterns_of)),
    "networks": ("--networks", "NETWORKS", _Limit(spelling.networks_of)),
    "hours": ("--hours", "HOURS", _Limit(spelling.hours_of)),
    "expires": ("--expires", "TIME", _Limit(spelling.expiry_of)),
    "note": ("--note", "TEXT", click.STRING),
}
_HOW = {int: "; 0 for no limit", str: "; none for no limit", list: "; may be repeated, or be none"}


def term_options(kind: str) -> Callable[[Any], Any]:
    """A decorator: the command gets an argument for each field, by the field's name."""
    def decorate(command: Any) -> Any:
        for field, (option, metavar, reader) in reversed(_OPTIONS.items()):
            if field in DEFAULTS[kind]:
                _, default, text, _ = TERMS[field]
                how = "" if field in ("note", "max_directories") else _HOW[type(default)]
                command = click.option(option, field, type=reader, metavar=metavar, multiple=default == [],
                                       help=f"{text[0].upper()}{text[1:]}{how}.")(command)
        return command
    return decorate


def given(terms: Fields, *, needed: bool = False) -> Fields:
    """Those that were typed, as the API takes them."""
    body: Fields = {field: [] if value == ("none",) else value for field, value in terms.items()
                    if value not in (None, ())}
    if needed and not body:
        raise click.UsageError("nothing to set: give at least one option.")
    if any(isinstance(value, tuple) and "" in value for value in body.values()):
        raise click.UsageError("a name is empty; write none for an empty list.")
    return body


def route(kind: str, name: str) -> str:
    """Of one user, group or folder."""
    if not name or "/" in name:
        raise click.UsageError(f"a {kind}'s name is not empty and has no slash; see raftmft {kind} list.")
    return f"/api/v1/{SECTIONS[kind]}/{quote(name, safe='')}"


def value_text(field: str, value: Any) -> str:
    """A field's value, with its unit."""
    if value and field.endswith(("_bytes", "_rate")):
        return size_text(value) + "/s" * field.endswith("_rate")
    return told(field, value)


def label(field: str) -> str:
    """A field as the options call it."""
    return field.removesuffix("_bytes").replace("_", " ")


def print_terms(fields: Fields, without: tuple[str, ...] = ()) -> None:
    """A line for each field that says something."""
    for field, value in fields.items():
        if value and field not in without:
            click.echo("\n".join(wrapped(one_line(f"{label(field)}: {value_text(field, value)}"), terminal_width())))

"""docs/surface.md tells of every command, option, setting and route that there is, and of none that is not."""

from __future__ import annotations

import json
import re
from dataclasses import fields
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import click

from raftmft.core.audit.log import FIELDS, KINDS
from raftmft.core.options import OPTIONS
from raftmft.node.admin import app
from raftmft.node.admin.cluster import STATUS
from raftmft.node.host.settings import Settings
from tests.cli.test_commands import LEAVES

PAGE = (Path(__file__).parent.parent / "docs" / "surface.md").read_text()
ASKS_A_NODE = {"--data-dir", "--admin", "--admin-token-file", "--admin-ca"}
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]*")


def rows(section: str) -> list[list[str]]:
    """The table rows below a heading, up to the next one of its rank or above."""
    rank = section.split()[0]
    text = PAGE.split(f"\n{section}\n")[1]
    text = re.split(rf"\n#{{1,{len(rank)}}} ", text)[0]
    return [[cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in text.splitlines()
            if line.startswith("|")]


def described() -> dict[tuple[str, ...], set[str]]:
    """Command -> the options that its row names."""
    shared = re.findall(r"The \*(\*\w+ options\*)\* are `([^`]*)`", PAGE)
    found = {}
    for command, *_ in rows("## Commands"):
        if not command.startswith("`raftmft "):
            continue
        words = re.match(r"`raftmft ([a-z -]*[a-z])(?![\w|\\])", command)
        assert words, command
        name = tuple(word for word in words[1].split() if not word.startswith("-"))
        name = next(name[:length] for length in range(len(name), 0, -1) if name[:length] in LEAVES)
        assert name not in found, f"{name} stands twice"
        found[name] = set(OPTION.findall(" ".join([command, *(text for title, text in shared if title in command)])))
    return found


def options_of(command: click.Command) -> set[str]:
    """The long options of its own, without those that all such commands have."""
    names = {name for option in command.params if isinstance(option, click.Option)
             for name in (*option.opts, *option.secondary_opts) if name.startswith("--")}
    return names - {"--output", "--help"} - (ASKS_A_NODE if "--admin" in names else set())


def test_every_command_has_its_row_with_every_option() -> None:
    assert described() == {words: options_of(command) for words, command in LEAVES.items()}


def test_every_route_has_its_row_with_the_role_it_needs() -> None:
    node: Any = MagicMock()
    served, _ = app.admin_api(node)
    wanted: dict[str, set[str]] = {}
    for operation in served:
        wanted.setdefault(operation.path, set()).add(f"{operation.method} {operation.needs}")
    assert {path.strip("`"): set(methods.split(", ")) for path, methods in rows("## The admin API")[2:]} == wanted


def test_every_cluster_wide_option_has_its_row() -> None:
    assert [key.strip("`") for key, *_ in rows("## Cluster-wide options: `raftmft config`")[2:]] == list(OPTIONS)


def test_every_setting_of_a_host_has_its_row() -> None:
    told = [key for cell, *_ in rows("## Settings of one host: `raftmft.toml`")[2:] for key in re.findall(r"\w+", cell)]
    assert told == [field.name for field in fields(Settings)]


def test_json_has_the_keys_that_the_page_gives() -> None:
    section = PAGE.split("\n## JSON\n")[1].split("\n## ")[0]
    status, record = (json.loads(block) for block in re.findall(r"```json\n(.*?)```", section, re.DOTALL))
    assert keys(status) == keys(STATUS)
    assert list(record) == [*FIELDS, "hash"]
    kinds = section.split("Kinds are ")[1].split(". ")[0]
    assert re.split(r",\s+", kinds) == list(KINDS)


def keys(value: Any) -> Any:
    """Names of an object's members, and of those of the objects within."""
    if isinstance(value, list):
        return [keys(item) for item in value]
    return {name: keys(item) for name, item in value.items()} if isinstance(value, dict) else None

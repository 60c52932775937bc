"""Finds the rules that the traffic of a benchmark starts if its user is an ordinary one."""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

from raftmft.cli.common.client import Client
from raftmft.core.protocols import SFTP
from raftmft.core.rules.selection import DirectoryLocation, selection_of

TRIGGERS = {"login", "mkdir", "inspect", "upload", "download", "delete"}
"""What such traffic does if nothing fails."""


def rules_for_benchmark(client: Client, user: str, directory: str, names: Sequence[str]) -> list[str]:
    """Returns the rules that run for files with these names in a new directory below a user's start directory.

    Conditions on sizes and networks count as met, and so does any path within a shared folder that has the directory.
    """
    route = f"/api/v1/users/{quote(user, safe='')}"
    account = client.get(route)
    path = posixpath.join(client.get(f"{route}/effective")["start_directory"], directory)
    folder = client.get(f"{route}/effective", path=path)["rules"][0]["folder"]
    tree = f"/:{folder}" if folder else f"/{account['name']}"
    location = DirectoryLocation(tree + path, user, None)

    def selects(rule: dict[str, Any]) -> bool:
        wanted = rule.get("path", "")
        if folder and (not wanted.startswith("/") or wanted.startswith(f"{tree}/")):
            rule = rule | {"path": ""}
        return not all(selection_of(rule).unmet(location, name.encode()) for name in names)

    return [rule["name"] for rule in _rules_of(client, account["name"], account["groups"], folder) if selects(rule)]


def _rules_of(client: Client, user: str, groups: Sequence[str], folder: str | None) -> list[dict[str, Any]]:
    own: dict[str, set[str | None]] = {"users": {user}, "groups": set(groups), "folders": {folder}}
    return [
        rule
        for rule in client.get("/api/v1/rules")["rules"]
        if rule["enabled"]
        and TRIGGERS.intersection(rule["on"])
        and all(not rule[condition] or names.intersection(rule[condition]) for condition, names in own.items())
        and SFTP in (rule.get("protocols") or SFTP).split(",")
    ]

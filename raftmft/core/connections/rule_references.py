"""Finds the connections that rules and their waiting events need. It runs in `apply`, so it accepts any action."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from raftmft.core.connections.store import ConnectionStore, Reference

RULE, WAITING_EVENTS = "rule", "waiting events of rule"
_OPTION = "connection="
_NAMES_ONE = f"instr(spec, ' {_OPTION}')"


def connection_of(action: Any) -> str:
    """Returns the name of the connection through which a stored action pushes, or ""."""
    with suppress(KeyError, TypeError, ValueError):
        if (line := str(action["line"])).startswith("push ") and _OPTION in line:
            return next((word.removeprefix(_OPTION) for word in shlex.split(line) if word.startswith(_OPTION)), "")
    return ""


def connections_of(spec: Mapping[str, Any]) -> list[str]:
    """Returns the names of the connections through which a rule pushes, sorted."""
    return sorted(set(map(connection_of, spec["actions"])) - {""})


def of_rules(store: ConnectionStore) -> Iterator[Reference]:
    """Yields the references of the rules, also of disabled ones."""
    for rule, spec in store.rows(
            f"SELECT name, spec FROM rules JOIN rule_specs USING (version) WHERE {_NAMES_ONE} ORDER BY name"):
        for name in connections_of(json.loads(spec)):
            yield Reference(name, RULE, rule)


def of_waiting_events(store: ConnectionStore, *, with_current: bool = False) -> Iterator[Reference]:
    """Yields the references of the earlier versions of rules that waiting events still follow, and optionally those of
    the current versions. A failed event needs none, because a retry follows the version that is current then.
    """
    versions = "1" if with_current else "version NOT IN (SELECT version FROM rules)"
    for rule, spec in store.rows(
            "SELECT (SELECT rule FROM events INDEXED BY events_by_version WHERE version = s.version AND "
            f"state = 'waiting' LIMIT 1), spec FROM rule_specs s WHERE {versions} AND {_NAMES_ONE} ORDER BY version"):
        for name in connections_of(json.loads(spec)) if rule is not None else ():
            yield Reference(name, WAITING_EVENTS, rule)

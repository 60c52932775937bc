"""Finds the connections that rules and their waiting events need. It runs in `apply`, so it accepts any action."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any

from raftmft.core.connections.store import ConnectionReference, ConnectionStore
from raftmft.core.lookups import Key, key_of
from raftmft.core.rules.store import all_actions, part_version

RULE = "rule"
WAITING_EVENTS = "waiting events of rule"
_OPTION = "connection="
_NAMES_ONE = f"instr(spec, ' {_OPTION}')"


def connection_of(action: Any) -> str:
    """Returns the name of the connection through which a stored action pushes, or ""."""
    with suppress(KeyError, TypeError, ValueError):
        if (line := str(action["line"])).startswith("push ") and _OPTION in line:
            return _connection_in(line)
    return ""


@lru_cache(4096)
def _connection_in(line: str) -> str:
    return next((word.removeprefix(_OPTION) for word in shlex.split(line) if word.startswith(_OPTION)), "")


def connections_of(spec: Mapping[str, Any]) -> list[str]:
    """Returns the names of the connections through which a rule pushes, sorted."""
    return sorted(set(map(connection_of, all_actions(spec))) - {""})


def keys_of(spec: str) -> list[Key]:
    """Returns the keys (core/lookups.py) of one version of a rule, which are the connections that it names."""
    return list(map(key_of, connections_of(json.loads(spec)))) if f" {_OPTION}" in spec else []


def indexed_versions(store: ConnectionStore) -> Iterator[tuple[str, list[Key]]]:
    """Yields the stored versions of rules that may name a connection, with their keys."""
    for version, spec in store.rows(f"SELECT version, spec FROM rule_specs WHERE {_NAMES_ONE}"):
        yield str(version), keys_of(spec)


def of_versions(store: ConnectionStore, connection: str, versions: list[int]) -> list[ConnectionReference]:
    """Returns the rules that have one of these versions, also disabled ones, and then the waiting events that follow
    an earlier one. A failed event needs none, because a retry follows the version that is current then.
    """
    current = dict(
        store.rows(
            "SELECT version, name FROM rules WHERE version IN (SELECT value FROM json_each(?))", json.dumps(versions)
        )
        if versions
        else ()
    )
    waiting = [_waiting_rule(store, version) for version in sorted(versions) if version not in current]
    return [
        *(ConnectionReference(connection, RULE, rule) for rule in sorted(current.values())),
        *(ConnectionReference(connection, WAITING_EVENTS, rule) for rule in dict.fromkeys(waiting) if rule),
    ]


def of_waiting_events(store: ConnectionStore) -> Iterator[ConnectionReference]:
    """Yields the references of all waiting events. This scans all rules, so call it in a thread."""
    for version, spec in store.rows(f"SELECT version, spec FROM rule_specs WHERE {_NAMES_ONE} ORDER BY version"):
        if rule := _waiting_rule(store, version):
            yield from (ConnectionReference(name, WAITING_EVENTS, rule) for name in connections_of(json.loads(spec)))


def _waiting_rule(store: ConnectionStore, version: int) -> str:
    rows = store.rows(
        "SELECT rule FROM events INDEXED BY events_by_version WHERE version = ? AND state = 'waiting' "
        "UNION ALL SELECT rule FROM events INDEXED BY events_by_version WHERE version = ? AND "
        "state = 'waiting' LIMIT 1",
        version,
        part_version(version, 0),
    )
    return str(rows[0][0]) if rows else ""

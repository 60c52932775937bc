"""Reads the stored rules, and derives the keys under which they are indexed (core/lookups.py)."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from functools import lru_cache
from itertools import product
from math import prod
from typing import Any, NamedTuple

from raftmft.core.command import AUTOMATION, RELEASE_0_5
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.patterns import literal_prefixes
from raftmft.core.lookups import MAX_KEYS, Key, scope_of
from raftmft.core.paging import names_in, paged
from raftmft.core.rules.selection import selection_of
from raftmft.core.rules.tables import MDN_VERSION

MAX_CACHED_RULES = 2048
SCHEDULE = "schedule"
ACTION_FAILED = "action-failed"
NOTIFICATIONS = ("mail", "report", "webhook", "amqp", "kafka")
WRITING_ACTIONS = ("copy", "move", "rename", "encrypt", "decrypt", "zip", "unzip", "convert", "command")
"""The actions whose `to=` is a path in this cluster."""
FAILURE_FACTS = ("error", "failed_rule", "failed_event", "failed_step", "failed_action")
MAX_PARTS = 32
MAIL = ":mail"
"""The built-in rule whose events are the cluster's own messages (mail/outbox.py). Only built-in rules have a colon."""
MDN = ":mdn"
"""The built-in rule whose events are our asynchronous AS2 receipts (as2/outbox.py)."""
_REPLACEMENT = "\ufffd".encode()
"""In a pattern, this character also matches bytes that are not UTF-8."""
_SELECT = "SELECT name, version, since_ms, spec FROM rules CROSS JOIN rule_specs USING (version)"


class StoredRule(NamedTuple):
    """A rule. `version` is the Raft index at which it was last set, and `since_ms` is the time of that change."""

    name: str
    version: int
    since_ms: int
    spec: dict[str, Any]


MAIL_RULE = StoredRule(MAIL, 0, 0, {"actions": [{"line": "mail", "sealed": ""}], "attempts": 200, "parallel": 2})
"""Its attempts last for about a day and a half. Mail servers limit the parallel connections of one account."""
MDN_RULE = StoredRule(MDN, MDN_VERSION, 0, {"actions": [{"line": "mdn", "sealed": ""}], "attempts": 100, "parallel": 4})
"""Its attempts last for about 17 hours."""
BUILT_IN = (MAIL, MDN)


def counter_of(rule: str, count: str) -> str:
    """Returns the name of the setting that has a counter of a built-in rule."""
    return f"{rule.removeprefix(':')}_{count}"


class RuleStore(Mapping[str, StoredRule]):
    """The rules in the order of their names, read on demand. Below feature level 5, there are none."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._cached = lru_cache(MAX_CACHED_RULES)(self.read)

    def __getitem__(self, name: str) -> StoredRule:
        if (rule := self._cached(name)) is None:
            raise KeyError(name)
        return rule

    def __iter__(self) -> Iterator[str]:
        return names_in(self._rows, "rules")

    def __len__(self) -> int:
        return sum(count for (count,) in self._rows("SELECT count(*) FROM rules"))

    def __bool__(self) -> bool:
        return bool(self._rows("SELECT 1 FROM rules LIMIT 1"))

    def read(self, name: str) -> StoredRule | None:
        """Like `get`, but bypasses the cache, whose contents a walk over all rules would displace."""
        try:
            return next(self._select("name = ?", name), None)
        except UnicodeEncodeError:  # a request may contain lone surrogates
            return None

    def revision(self, rule: StoredRule) -> int:
        """Returns the number that a change must give: the rule's version, or the Raft index of a later rename of a
        user that it names. Such a rename changes many rules in one entry, so it cannot give each a version.
        """
        if self._catalog.level < RELEASE_0_5 or not rule.version:
            return rule.version
        rows = self._rows("SELECT renamed_at FROM rules WHERE name = ?", rule.name)
        return max([rule.version, *(int(index) for (index,) in rows)])

    def containing(self, text: str) -> Iterator[StoredRule]:
        """Yields the rules whose JSON contains a text. This scans all rules, so call it in a thread."""
        return self._select("instr(spec, ?) ORDER BY name", text)

    def changed_since(self, version: int) -> Iterator[tuple[int, str]]:
        """Yields the version and name of each rule that was set after this Raft index, oldest first."""
        return paged(self._rows, "SELECT version, name FROM rules WHERE version > ? ORDER BY version", after=(version,))

    def forget(self) -> None:
        """Clears the cache."""
        self._cached.cache_clear()

    def _select(self, condition: str, value: str) -> Iterator[StoredRule]:
        for name, version, since_ms, spec in self._rows(f"{_SELECT} WHERE {condition}", value):
            yield StoredRule(name, version, since_ms, json.loads(spec))

    def _rows(self, query: str, *values: Any) -> list[Any]:
        return self._catalog.rows(query, *values) if self._catalog.level >= AUTOMATION else []


def all_actions(spec: Mapping[str, Any]) -> list[Any]:
    """Returns a rule's actions and then its failure actions. They are numbered in this order."""
    on_failure = spec.get("on_failure")
    return [*spec.get("actions", ()), *(on_failure if isinstance(on_failure, list) else ())]


def failure_spec(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a rule whose actions are the failure actions of this one."""
    return {**spec, "actions": spec.get("on_failure", []), "on_failure": []}


def failure_parts(spec: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Splits a rule's failure actions into the parts that run as separate events (failures.py), each like a rule."""
    actions = all_actions(spec)[len(spec["actions"]) :][: MAX_PARTS - 1]
    parts = [
        [action for action in actions if kind_of(action) not in NOTIFICATIONS],
        *([action] for action in actions if kind_of(action) in NOTIFICATIONS),
    ]
    return [failure_spec(spec) | {"actions": part} for part in parts]


def part_version(version: int, part: int) -> int:
    """Returns the version that the events of a part of a rule's failure actions have. It is negative."""
    return -(version * MAX_PARTS + part)


def kind_of(action: Any) -> str:
    """Returns the name of a stored action. This runs in `apply`, so it accepts any JSON."""
    return str(action.get("line", "")).partition(" ")[0] if isinstance(action, dict) else ""


def is_batched(spec: Mapping[str, Any]) -> bool:
    """Returns whether a rule collects its uploads into batches."""
    return bool(spec.get("batch_marker") or spec.get("batch_schedule"))


def triggers_of(spec: Mapping[str, Any]) -> list[Any]:
    """Returns the triggers of a rule, or none if it is disabled."""
    return list(spec["on"]) if spec["enabled"] else []


def condition_keys(spec: Mapping[str, Any]) -> list[Key]:
    """Returns a key for each combination of a rule's triggers, users or groups, folders and prefixes, with its path.

    An empty part matches everything. Schedules need no such keys, because their events name the rule.
    """
    triggers = [trigger for trigger in triggers_of(spec) if trigger != SCHEDULE]
    senders = [("user", name) for name in spec["users"]] or [("group", name) for name in spec["groups"]]
    names = "" if spec.get("batch_marker") else spec["names"]  # a marker need not match them
    prefixes = [prefix.partition(_REPLACEMENT)[0] for prefix in literal_prefixes(names)]
    folders = list(spec["folders"])
    conditions: list[list[Any]] = [prefixes, folders, senders]
    for longest in sorted(conditions, key=len, reverse=True):
        if len(triggers) * prod(len(values) or 1 for values in conditions) > MAX_KEYS:
            longest.clear()
    path = selection_of(spec).key_parts
    return [
        (scope_of(trigger, *sender, folder, *path), prefix)
        for trigger, sender, folder, prefix in product(
            triggers, senders or [("", "")], folders or [""], prefixes or [b""]
        )
    ]

"""Stores the rules, and finds those whose conditions match an operation.

The state machine interprets only part of a rule's `spec`: mainly `on`, `enabled`, the conditions and the number of
`actions`. The node validates and interprets the rest (features/rules/specs.py).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, cached_property
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4, RELEASE_0_6, SAFE_TRASH, WEB_ACCESS, Handlers
from raftmft.core.fs.sent_names import SentNames
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.patterns import compiled
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.identity.credentials.key_restrictions import admits, parse_sources
from raftmft.core.identity.session_protocols import protocol_of
from raftmft.core.lookups import Key, Lookup, key_of, scope_of
from raftmft.core.names import NAME_RULE, bytes_of, is_temporary_user, text_of, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.row_cache import MAX_LARGE_ROWS
from raftmft.core.rules.changes import audit_records
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.selection import (
    RELATIVE,
    SCOPED,
    DirectoryLocation,
    check_selection,
    is_scoped,
    selection_of,
    split,
)
from raftmft.core.rules.store import (
    BUILT_IN,
    MAIL,
    MAIL_RULE,
    MAX_PARTS,
    MDN,
    MDN_RULE,
    RuleStore,
    condition_keys,
    counter_of,
    failure_parts,
    part_version,
    triggers_of,
)
from raftmft.core.rules.store import StoredRule as StoredRule
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_RULES = 100_000
MAX_RULES_BELOW_13 = 1000
MAX_ALIKE = 1000
"""The most rules with the same key, because one operation is matched against all of them."""
SPECS_EXAMINED = 16
"""How many stored definitions each change of a rule examines, to delete those that are no longer needed."""
_SPEC_CURSOR = "rule_spec_cursor"
_UNUSED_SPEC = (
    "NOT EXISTS (SELECT 1 FROM rules WHERE version = rule_specs.version) AND "
    "NOT EXISTS (SELECT 1 FROM events WHERE version = rule_specs.version) AND "
    f"NOT EXISTS (SELECT 1 FROM events WHERE version <= -{MAX_PARTS} * rule_specs.version AND "
    f"version > -{MAX_PARTS} * (rule_specs.version + 1))"
)
READ_HERE: dict[str, Any] = {
    "on": [],
    "enabled": True,
    "users": [],
    "groups": [],
    "folders": [],
    "names": "",
    "min_bytes": 0,
    "max_bytes": 0,
    "networks": "",
    "actions": [],
}
COUNTS = ("waiting", "failed", "done", "missed", "loops")
"""The counters of a rule: its events in each state, those that were missed because the queue was full, and those that
were not created because the rule itself had caused them.
"""
SELECTION = ("path", "exclude", "names")
SIZES = ("min_bytes", "max_bytes")
Facts = dict[str, Any]
ORIGIN = "origin"
SENT_AS = "sent_as"
"""The fact with a file's sent names (fs/sent_names.py). Most files lack it."""


def without(rule: StoredRule, *conditions: str) -> StoredRule:
    """Returns the rule without these conditions."""
    return rule._replace(spec=rule.spec | dict.fromkeys(conditions))


def arrival_of(facts: Facts) -> int:
    """Returns the Raft index of the operation that brought an event's file into the cluster."""
    return int(facts.get("arrival") or facts.get("sequence") or facts["index"])


def origin_of(facts: Facts) -> str:
    """Returns the location that the sender has uploaded, before any rule has moved, renamed or converted the file."""
    return str(facts.get(ORIGIN) or facts["file"])


def sent_names_of(facts: Facts) -> list[bytes]:
    """Returns the sent names in the facts."""
    return [bytes_of(name) for name in facts.get(SENT_AS, ())]


def is_marker(spec: dict[str, Any], facts: Facts) -> bool:
    """Returns whether a file's name is that of the marker of a rule's batches."""
    return bool(spec.get("batch_marker") and facts["name"]) and compiled(str(spec["batch_marker"])).fits_renamed(
        split(facts["name"])[0], sent_names_of(facts)
    )


def with_sent_names(facts: Facts, sent: Sequence[bytes]) -> Facts:
    """Returns the facts with these sent names in place of their own."""
    return {**facts, SENT_AS: [text_of(name) for name in sent]} if sent or SENT_AS in facts else facts


class RuleRegistry:
    """Stores and matches the rules."""

    def __init__(self, state: State, settings: ClusterSettings, profiles: Profiles, audit: AuditWriter) -> None:
        self._settings = settings
        self._sent_names = SentNames(state, settings)
        self._state = state
        self._profiles = profiles
        self._rows = profiles.catalog.rows
        self._audit = audit
        self.all = RuleStore(profiles.catalog)
        self.lookup = Lookup(
            state, settings, "rule", lambda: ((rule.name, _keys(rule.spec)) for rule in self.all.values())
        )
        self.has = cache(lambda trigger: self.exist and self.lookup.first(scope_of(trigger)) is not None)
        """Returns whether an enabled rule has this trigger."""
        self.handlers: Handlers = {RuleSet: self.set}

    @cached_property
    def exist(self) -> bool:
        """Whether there is any rule."""
        return bool(self.all)

    @cached_property
    def has_waits(self) -> bool:
        """Whether an event has ever awaited a confirmation (waits.py). Until then, no query looks for such events."""
        return bool(self._settings.get("has_event_waits", 0))

    def note_wait(self) -> None:
        """Sets `has_waits`."""
        self._settings.put("has_event_waits", 1)
        vars(self).pop("has_waits", None)

    @property
    def may_have_events(self) -> bool:
        """Whether there is any rule, or the feature level has the built-in rule MAIL."""
        return self.exist or self._settings.level >= RELEASE_0_4

    @property
    def may_have_work(self) -> bool:
        """Whether there is any rule, or an event of a built-in rule is waiting."""
        return self.exist or any(self._settings.get(counter_of(rule, "waiting"), 0) for rule in BUILT_IN)

    def of_events(self, name: str) -> StoredRule | None:
        """Like `all.get`, but also finds the built-in rules."""
        if name == MDN:
            return MDN_RULE
        return MAIL_RULE if name == MAIL and self._settings.level >= RELEASE_0_4 else self.all.get(name)

    def is_disabled(self, name: str) -> bool:
        """Returns whether a rule is disabled, so that its events do not run."""
        return (rule := self.all.get(name)) is not None and not rule.spec["enabled"]

    def for_retry(self, name: str, version: int) -> StoredRule | None:
        """Returns what an event of this rule and version follows after a retry."""
        if (rule := self.of_events(name)) is None or version >= 0:
            return rule
        version = part_version(rule.version, -version % MAX_PARTS)
        return rule._replace(version=version, spec=self.spec_of(version))

    def on(self, trigger: str) -> list[StoredRule]:
        """Returns all enabled rules that have this trigger, by name. Where there are facts, use `candidates`."""
        return [self.all[name] for name in self.lookup.names(scope_of(trigger))] if self.has(trigger) else []

    def candidates(
        self, trigger: str, facts: Facts, *, any_name: bool = False, below: bool = False
    ) -> list[StoredRule]:
        """Like `on`, but omits most rules that are for other users, groups, folders, paths or names. Not for schedules.

        With `below`, the facts describe a directory, and the rules are for anything in it.
        """
        if not self.has(trigger) or self._is_test(facts):
            return []
        file_name = None
        with suppress(ValueError):  # a clipped name may end within an escape sequence
            file_name = None if any_name else bytes_of(facts["name"]).lower()
        senders = [
            ("", ""),
            ("user", facts["user"]),
            *[("group", group) for group in self._profiles.groups_of(facts["user"])],
        ]
        file_names = [file_name, *(sent.lower() for sent in sent_names_of(facts))]
        bases = [(trigger, *sender, folder) for sender in senders for folder in {"", facts["folder"]}]
        scopes = {scope_of(*base) for base in bases}
        if self.has(SCOPED):
            directory = self.directory(facts, is_parent=not below)
            scopes |= directory.scopes(self.lookup, bases, relative=self.has(RELATIVE), below=below)
        names = {name for scope in scopes for one in file_names for name in self.lookup.matching(scope, one)}
        return [self.all[name] for name in sorted(names)]

    def reaching(self, trigger: str, facts: Facts, before: Facts | None = None) -> list[StoredRule]:
        """Returns the rules that can match a file below the directory that the facts describe.

        If it was moved there from `before` in the same tree, the rules that cannot gain a file are omitted.
        """
        if before and self._profiles.is_private(before["file"]):  # every rule can gain these files
            before = None
        source = self.directory(before) if before and before["folder"] == facts["folder"] else None
        if source and not self.has(SCOPED):
            return []
        directory = self.directory(facts)
        return [
            rule
            for rule in self.candidates(trigger, facts, any_name=True, below=True)
            if selection_of(rule.spec).reaches(directory, source)
            and not self.unmet(without(rule, *SELECTION, *SIZES), facts)
        ]

    def marked(self, trigger: str, subject: str) -> list[StoredRule]:
        """Like `on`, but may omit the rules that have no mark for a subject."""
        if not self.lookup.is_replicated:
            return self.on(trigger)
        rows = self._rows("SELECT rule FROM rule_marks WHERE subject = ? AND mark != 0 ORDER BY rule", subject)
        return [self.all[name] for (name,) in rows if trigger in triggers_of(self.all[name].spec)]

    def matching(self, trigger: str, facts: Facts) -> list[StoredRule]:
        """Returns the enabled rules that have this trigger and whose conditions match the facts."""
        return [rule for rule in self.candidates(trigger, facts) if not self.unmet(rule, facts)]

    def unmet(self, rule: StoredRule, facts: Facts) -> str:
        """Returns the name of the first condition that the facts do not match, or "" if all match."""
        if self._is_test(facts):
            return "users"
        spec = rule.spec
        if "batch_marker" in spec and is_marker(spec, facts):
            spec = without(rule, "names", *SIZES).spec
        conditions: tuple[tuple[str, Callable[[Any], object]], ...] = (
            ("users", lambda names: facts["user"] in names),
            ("folders", lambda names: facts["folder"] in names),
            ("groups", lambda names: not set(names).isdisjoint(self._profiles.groups_of(facts["user"]))),
            ("min_bytes", lambda least: facts["size"] >= least),
            ("max_bytes", lambda most: facts["size"] <= most),
            ("networks", lambda text: admits(tuple(text.split(",")), parse_host(facts["address"]))),
        )
        for condition, holds in conditions:
            if condition == "min_bytes" and (unmet := self._unselected(spec, facts)):  # `rule test` shows this order
                return unmet
            if spec[condition] and not holds(spec[condition]):
                return condition
        # Programs that do not know feature level 11 ignore this condition. Only a client's operation has a protocol.
        protocols = spec.get("protocols") if self._settings.level >= WEB_ACCESS else ""
        if protocols and facts.get("protocol") not in protocols.split(","):
            return "protocols"
        return ""

    def _is_test(self, facts: Facts) -> bool:
        """Returns whether the facts concern only a temporary user and its home (identity/temporary_users.py)."""
        user = facts["user"]
        if not is_temporary_user(user) or self._settings.level < RELEASE_0_6:
            return False
        if facts["file"]:
            return f"{facts['file']}/".startswith(f"/{user}/")
        # A refused login can have any name, and a failure may be recorded after its user was removed.
        return bool(self._rows("SELECT 1 FROM account_names WHERE name = ? LIMIT 1", user))

    def _unselected(self, spec: dict[str, Any], facts: Facts) -> str:
        directory = self.directory(facts, is_parent=True) if is_scoped(spec) else None
        if not (directory or spec["names"]):
            return ""
        if not facts["name"]:
            return "path" if directory else "names"
        selection = selection_of(spec)
        sent = sent_names_of(facts)
        name = split(facts["name"])[0] if directory else bytes_of(facts["name"])
        if sent and "inspect" in spec["on"]:  # content under a matching name needs a verdict, even if another is exempt
            return min(selection.unmet(directory, one) for one in (name, *sent))
        return selection.unmet(directory, name, sent)

    def directory(self, facts: Facts, *, is_parent: bool = False) -> DirectoryLocation:
        """Returns the directory that the facts describe or, with `is_parent`, the one that contains their file."""
        location = facts["file"].rpartition("/")[0] if is_parent else facts["file"]
        return DirectoryLocation(location, facts["user"], self._profiles)

    def facts(self, *, user: str = "", address: str = "", path: str = "", size: int = 0, file: str = "") -> Facts:
        """Returns the facts of an operation, against which conditions are matched.

        `path` is the path in the user's view. `file` is the path as administrators write it, and is derived from `path`
        if it is omitted.
        """
        if path and not file:
            profile = self._profiles.get(user)
            file = (profile and profile.view.label(tuple(bytes_of(path).split(b"/")[1:]))) or f"/{user}{path}"
        facts = {
            "user": user,
            "address": address,
            "path": path,
            "file": file,
            "name": path.rpartition("/")[2],
            "folder": file.split("/")[1][1:] if file.startswith("/:") else "",
            "size": size,
        }
        return with_sent_names(facts, self._sent_names.of_location(file))

    def protocol_facts(self, session: int | None, protocol: str | None = None) -> Facts:
        """Returns the fact "protocol" of a session, or with the given value. Below feature level 11, returns no facts,
        because facts are stored in the state.
        """
        if self._settings.level < WEB_ACCESS:
            return {}
        return {"protocol": protocol or (protocol_of(self._state, session) if session else "")}

    def counts(self, name: str | None = None) -> dict[str, int]:
        """Returns the counters of one rule, or their totals over all rules."""
        if name in BUILT_IN:
            return {count: self._settings.get(counter_of(name, count), 0) for count in COUNTS}
        source, values = ("rules", ()) if name is None else ("rules WHERE name = ?", (name,))
        if name is None and self._settings.level >= RELEASE_0_4:
            source = "rule_totals"
        rows = self._rows(f"SELECT {', '.join(COUNTS)} FROM {source}", *values) if self.may_have_events else []
        return {count: sum(row[at] for row in rows) for at, count in enumerate(COUNTS)}

    def spec_of(self, version: int) -> dict[str, Any]:
        """Returns the definition of a rule at this version, which the events of that version follow. It is shared."""
        if version == MAIL_RULE.version:
            return MAIL_RULE.spec
        if version == MDN_RULE.version:
            return MDN_RULE.spec
        if version < 0:
            parts = failure_parts(self.spec_of(-version // MAX_PARTS))
            part = -version % MAX_PARTS
            return parts[part] if part < len(parts) else parts[0] | {"actions": []}
        cache = self._state.cache
        if (spec := cache.specs.get(version)) is None:
            spec = dict(json.loads(self._rows("SELECT spec FROM rule_specs WHERE version = ?", version)[0][0]))
            cache.keep(cache.specs, version, spec, MAX_LARGE_ROWS)
        return spec

    def forget(self) -> None:
        """Clears the cache of rules."""
        vars(self).pop("exist", None)
        vars(self).pop("has_waits", None)
        self.has.cache_clear()
        self.all.forget()
        self.lookup.forget()

    def set(self, command: RuleSet) -> dict[str, Any]:
        """Applies RuleSet. A rule with unfinished events cannot be removed, so that no event is lost unnoticed."""
        state = self._state
        name = command.name
        before = self.all.get(command.name)
        limit = MAX_RULES if self._settings.level >= RELEASE_0_4 else MAX_RULES_BELOW_13
        if before is None and (command.version or not command.spec):
            raise Refuse(Code.NOT_FOUND, missing("rule", name))
        if before is not None and self.all.revision(before) != command.version:
            raise (
                Refuse(Code.CONFLICT, f"the rule {name} was changed meanwhile; try again")
                if command.version
                else Refuse(Code.EXISTS, f"the rule {name} exists already")
            )
        if not command.spec:
            self._remove(name)
        elif user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"a rule's name has {NAME_RULE}")
        elif before is None and len(self.all) >= limit:
            raise Refuse(Code.LIMIT, f"there are {limit} rules already; remove some")
        else:
            _check(command.spec, self._settings.level)
            self.index(name, json.loads(command.spec))
            state.db.execute("INSERT INTO rule_specs VALUES (?,?)", (state.index, command.spec))
            state.db.execute(
                "INSERT INTO rules (name, version, since_ms) VALUES (?1,?2,?3) ON CONFLICT (name) DO "
                "UPDATE SET version = ?2, since_ms = ?3",
                (name, state.index, state.stamp_ms),
            )
        self._delete_unused_specs(before.version if before else 0)
        self._record(command, before)
        self.forget()
        return {}

    def index(self, name: str, spec: dict[str, Any]) -> None:
        """Replaces the keys of a rule. Raises Refuse(LIMIT)."""
        self.lookup.put(name, _keys(spec))
        if self.lookup.is_crowded(condition_keys(spec), MAX_ALIKE):
            raise Refuse(
                Code.LIMIT,
                f"{MAX_ALIKE} other rules are already checked for the same operations; limit "
                "this one to a user, a group, a folder, or names with a fixed beginning",
            )

    def _delete_unused_specs(self, replaced: int) -> None:
        if self._settings.level < RELEASE_0_4:
            self._rows(
                "DELETE FROM rule_specs WHERE version NOT IN (SELECT version FROM rules) AND NOT EXISTS "
                "(SELECT 1 FROM events WHERE version = rule_specs.version)"
            )
            return
        versions = [
            version
            for (version,) in self._rows(
                "SELECT version FROM rule_specs WHERE version > ? ORDER BY version LIMIT ?",
                self._settings.get(_SPEC_CURSOR, 0),
                SPECS_EXAMINED,
            )
        ]
        self._settings.put(_SPEC_CURSOR, versions[-1] if len(versions) == SPECS_EXAMINED else 0)
        self._state.for_ids(
            f"DELETE FROM rule_specs WHERE {_UNUSED_SPEC} AND version IN ({{ids}})", [replaced, *versions]
        )

    def _record(self, command: RuleSet, before: StoredRule | None) -> None:
        if self._settings.level >= SAFE_TRASH:
            after = json.loads(command.spec) if command.spec else None
            records = audit_records(command.name, before.spec if before else None, after)
        else:
            verb = "remove" if not command.spec else "set" if before else "add"
            records = [f"rule {verb} {command.name}"]
        for text in records:
            self._audit.admin(text, actor=command.actor)

    def _remove(self, name: str) -> None:
        counts = self.counts(name)
        if left := counts["waiting"] + counts["failed"]:
            raise Refuse(
                Code.CONFLICT,
                f"{left} of its events are unfinished; wait for them, or first run "
                f"raftmft event drop --rule {clipped(name)} --waiting",
            )
        self._rows("DELETE FROM rules WHERE name = ?", name)
        self._rows("DELETE FROM rule_marks WHERE rule = ?", name)
        # Finished events are limited in number, unlike the waiting events of all other rules.
        finished = " AND state = 'done'" if self._settings.level >= RELEASE_0_4 else ""
        self._rows(f"DELETE FROM events WHERE rule = ?{finished}", name)
        self.lookup.put(name)


def _keys(spec: dict[str, Any]) -> list[Key]:
    return [
        *map(key_of, triggers_of(spec)),
        *condition_keys(spec),
        *(selection_of(spec).kind_keys if spec["enabled"] else ()),
    ]


def _check(text: str, level: int) -> None:
    """Raises Refuse(INVALID) if a rule's JSON is malformed. Storing such a rule would make every upload fail."""
    try:
        spec = json.loads(text)
        is_sound = spec["actions"] and all(type(spec[field]) is type(value) for field, value in READ_HERE.items())
        ",".join([*spec["groups"], spec["names"], spec.get("protocols", "") if level >= WEB_ACCESS else ""]).encode()
        check_selection(spec)
    except ValueError, TypeError, KeyError:
        is_sound = False
    if not is_sound or (spec["networks"] and ",".join(parse_sources(spec["networks"])) != spec["networks"]):
        raise Refuse(Code.INVALID, "this is no rule")


def beside(facts: Facts, name: str) -> Facts:
    """Returns the facts that differ for another name in the same directory."""
    return {"name": name, **{key: f"{facts[key].rpartition('/')[0]}/{name}" for key in ("path", "file")}}

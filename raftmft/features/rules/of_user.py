"""Finds the rules that concern a user. Call this in a thread."""

from __future__ import annotations

import json
from itertools import product

from raftmft.core.lookups import scope_of
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.store import all_actions
from raftmft.core.rules.triggers import TRIGGERS
from raftmft.features.rules.model import conditions_of
from raftmft.features.rules.references import Spec, actions_of, is_local_target
from raftmft.node.config import user_places as why
from raftmft.node.config.user_places import UserPlaces
from raftmft.node.config.view import ConfigView, plain_part

MAX_SEARCHED_FOLDERS = 8
"""Beyond this, it is faster to read all rules that write to any folder."""


def rules_of(view: ConfigView, user: str) -> dict[str, str]:
    """Returns the reason for each rule that the user's operations can trigger, or that writes where the user has
    access. A disabled rule is included only if it names the user or the home.
    """
    places = UserPlaces(view, user)
    # Targets and disabled rules are not indexed, so SQLite preselects them by their text.
    folders = places.folders if len(places.folders) <= MAX_SEARCHED_FOLDERS else [""]
    texts = [plain_part(user), *(f"/:{name}" if plain_part(name) == name else "/:" for name in folders)]
    select = "SELECT name, spec FROM rules JOIN rule_specs USING (version) WHERE "
    rows = [
        *view.rows(select + " OR ".join(["instr(spec, ?)"] * len(texts)), *texts),
        *view.rows(select + "name IN (SELECT value FROM json_each(?))", json.dumps(_indexed(view, places))),
    ]
    reasons = {}
    for name, text in dict(rows).items():
        spec = json.loads(text)
        reason = _triggered(spec, places)
        if reason != why.BY_USER and _delivers(spec, places, texts):
            reasons[name] = why.BY_TARGET
        elif reason == why.BY_USER or (reason and spec["enabled"]):
            reasons[name] = reason
    return why.most_specific_first(reasons)


def _indexed(view: ConfigView, places: UserPlaces) -> list[str]:
    """Returns the candidates for any operation of the user, from the index that `RuleRegistry.candidates` reads."""
    context = view.context
    registry = RuleRegistry(context.state, context.settings, view.fs.namespace.profiles, context.audit)
    senders = [("user", places.user), *(("group", group) for group in places.groups)]
    bases = [*senders, *(("", "", folder) for folder in ("", *places.folders))]
    return [
        name
        for trigger, base in product(filter(registry.has, TRIGGERS), bases)
        for scope in (scope_of(trigger, *base), *registry.lookup.scopes_below(scope_of(trigger, *base, "")))
        for name in registry.lookup.names(scope)
    ]


def _triggered(spec: Spec, places: UserPlaces) -> str:
    location = path if (path := spec.get("path", "")).startswith("/") else ""
    own = {"users": {places.user}, "groups": set(places.groups), "folders": places.folders}
    if places.user in spec["users"]:
        return why.BY_USER  # even if another condition excludes the user, which is then probably a mistake
    if any(spec[condition] and names.isdisjoint(spec[condition]) for condition, names in own.items()):
        return ""
    if (location and not places.overlap(location)) or not any("users" in conditions_of(one) for one in spec["on"]):
        return ""
    if places.is_home(location):
        return why.BY_USER
    return why.BY_GROUP if spec["groups"] else why.BY_FOLDER if spec["folders"] or location else why.BY_DEFAULT


def _delivers(spec: Spec, places: UserPlaces, texts: list[str]) -> bool:
    if not any(text in action["line"] for action in all_actions(spec) for text in texts):
        return False  # splitting a line is slow
    reaches = places.contain if spec["enabled"] else places.is_home
    return any(is_local_target(action, options) and reaches(options["to"]) for action, options in actions_of(spec))

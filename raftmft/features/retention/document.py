"""Plans the section retention."""

from __future__ import annotations

from typing import Any

from raftmft.core.identity.access.fields import FOLDER, SECTIONS, USER, Fields, told
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.enforcement.policies import FOREVER_S, NO_TRASH, OFF, period_text
from raftmft.core.retention.forecast import forecast
from raftmft.features.retention.model import RetentionPolicy, at_level, tree_of
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences
from raftmft.node.config.sections import Export, without_defaults
from raftmft.text.amounts import duration_text

KIND = "retention of"
LEAST_KEEPERS = 2


def read(plan: ConfigPlan) -> dict[str, Fields]:
    """Returns the complete terms of each policy that the document lists, by path."""
    stored = plan.stored.policies
    policies = {}
    for path, given in plan.entries("retention", KIND, stored, tree_of).items():
        with about(KIND, path):
            terms = stored[path].terms if given is None else RetentionPolicy.complete(given)
            terms = policies[path] = at_level(terms, plan.stored.catalog.level)
            if terms["archive"]:
                terms["archive"] = tree_of(terms["archive"])
    return policies


def plan_all(plan: ConfigPlan, listed: dict[str, Fields]) -> None:
    """Needs `plan.names`."""
    stored = {path: policy.terms for path, policy in plan.affected(plan.stored.policies, listed).items()}
    wanted = {path: OFF if plan.prunes("retention") else terms for path, terms in stored.items()} | listed
    # An archive's policy is set before the policies that point to it, so that no intermediate step creates a cycle.
    for path in sorted(wanted, key=lambda path: (_archives_after(plan, path, wanted), path)):
        with about(KIND, path):
            if path in listed:
                _check_trees(plan, path, wanted[path])
            if wanted[path] != stored.get(path, OFF):
                _plan_policy(plan, path, stored.get(path, OFF), wanted[path])


def _plan_policy(plan: ConfigPlan, path: str, before: Fields, terms: Fields) -> None:
    if terms["write_once_s"] < before["write_once_s"]:
        raise ValueError(
            f"only two keepers can shorten or end write-once; have both run raftmft retention set {path} "
            f"--write-once {period_text(terms['write_once_s'])} first"
        )
    if terms["write_once_s"] > before["write_once_s"] and sum(plan.stored.keepers.values()) < LEAST_KEEPERS:
        raise ValueError(
            "write-once needs two keepers on this cluster, so nothing was applied; name them with raftmft "
            "retention keepers NAME NAME, and apply again"
        )
    command = RetentionSet(path, **terms, actor=plan.actor)
    kind, name = _owner(path)
    is_new_home = kind == USER and not plan.stored.catalog.has(kind, name)
    plan.add(Phase.NEW_USERS_PROTECTIONS if is_new_home else Phase.PROTECTIONS, command)
    verb = "remove" if terms == OFF else "add" if before == OFF else "change"
    details = [] if terms == OFF else differences(before, terms, is_new=before == OFF, text=_text)
    plan.describe(verb, KIND, path, details)
    plan.lose(f"{verb} {KIND} {path}", forecast(plan.stored.view.db, command, plan.now_ms).moves())


def _check_trees(plan: ConfigPlan, path: str, terms: Fields) -> None:
    for kind, name in map(_owner, filter(None, (path, terms["archive"]))):
        if not plan.exists(kind, name):
            raise ValueError(f"the {kind} {name} would not exist; list it under {SECTIONS[kind]}")


def _owner(path: str) -> tuple[str, str]:
    return (FOLDER, path[2:]) if path.startswith("/:") else (USER, path[1:])


def _archives_after(plan: ConfigPlan, path: str, policies: dict[str, Fields]) -> int:
    """Counts the archives that a file passes through. A cycle ends the count; the state machine refuses it."""
    seen = set()
    while path and path not in seen:
        seen.add(path)
        stored = plan.stored.policies.get(path)
        path = policies.get(path, stored.terms if stored else OFF)["archive"]
    return len(seen)


def _text(term: str, value: Any) -> str:
    if term == "trash_s" and value <= 0:
        return "off" if value == NO_TRASH else "default"
    if value and term.endswith("_s"):
        return "forever" if value == FOREVER_S else duration_text(value)
    return told(term, value)


def export_policies(export: Export) -> Fields:
    """Returns the section."""
    return {
        path: without_defaults(policy.terms, OFF) | ({"trash_s": "off"} if policy.trash_s == NO_TRASH else {})
        for path, policy in export.stored.policies.items()
    }

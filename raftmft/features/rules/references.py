"""The users, groups and folders that a rule names, and what the rule does without them.

A rule refers to them by name and outlives them. These functions are pure and take a rule's stored `spec` as plain data,
so they can run in a thread.
"""

from __future__ import annotations

import functools
import shlex
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from raftmft.core.identity.access.fields import FOLDER, GROUP, USER, owner_of
from raftmft.core.rules.store import WRITING_ACTIONS, all_actions
from raftmft.core.rules.triggers import INSPECT
from raftmft.text.display import clipped

Spec = Mapping[str, Any]
Exists = Callable[[str, str], bool]
"""Given a kind (user, group or folder) and a name, returns whether that exists."""

CONDITION = "condition"
PATH = "path"
QUARANTINE = "quarantine"
TARGET = "target"
MAX_NAME_CHARS = 64
MAX_PARSED_LINES = 4096
"""Status checks all rules every few seconds, and splitting a line is slow."""
_CONDITIONS = {USER: "users", GROUP: "groups", FOLDER: "folders"}


class RuleReference(NamedTuple):
    """One use of a user, group or folder. `use` is CONDITION, PATH, QUARANTINE or TARGET. A target also has the number
    of its action, counted from 1, and the action's name.
    """

    kind: str
    name: str
    use: str
    step: int = 0
    action: str = ""


def references(spec: Spec) -> list[RuleReference]:
    """Returns everything that the rule names. A target whose user or folder has a placeholder is omitted."""
    found = [
        RuleReference(kind, name, CONDITION) for kind, field in _CONDITIONS.items() for name in spec.get(field, ())
    ]
    if spec.get("path", "").startswith("/"):
        found.append(RuleReference(*owner_of(spec["path"]), PATH))
    if spec.get("quarantine"):
        found.append(RuleReference(FOLDER, spec["quarantine"], QUARANTINE))
    for step, (action, options) in enumerate(actions_of(spec), 1):
        path = options.get("to", "")
        tree = path.lstrip("/").partition("/")[0]
        if is_local_target(action, options) and tree and "{{" not in tree:
            kind = FOLDER if tree.startswith(":") else USER
            found.append(RuleReference(kind, tree.removeprefix(":"), TARGET, step, action))
    return found


def is_local_target(action: str, options: Mapping[str, str]) -> bool:
    """Returns whether an action's `to=` is an absolute path in this cluster."""
    return action in WRITING_ACTIONS and options.get("to", "").startswith("/")


def actions_of(spec: Spec) -> list[tuple[str, dict[str, str]]]:
    """Returns the name and the options of each action and failure action. Secrets are hidden."""
    lines = [_words(action["line"]) for action in all_actions(spec)]
    return [(name, dict(word.split("=", 1) for word in words)) for name, *words in lines]


def rules_naming(rules: Mapping[str, Spec], kind: str, name: str, exists: Exists | None = None) -> list[str]:
    """Returns one sentence for each rule that names this user, group or folder, with the effect of removing it.

    `rules` maps names to specs. Without `exists`, everything else that the rules name is assumed to remain.
    """

    def remains(other_kind: str, other_name: str) -> bool:
        return (other_kind, other_name) != (kind, name) and (exists is None or exists(other_kind, other_name))

    sentences = []
    for rule, spec in sorted(rules.items()):
        uses = [one for one in references(spec) if (one.kind, one.name) == (kind, name)]
        if uses:
            effects = ", and ".join(consequence(spec, one, remains) for one in uses)
            label = f"rule {rule}" if spec["enabled"] else f"the disabled rule {rule}"
            sentences.append(f"{label} names {kind} {name}; without that {kind}, {effects}")
    return sentences


def missing_references(spec: Spec, exists: Exists) -> list[RuleReference]:
    """Returns the references to users, groups and folders that do not exist."""
    return [one for one in references(spec) if not exists(one.kind, one.name)]


def problems(spec: Spec, exists: Exists) -> list[str]:
    """Returns one line for each missing user, group, folder, quarantine or target. The lines do not name the rule."""
    return [problem_text(spec, one, exists) for one in missing_references(spec, exists)]


def problem_text(spec: Spec, missing: RuleReference, exists: Exists) -> str:
    """Describes one missing reference and its effect."""
    role = "" if missing.use in (CONDITION, PATH) else f"{missing.use} "
    return (
        f"{role}{missing.kind} {clipped(missing.name, MAX_NAME_CHARS)} does not exist, so "
        f"{consequence(spec, missing, exists)}"
    )


def consequence(spec: Spec, missing: RuleReference, exists: Exists) -> str:
    """Says what the rule does while this reference is missing."""
    if missing.use == QUARANTINE:
        return (
            "refused files remain pending instead of being quarantined"
            if spec.get("hold")
            else "refused uploads are discarded instead of being quarantined"
        )
    if missing.use == TARGET:
        return f"action {missing.step} ({missing.action}) fails"
    subject = "its inspection (virus scan)" if INSPECT in spec["on"] else "the rule"
    if missing.use == PATH:
        return f"{subject} applies to no file, because its path is {clipped(spec['path'])}"
    if condition_survives(spec, missing.kind, exists):
        return f"{subject} applies only to the other {missing.kind}s that it names"
    return f"{subject} applies to {'no file' if missing.kind == FOLDER else 'nobody'}"


def condition_survives(spec: Spec, kind: str, exists: Exists) -> bool:
    """Whether at least one of the users, groups or folders in the rule's condition of this kind exists."""
    return any(exists(kind, name) for name in spec[_CONDITIONS[kind]])


@functools.lru_cache(MAX_PARSED_LINES)
def _words(line: str) -> tuple[str, ...]:
    return tuple(shlex.split(line))

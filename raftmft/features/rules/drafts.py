"""Checks a rule that has not been saved, and says which field or option each error is about."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmft.core.rules.store import all_actions
from raftmft.features.rules import specs, steps
from raftmft.features.rules.actions.base import Invalid
from raftmft.features.rules.model import Rule
from raftmft.features.rules.specs import Spec, Wanted
from raftmft.node.keys.vault import Sealer

_LISTS = {"on": "--on", "users": "--user", "groups": "--group", "folders": "--folder", "exclude": "--exclude"}
_FLAGS = {"enabled": ("--disabled", "--enabled"), "hold": ("--wait", "--hold")}
_VALUES = {"min_bytes": "--min-size", "max_bytes": "--max-size"}


@dataclass(slots=True)
class RuleDraft:
    """What is valid of a request, and its errors. `spec` is the whole rule, or None if there are errors."""

    fields: Spec = field(default_factory=dict)
    actions: dict[str, list[Wanted]] = field(default_factory=dict)
    errors: list[Invalid] = field(default_factory=list)
    spec: Spec | None = None


class DryRunSealer:
    """Opens stored secrets, and keeps new ones in memory. The real vault may have to commit a key before it seals."""

    def __init__(self, vault: Sealer) -> None:
        self._vault = vault
        self._secrets: dict[bytes, bytes] = {}

    async def seal(self, name: str, secret: bytes) -> bytes:
        """Returns a token that only this object can open."""
        self._secrets[token := b"unsaved %d" % len(self._secrets)] = secret
        return token

    def open(self, name: str, sealed: bytes) -> bytes:
        """Returns the secret of a token, or decrypts a stored one."""
        return self._secrets[sealed] if sealed in self._secrets else self._vault.open(name, sealed)


async def checked(before: Spec, given: Mapping[str, Any], vault: Sealer) -> RuleDraft:
    """Checks each field and step of a request by itself, and then the rule that they would make of `before`."""
    draft = RuleDraft()
    for name in (name for name in given if name not in specs.ACTION_LISTS.values()):
        try:
            draft.fields[name] = Rule.read({name: given[name]})[name]
        except ValueError as error:
            draft.errors.append(Invalid(str(error), name))
    draft.actions = {
        name: list(_valid_steps(numbered, all_actions(before), draft.errors))
        for name, numbered in numbered_steps(before, given).items()
    }
    if not draft.errors:
        lines = {name: [one.action.line for one in listed] for name, listed in draft.actions.items()}
        try:
            draft.spec = await specs.assembled(before, draft.fields | lines, draft.actions, vault)
        except ValueError as error:
            draft.errors.append(error if isinstance(error, Invalid) else Invalid(str(error)))
    return draft


def numbered_steps(before: Spec, given: Mapping[str, Any]) -> dict[str, dict[int, Spec]]:
    """Returns the steps of each list of actions that a request has, by their numbers in the resulting rule."""
    first = {"actions": 1, "on_failure": 1 + len(given.get("steps", before.get("actions", ())))}
    return {name: dict(enumerate(given[key], first[name])) for name, key in specs.ACTION_LISTS.items() if key in given}


def _valid_steps(given: Mapping[int, Spec], stored: Sequence[Spec], errors: list[Invalid]) -> Iterator[Wanted]:
    for number, step in given.items():
        try:
            wanted = steps.wanted(step, stored)
            if wanted.stored is None:
                wanted.action.check()
            yield wanted
        except ValueError as error:
            errors.append(Invalid(str(error), steps.option_at_fault(str(step.get("kind")), error), number))


def command_of(name: str, draft: RuleDraft, *, is_new: bool) -> str:
    """Returns the arguments of the command that makes the same change. It contains no secrets."""
    words = ["rule", "add" if is_new else "set", name or "NAME"]
    for key, value in draft.fields.items():
        if key in _FLAGS:
            words.append(_FLAGS[key][value])
        elif key in _LISTS:
            words += [word for one in value or ["none"] for word in (_LISTS[key], one)]
        else:
            words += [
                _VALUES.get(key, f"--{key.replace('_', '-')}"),
                "none" if value == "" and key != "note" else str(value),
            ]
    for key, option in (("actions", "--do"), ("on_failure", "--on-failure")):
        for wanted in draft.actions.get(key, ()):
            words += [option, steps.command_line(wanted.action)]
    if draft.actions.get("on_failure") == [] and not is_new:
        words += ["--on-failure", "none"]
    return shlex.join(words)

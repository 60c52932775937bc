"""Checks a rule that has not been saved, and says which field or option each error is about."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmft.features.rules import specs, steps
from raftmft.features.rules.actions.base import Invalid
from raftmft.features.rules.model import Rule
from raftmft.features.rules.specs import Spec, Wanted
from raftmft.node.keys.vault import Sealer

_LISTS = {"on": "--on", "users": "--user", "groups": "--group", "folders": "--folder", "exclude": "--exclude"}
_FLAGS = {"enabled": ("--disabled", "--enabled"), "hold": ("--wait", "--hold")}
_VALUES = {"min_bytes": "--min-size", "max_bytes": "--max-size"}


@dataclass(slots=True)
class Draft:
    """What is valid of a request, and its errors. `spec` is the whole rule, or None if there are errors."""

    fields: Spec = field(default_factory=dict)
    actions: list[Wanted] | None = None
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


async def checked(before: Spec, given: Mapping[str, Any], vault: Sealer, level: int) -> Draft:
    """Checks each field and step of a request by itself, and then the rule that they would make of `before`."""
    draft = Draft()
    for name in (name for name in given if name != "steps"):
        try:
            draft.fields[name] = Rule.read({name: given[name]})[name]
        except ValueError as error:
            draft.errors.append(Invalid(str(error), name))
    if "steps" in given:
        draft.actions = list(_valid_steps(given["steps"], before.get("actions", ()), draft.errors))
    if not draft.errors:
        lines = {} if draft.actions is None else {"actions": [one.action.line for one in draft.actions]}
        try:
            draft.spec = await specs.assembled(before, draft.fields | lines, draft.actions, vault, level)
        except ValueError as error:
            draft.errors.append(error if isinstance(error, Invalid) else Invalid(str(error)))
    return draft


def _valid_steps(given: Sequence[Mapping[str, Any]], stored: Sequence[Spec], errors: list[Invalid]) -> Iterator[Wanted]:
    for number, step in enumerate(given, 1):
        try:
            wanted = steps.wanted(step, stored)
            if wanted.stored is None:
                wanted.action.check()
            yield wanted
        except ValueError as error:
            errors.append(Invalid(str(error), steps.option_at_fault(str(step.get("kind")), error), number))


def command_of(name: str, draft: Draft, *, is_new: bool) -> str:
    """Returns the arguments of the command that makes the same change. It contains no secrets."""
    words = ["rule", "add" if is_new else "set", name or "NAME"]
    for key, value in draft.fields.items():
        if key in _FLAGS:
            words.append(_FLAGS[key][value])
        elif key in _LISTS:
            words += [word for one in value or ["none"] for word in (_LISTS[key], one)]
        else:
            words += [_VALUES.get(key, f"--{key}"), "none" if value == "" and key != "note" else str(value)]
    for wanted in draft.actions or ():
        words += ["--do", steps.command_line(wanted.action)]
    return shlex.join(words)

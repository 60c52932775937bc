"""A rule as the state keeps it. model.py defines its fields and checks them.

Each action is kept as {"line": its line with each secret replaced by HIDDEN, "sealed": those secrets, encrypted}. A
stored secret is reused only for an unchanged line, so that nobody can send it elsewhere without knowing it. `apply` may
store an action whose secrets were not available, with an empty "sealed". Such an action fails until they are given:
its events wait, and an inspection lets no file pass.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple

from raftmft.cluster.certificates import SealBroken
from raftmft.core.rules.corrections import sources
from raftmft.core.rules.file_lists import has_private_results
from raftmft.core.rules.store import NOTIFICATIONS, all_actions, failure_spec, is_batched
from raftmft.core.rules.triggers import SCHEDULE
from raftmft.errors import RaftmftError
from raftmft.features.rules import inputs, placeholders
from raftmft.features.rules.actions.base import ActionKind, Invalid
from raftmft.features.rules.actions.formats import dates
from raftmft.features.rules.model import MAX_ACTIONS, MAX_RULE_BYTES, Action, Rule, check_rule, has_senders
from raftmft.node.config.common import references
from raftmft.node.config.common.references import SecretReference, Values
from raftmft.node.keys.vault import Sealer
from raftmft.text.display import clipped

Spec = dict[str, Any]
DEFAULTS: Spec = Rule.defaults() | {"order": "session", "results": "visible"}
"""The values of the fields that a stored rule lacks. For a new rule, see `default_order` and `default_results`."""
OPTIONAL: Spec = {
    name: DEFAULTS[name]
    for name in (
        "protocols",
        "restorable",
        "path",
        "exclude",
        "order",
        "results",
        "batch_marker",
        "batch_schedule",
        "on_failure",
    )
}
"""These defaults are not stored, so that a stored rule without them is not seen as changed."""
ACTION_LISTS = {"actions": "steps", "on_failure": "failure_steps"}
"""The fields that list actions, with the API's names for their structured form."""
HIDDEN = "HIDDEN"
NO_SECRETS = "its secrets were not available when the rule was applied; give them with raftmft apply or rule set"
SERIES_WARNING = (
    "push gives different uploads the same name, and each replaces the last one even if the receiver has not collected "
    "it; to deliver all of them, omit overwrite=yes"
)
_SEALED_AS = "secrets of an action"
_parse_stored = lru_cache(256)(Action.parse)
"""Only for stored lines, which have no secrets."""


class Wanted(NamedTuple):
    """An action as a request gives it. Its `unresolved` secrets are HIDDEN in `action`; each may have a reference.

    `stored` is the stored action that it is known to equal, if the request identifies one.
    """

    action: Action
    unresolved: Mapping[str, SecretReference | None]
    stored: Spec | None = None


async def changed(before: Spec, given: Spec, vault: Sealer) -> Spec:
    """Returns the rule `before`, changed by the body of a request. Raises ValueError with one line.

    A line that is given as it is shown keeps its secrets. A secret that begins with @ must be resolved in the body's
    `secrets`.
    """
    fields = Rule.read({name: value for name, value in given.items() if name != "secrets"})
    wanted = {
        name: [_from_request(line, given.get("secrets", {})) for line in fields[name]]
        for name in ACTION_LISTS
        if name in fields
    }
    return await assembled(before, fields, wanted, vault)


async def assembled(
    before: Spec,
    fields: Spec,
    wanted: Mapping[str, Sequence[Wanted]],
    vault: Sealer,
    *,
    may_lack_secrets: bool = False,
    is_restored: bool = False,
) -> Spec:
    """Returns the rule `before` with these canonical fields and these ACTION_LISTS. Raises ValueError.

    A rule that `is_restored` from an export may have `mistakes`, and any other rule may keep those that it has.
    """
    spec = {**DEFAULTS, **before, **fields}
    if fields.get("schedule") and not spec["on"]:
        spec["on"] = [SCHEDULE]
    if not before and "order" not in fields:
        spec["order"] = default_order(spec["on"])
    if not 0 < len(spec["actions"]) <= MAX_ACTIONS:
        raise Invalid(
            f"a rule must have 1 to {MAX_ACTIONS} actions, like --do 'webhook url=https://example.com/in'", "steps"
        )
    if len(spec["on_failure"]) > MAX_ACTIONS:
        raise Invalid(f"a rule can have at most {MAX_ACTIONS} failure actions", "on_failure")
    for name, listed in wanted.items():
        unused = list(before.get(name, ()))
        spec[name] = [
            one.stored
            or await _stored(one, _take_same(one.action, unused, all_actions(before)), vault, may_lack_secrets)
            for one in listed
        ]
    actions = [Action.parse(action["line"]) for action in all_actions(spec)]
    check_rule(spec, actions)
    is_chosen = "results" in fields or (before and (has_private_results(before) or has_results(before)))
    if not is_chosen and has_results(spec):
        spec["results"] = default_results(spec)
    if not is_restored and (found := list(mistakes(spec, vault))):
        new = Counter(map(str, found)) - Counter(map(str, mistakes(before, vault)))
        if new:
            raise next(error for error in found if str(error) in new)
    for name, default in OPTIONAL.items():
        if spec[name] == default:
            del spec[name]
    inputs_of(spec)
    _check_failure_inputs(spec)
    if len(json.dumps(spec)) > MAX_RULE_BYTES:
        raise ValueError(f"a rule can have at most {MAX_RULE_BYTES} bytes; split it into two rules")
    return spec


def mistakes(spec: Spec, vault: Sealer) -> Iterator[Invalid]:
    """Yields an error for each thing that cannot be meant. Its text has no step number, since steps can move."""
    yield from placeholders.literal_placeholders(spec)
    path = spec.get("path", "")
    if path and not (path.startswith("/") or spec["folders"] or spec["users"] or spec["groups"]):
        yield Invalid(
            f"the relative path {clipped(path)} would match in every home and folder; write /:FOLDER/path or "
            "/USER/path, or add --folder, --user or --group",
            "path",
        )
    for step, stored in enumerate(all_actions(spec), 1):
        action = Action.parse(stored["line"])
        with suppress(RaftmftError):  # secrets that are not available cannot be checked
            action = action.changed(_secrets_of(stored, vault))
        for error in action.kind.mistakes(action.given):
            yield Invalid(f"{action.name}: {error}", error.field, step)


def default_order(triggers: Sequence[str]) -> str:
    """Returns the order of a new rule that names none."""
    return "sender" if has_senders(triggers) else "session"


def has_results(spec: Spec) -> bool:
    """Returns whether the field `results` has any effect on a rule."""
    return any(private_steps(one | {"results": "private"}) for one in (spec, failure_spec(spec)))


def default_results(spec: Spec) -> str:
    """Returns the field `results` of a rule that gets its first result and does not name it. Raises ValueError."""
    lists = [(_steps_of(one), private_steps(one | {"results": "private"})) for one in (spec, failure_spec(spec))]
    are_private = any(inputs.are_delivered(*one) for one in lists)
    for one, offset in zip(lists, (0, len(spec["actions"])), strict=True):
        inputs.check_default(*one, are_private, offset)
    return "private" if are_private else "visible"


def _check_failure_inputs(spec: Spec) -> None:
    for step, (name, _, options) in enumerate(map(opened, spec.get("on_failure", ())), len(spec["actions"]) + 1):
        if name in NOTIFICATIONS and options["file"] == inputs.RESULT:
            raise Invalid(
                f"{name}: after a failure, it runs independently of the other actions; omit file=", "file", step
            )
    try:
        inputs_of(failure_spec(spec))
    except Invalid as error:
        raise Invalid(
            f"{error} (failure actions do not get the results of the other actions)",
            error.field,
            len(spec["actions"]) + error.step,
        ) from None


def lines_of(spec: Spec) -> dict[str, list[str]]:
    """Returns the ACTION_LISTS of a rule as they are shown."""
    return {name: [action["line"] for action in spec.get(name, ())] for name in ACTION_LISTS}


def opened(stored: Spec, vault: Sealer | None = None) -> tuple[str, ActionKind, dict[str, str]]:
    """Returns an action's name, kind and all options; the secrets only with a vault. Raises as Vault.open."""
    action = _parse_stored(stored["line"])
    if vault is not None and action.secrets:
        action = action.changed(_secrets_of(stored, vault))
    return action.name, action.kind, action.options()


def opened_step(spec: Spec, step: int, vault: Sealer | None = None) -> tuple[str, ActionKind, dict[str, str]]:
    """Like `opened`, for a step of a rule, counted from 1. Its `to` also names a private result."""
    name, kind, options = opened(spec["actions"][step - 1], vault)
    if kind.private_to and step in private_steps(spec):
        options["to"] = options["name"] or kind.private_to
    if name == "zip" and is_batched(spec) and (options["to"] == "{{name}}.zip" or options["to"].endswith("/")):
        options["to"] = options["to"].removesuffix("{{name}}.zip") + "{{stem}}.zip"  # without the marker's extension
    return name, kind, options


def lacks_secrets(stored: Spec) -> bool:
    """Whether the action was stored without the secrets that its line names."""
    return not stored["sealed"] and HIDDEN in stored["line"] and bool(Action.parse(stored["line"]).secrets)


def inputs_of(spec: Spec) -> list[int]:
    """For each action, the step whose result it works on, or 0 for the event's file. Raises ValueError."""
    return inputs.input_steps(_steps_of(spec), private_steps(spec))


def private_steps(spec: Spec) -> list[int]:
    """The steps, counted from 1, whose results are private."""
    actions = [_parse_stored(action["line"]) for action in spec["actions"]] if has_private_results(spec) else []
    return [
        step
        for step, action in enumerate(actions, 1)
        if not action.given.get("to") and (action.name == "unzip" or inputs.has_result(action.name, action.options()))
    ]


def is_intermediate(spec: Spec, step: int) -> bool:
    """Whether a step's result is stored beside its source for a later step, so that the next one may replace it."""
    action = _parse_stored(spec["actions"][step - 1]["line"])
    if "/" in action.given.get("to", "") or action.given.get("exists") or action.given.get("overwrite"):
        return False
    return step in inputs.passed_on(_steps_of(spec), inputs_of(spec))


def _steps_of(spec: Spec) -> list[inputs.Step]:
    return [(name, options) for name, _, options in map(opened, spec["actions"])]


def warnings_of(spec: Spec, vault: Sealer) -> list[str]:
    """Lines about what is valid but probably not meant. None while this member cannot open the rule's secrets."""
    try:
        actions = [opened(action, vault) for action in all_actions(spec)]
    except RaftmftError:
        return []
    return [
        *(f"{name}: {line}" for name, kind, options in actions for line in kind.warnings(options)),
        *(
            f"{name}: {line}"
            for (name, _, options), stored in zip(actions, all_actions(spec), strict=True)
            for line in dates.warnings(stored["line"] + options.get("headers", ""))
        ),
        *([SERIES_WARNING] if sources.pushes_series(spec) else []),
        *map(str, mistakes(spec, vault)),
        *inputs.warnings(
            [(name, options) for name, _, options in actions[: len(spec["actions"])]], private_steps(spec)
        ),
    ]


def _from_request(line: str, values: Values) -> Wanted:
    action = Action.parse(line)
    resolved = {}
    for option, value in action.secrets.items():
        if (reference := references.in_option(value)) is None:
            continue
        if not isinstance(values.get(reference.key), str):
            raise ValueError(
                f"{action.name}: {option}= begins with @, but only the command line reads @FILE; enter "
                "the secret itself, or use raftmft rule add or rule set, which also take a secret that "
                "begins with @ from a file"
            )
        resolved[option] = values[reference.key]
    hidden = [option for option, value in action.secrets.items() if value == HIDDEN]
    return Wanted(action.changed(resolved), dict.fromkeys(hidden))


def _hidden(action: Action) -> Action:
    return action.changed(dict.fromkeys(action.secrets, HIDDEN))


def _take_same(action: Action, unused: list[Spec], every: Sequence[Spec]) -> Spec | None:
    """Finds the stored action with the same line. Equal lines may have different secrets, so they are used in order."""
    shown = _hidden(action)
    same = next((stored for stored in (*unused, *every) if Action.parse(stored["line"]) == shown), None)
    if same in unused:
        unused.remove(same)
    return same


async def _stored(wanted: Wanted, same: Spec | None, vault: Sealer, may_lack_secrets: bool) -> Spec:
    action = wanted.action
    unresolved = wanted.unresolved
    known = {option: value for option, value in action.secrets.items() if option not in unresolved}
    if same is not None:
        if not known or (unresolved and lacks_secrets(same)):
            return same
        with suppress(SealBroken):
            if known.items() <= _secrets_of(same, vault).items():
                return same
    if unresolved and not may_lack_secrets:
        sources = [f"{option}= from {reference}" for option, reference in unresolved.items() if reference]
        raise ValueError(
            f"{action.name}: give its secrets again when you change it"
            + (f"; provide {', and '.join(sources)}" if sources else "")
        )
    action.check(has_secrets=not unresolved)
    sealed = await vault.seal(_SEALED_AS, json.dumps(known).encode()) if known and not unresolved else b""
    return {"line": _hidden(action).line, "sealed": sealed.hex()}


def _secrets_of(stored: Spec, vault: Sealer) -> dict[str, str]:
    if not stored["sealed"]:
        raise SealBroken(NO_SECRETS)
    return dict(json.loads(vault.open(_SEALED_AS, bytes.fromhex(stored["sealed"]))))

"""A rule as the state keeps it. model.py defines its fields and checks them.

Each action is kept as {"line": its line with each secret replaced by HIDDEN, "sealed": those secrets, encrypted}. A
stored secret is reused only for an unchanged line, so that nobody can send it elsewhere without knowing it. `apply` may
store an action whose secrets were not available, with an empty "sealed". Such an action fails until they are given:
its events wait, and an inspection lets no file pass.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from raftmft.cluster.certificates import SealBroken
from raftmft.core.levels import (
    EVENT_ORDER,
    EXPECTED_FILES,
    FULL_BACKUPS,
    PULL_JOBS,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    WEB_ACCESS,
    not_yet,
)
from raftmft.core.protocols import level_of_protocols
from raftmft.core.rules.corrections import sources
from raftmft.core.rules.file_lists import BATCH_FACTS, SENDERS, has_private_results
from raftmft.core.rules.store import ACTION_FAILED, FAILURE_FACTS, NOTIFICATIONS, all_actions, failure_spec, is_batched
from raftmft.core.rules.triggers import BACKUP_FAILED, FILE_LATE, FILE_MISSED, LINK_USED, SCHEDULE, UPLOAD_FAILED
from raftmft.errors import RaftmftError
from raftmft.features.rules import inputs, placeholders
from raftmft.features.rules.actions.base import DERIVED_PLACEHOLDER, ActionKind, Invalid
from raftmft.features.rules.actions.command import OUTPUT_OPTIONS
from raftmft.features.rules.actions.formats import dates
from raftmft.features.rules.model import MAX_ACTIONS, MAX_RULE_BYTES, Action, Rule, check_rule, has_senders
from raftmft.node.config.common import references
from raftmft.node.config.common.references import SecretReference, Values
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime import schedules

Spec = dict[str, Any]
DEFAULTS: Spec = Rule.defaults() | {"order": "session"}
"""The values of the fields that a stored rule lacks. A new rule gets its order from `default_order`."""
_LEVEL_14_FIELDS = ("order", "results", "batch_marker", "batch_schedule", "on_failure")
OPTIONAL: Spec = {name: DEFAULTS[name] for name in ("protocols", "restorable", "path", "exclude", *_LEVEL_14_FIELDS)}
"""These defaults are not stored, so that a rule is stored as by earlier versions, and is not seen as changed."""
ACTION_LISTS = {"actions": "steps", "on_failure": "failure_steps"}
"""The fields that list actions, with the API's names for their structured form."""
HIDDEN = "HIDDEN"
NO_SECRETS = "its secrets were not available when the rule was applied; give them with raftmft apply or rule set"
SERIES_WARNING = (
    "push gives different uploads the same name, and each replaces the last one even if the receiver has not collected "
    "it; to deliver all of them, omit overwrite=yes"
)
_SEALED_AS = "secrets of an action"
_LEVEL_OF_TRIGGER = {
    BACKUP_FAILED: FULL_BACKUPS,
    UPLOAD_FAILED: EXPECTED_FILES,
    FILE_MISSED: EXPECTED_FILES,
    FILE_LATE: EXPECTED_FILES,
    LINK_USED: WEB_ACCESS,
    ACTION_FAILED: RELEASE_0_5,
}
_LEVEL_14_PLACEHOLDER = re.compile(r"\{\{\s*(" + "|".join((*FAILURE_FACTS, *BATCH_FACTS)) + r")\s*\}\}")
_SENT_NAME_PLACEHOLDER = re.compile(r"\{\{\s*sent_name\s*\}\}")
_PROTOCOL_PLACEHOLDER = re.compile(r"\{\{\s*protocol\s*\}\}")
_LEVEL_6_OPTIONS = {"file", "exists", "temporary", "ssh_rsa", "mdc", "proxy"}
"""A member that knows only feature level 5 could not run an action that has one of these."""


class Wanted(NamedTuple):
    """An action as a request gives it. Its `unresolved` secrets are HIDDEN in `action`; each may have a reference.

    `stored` is the stored action that it is known to equal, if the request identifies one.
    """

    action: Action
    unresolved: Mapping[str, SecretReference | None]
    stored: Spec | None = None


async def changed(before: Spec, given: Spec, vault: Sealer, level: int) -> Spec:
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
    return await assembled(before, fields, wanted, vault, level)


async def assembled(
    before: Spec,
    fields: Spec,
    wanted: Mapping[str, Sequence[Wanted]],
    vault: Sealer,
    level: int,
    *,
    may_lack_secrets: bool = False,
    is_restored: bool = False,
) -> Spec:
    """Returns the rule `before` with these canonical fields and these ACTION_LISTS. Raises ValueError.

    A rule that `is_restored` from an export may have placeholders that are taken literally.
    """
    spec = {**DEFAULTS, **before, **fields}
    if fields.get("schedule") and not spec["on"]:
        spec["on"] = [SCHEDULE]
    if not before and "order" not in fields:
        spec["order"] = default_order(spec["on"], level)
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
    with_secrets = [one.action for listed in wanted.values() for one in listed]  # headers may have placeholders
    for action in (*actions, *with_secrets):
        check_level(action, level)
    for trigger, needed in _LEVEL_OF_TRIGGER.items():
        if level < needed and trigger in spec["on"]:
            raise ValueError(f"the trigger {trigger}: {not_yet(needed, level)}")
    if spec["protocols"] and level < (needed := max(WEB_ACCESS, level_of_protocols(spec["protocols"]))):
        raise ValueError(f"the condition protocols: {not_yet(needed, level)}")
    if level < RELEASE_0_4 and spec["restorable"] != OPTIONAL["restorable"]:
        raise ValueError(f"the setting restorable: {not_yet(RELEASE_0_4, level)}")
    for name in _LEVEL_14_FIELDS:
        if level < RELEASE_0_5 and spec[name] != OPTIONAL[name]:
            raise Invalid(f"the setting {name}: {not_yet(RELEASE_0_5, level)}", name)
    try:
        schedules.check_level(spec["schedule"], level)
    except ValueError as error:
        raise Invalid(str(error), "schedule") from None
    check_rule(spec, actions)
    if not is_restored:
        placeholders.check_no_new(before, spec)
    for name, default in OPTIONAL.items():
        if spec[name] == default:
            del spec[name]
    inputs_of(spec)
    _check_failure_inputs(spec)
    if len(json.dumps(spec)) > MAX_RULE_BYTES:
        raise ValueError(f"a rule can have at most {MAX_RULE_BYTES} bytes; split it into two rules")
    return spec


def default_order(triggers: Sequence[str], level: int) -> str:
    """Returns the order of a new rule that names none."""
    return "sender" if level >= RELEASE_0_5 and has_senders(triggers) else "session"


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


def check_level(action: Action, level: int) -> None:
    """Raises ValueError if the action, or one of its options, needs a higher feature level."""
    if level < EXPECTED_FILES and action.name == "report":
        raise ValueError(f"the action report: {not_yet(EXPECTED_FILES, level)}")
    if level < RELEASE_0_6 and action.name == "report" and action.given.get("period") == "month":
        raise ValueError(f"report period=month: {not_yet(RELEASE_0_6, level)}")
    if level < WEB_ACCESS and any(_PROTOCOL_PLACEHOLDER.search(value) for value in action.given.values()):
        raise ValueError(f"the placeholder protocol: {not_yet(WEB_ACCESS, level)}")
    if level < RELEASE_0_4 and any(_SENT_NAME_PLACEHOLDER.search(value) for value in action.given.values()):
        raise ValueError(f"the placeholder sent_name: {not_yet(RELEASE_0_4, level)}")
    if level < RELEASE_0_6 and SENDERS in _LEVEL_14_PLACEHOLDER.findall(action.line):
        raise ValueError(f"the placeholder {SENDERS}: {not_yet(RELEASE_0_6, level)}")
    if level < RELEASE_0_5 and (found := _LEVEL_14_PLACEHOLDER.search(action.line)):
        raise ValueError(f"the placeholder {found[1]}: {not_yet(RELEASE_0_5, level)}")
    if level < RELEASE_0_4 and action.uses_cluster_mail:
        raise Invalid(
            f"{action.name} needs server=; the cluster's mail server: {not_yet(RELEASE_0_4, level)}", "server"
        )
    if level < RELEASE_0_4 and action.name in ("zip", "unzip"):
        raise ValueError(f"the action {action.name}: {not_yet(RELEASE_0_4, level)}")
    if level < RELEASE_0_4 and action.name == "command" and (newer := sorted(action.given.keys() & OUTPUT_OPTIONS)):
        raise ValueError(f"command {newer[-1]}=: {not_yet(RELEASE_0_4, level)}")
    if level < RELEASE_0_5 and "name" in action.given and "limit" in action.kind.options:
        raise ValueError(f"{action.name} name=: {not_yet(RELEASE_0_5, level)}")
    if level < RELEASE_0_5:
        addresses = f"{action.given.get('from', '')} {action.given.get('to', '')}".split()
        if action.name in ("mail", "report") and not all(map(str.isascii, addresses)):
            raise ValueError(f"an address that is not ASCII: {not_yet(RELEASE_0_5, level)}")
        if action.name == "convert":
            raise ValueError(f"the action convert: {not_yet(RELEASE_0_5, level)}")
        if action.name == "unzip" and "password" in action.given:
            raise ValueError(f"unzip password=: {not_yet(RELEASE_0_5, level)}")
        if any(map(DERIVED_PLACEHOLDER.search, action.given.values())):
            raise ValueError(f"placeholders for extensions and formatted dates: {not_yet(RELEASE_0_5, level)}")
    if level < PULL_JOBS and "connection" in action.given:
        raise ValueError(f"{action.name} connection=: {not_yet(PULL_JOBS, level)}")
    if level < EVENT_ORDER and (newer := sorted(_LEVEL_6_OPTIONS & action.given.keys())):
        raise ValueError(f"{action.name} {newer[0]}=: {not_yet(EVENT_ORDER, level)}")


def opened(stored: Spec, vault: Sealer | None = None) -> tuple[str, ActionKind, dict[str, str]]:
    """Returns an action's name, kind and all options; the secrets only with a vault. Raises as Vault.open."""
    action = Action.parse(stored["line"])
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
    actions = [Action.parse(action["line"]) for action in spec["actions"]] if has_private_results(spec) else []
    return [
        step
        for step, action in enumerate(actions, 1)
        if not action.given.get("to") and (action.name == "unzip" or inputs.has_result(action.name, action.options()))
    ]


def is_intermediate(spec: Spec, step: int) -> bool:
    """Whether a step's result is stored beside its source for a later step, so that the next one may replace it."""
    action = Action.parse(spec["actions"][step - 1]["line"])
    if "/" in action.given.get("to", "") or action.given.get("exists") or action.given.get("overwrite"):
        return False
    return step in inputs.passed_on(_steps_of(spec), inputs_of(spec))


def recommendations(spec: Spec, level: int) -> list[str]:
    """Advice for a new rule: at most one line, about results that could be private."""
    if level < RELEASE_0_5 or has_private_results(spec):
        return []
    could_be_private = private_steps(spec | {"results": "private"})
    steps = _steps_of(spec)
    return [
        f"step {step} ({steps[step - 1][0]}) leaves its result beside the source, where users and other rules see it; "
        "unless they need it, use --results private"
        for step in inputs.left_behind(steps)
        if step in could_be_private
    ][:1]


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
        *map(str, placeholders.literal_placeholders(spec)),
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

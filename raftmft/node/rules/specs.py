"""A rule as people give it, and as the state keeps it.

An action is a line like `webhook url=https://example.com/in secret=...`, with quotes as in a shell. It is kept as
{"line": the line with its secrets hidden, "sealed": those}.
"""

from __future__ import annotations

import json
import shlex
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from raftmft.core.amounts import duration_of
from raftmft.core.errors import RaftmftError
from raftmft.core.features import SIXTH, not_yet
from raftmft.core.names import clipped
from raftmft.core.prepared import composed
from raftmft.core.rules.book import READ_HERE
from raftmft.core.rules.triggers import INSPECT, SCHEDULE, TRIGGERS, WITH_FILE
from raftmft.core.tenants.terms import USER
from raftmft.node.actions.base import Kind, check_template
from raftmft.node.actions.inspectors import INSPECTORS
from raftmft.node.actions.kinds import KINDS as ACTIONS
from raftmft.node.keys.vault import Vault
from raftmft.node.rules import inputs
from raftmft.node.tenants.forms import tidy

Spec = dict[str, Any]
DEFAULTS: Spec = {**READ_HERE, "schedule": "", "attempts": 100, "parallel": 8, "note": "", "hold": False,
                  "quarantine": ""}
KINDS = {**INSPECTORS, **ACTIONS}
HIDDEN = "HIDDEN"
MAX_ACTIONS, MAX_TIMEOUT_S = 16, 86_400
_SEALED_AS = "secrets of an action"
_LEVEL_6_OPTIONS = {"file", "exists", "temporary", "ssh_rsa", "mdc", "proxy"}
"""A member that knows only feature level 5 could not run an action that has one of these."""
_CONDITIONS = ("users", "groups", "folders", "names", "min_bytes", "max_bytes", "networks")
_KNOWN_TO = {SCHEDULE: (), "member-down": (), "expiry": ("users", "groups"),
             **dict.fromkeys(("login", "login-refused"), ("users", "groups", "networks"))}
"""The conditions that can hold, for triggers without a file."""


async def changed(before: Spec, given: Spec, vault: Vault, level: int) -> Spec:
    """A line that is given as it is shown keeps its secrets. ValueError with one line."""
    spec = {**DEFAULTS, **before, **given}
    spec |= tidy(USER, {field: spec[field] for field in ("names", "networks")})
    spec |= {field: sorted(set(map(composed, spec[field]))) for field in ("on", "users", "groups", "folders")}
    spec["schedule"] = "" if spec["schedule"] == "none" else " ".join(spec["schedule"].split())
    spec["quarantine"] = "" if spec["quarantine"] == "none" else composed(spec["quarantine"])
    if given.get("schedule") and not spec["on"]:
        spec["on"] = [SCHEDULE]
    if not 0 < len(spec["actions"]) <= MAX_ACTIONS:
        raise ValueError(f"a rule has 1 to {MAX_ACTIONS} actions, like --do 'webhook url=https://example.com/in'")
    if "actions" in given:
        kept = {action["line"]: action for action in before.get("actions", ())}
        spec["actions"] = [kept.get(line) or await _action(line, vault) for line in given["actions"]]
    for name, options in (_parts(action["line"]) for action in spec["actions"] if level < SIXTH):
        if newer := sorted(_LEVEL_6_OPTIONS & options.keys()):
            raise ValueError(f"{name} {newer[0]}=: {not_yet(SIXTH, level)}")
    _check(spec)
    return spec


def opened(action: Spec, vault: Vault | None = None) -> tuple[str, Kind, dict[str, str]]:
    """Its name, kind and all options; the secrets only with a vault. Raises as Vault.open."""
    name, given = _parts(action["line"])
    if vault is not None and action["sealed"]:
        given |= json.loads(vault.open(_SEALED_AS, bytes.fromhex(action["sealed"])))
    return name, KINDS[name], _filled(name, given)


def inputs_of(spec: Spec) -> list[int]:
    """For each action, the step whose result it works on, or 0 for the event's file. Raises ValueError."""
    return inputs.input_steps([(name, options) for name, _, options in map(opened, spec["actions"])])


def warnings_of(spec: Spec, vault: Vault) -> list[str]:
    """Lines about what is valid but probably not meant. None while this member cannot open the rule's secrets."""
    try:
        actions = [opened(action, vault) for action in spec["actions"]]
    except RaftmftError:
        return []
    return [*(f"{name}: {line}" for name, kind, options in actions for line in kind.warnings(options)),
            *inputs.warnings([(name, options) for name, _, options in actions])]


def runs(schedule: str, moment_ms: int, *, back: bool = False) -> int:
    """The next run after a moment, or the last before it; 0 if there is none. ValueError."""
    words = schedule.split()
    try:
        zone = ZoneInfo(words.pop()) if len(words) > 5 and words[-1][0].isalpha() and (
            "/" in words[-1] or words[-1] == "UTC") else UTC
        found = next(CronSim(" ".join(words), datetime.fromtimestamp(moment_ms // 1000, zone), reverse=back), None)
    except (CronSimError, KeyError, ValueError, OSError):
        raise ValueError(f"'{clipped(schedule, 64)}' is no schedule like '30 6 * * mon-fri Europe/Berlin'") from None
    return int(found.timestamp()) * 1000 if found else 0


def _check(spec: Spec) -> None:
    if not spec["on"] or not set(spec["on"]) <= set(TRIGGERS):
        raise ValueError(f"a rule is on some of {', '.join(TRIGGERS)}")
    if (SCHEDULE in spec["on"]) != bool(spec["schedule"]):
        raise ValueError("--on schedule and --schedule go together")
    if spec["schedule"]:
        runs(spec["schedule"], 0)
    if 0 < spec["max_bytes"] < spec["min_bytes"]:
        raise ValueError("the least size is above the largest")
    _check_inspection(spec)
    inputs_of(spec)
    for trigger in spec["on"]:
        for condition in _CONDITIONS:
            if spec[condition] and condition not in _KNOWN_TO.get(trigger, _CONDITIONS):
                raise ValueError(f"no event on {trigger} can meet the condition {condition}; make two rules")
        for name, kind, _ in map(opened, spec["actions"]):
            if kind.needs_file and trigger not in WITH_FILE:
                raise ValueError(f"{name} needs a file, and only {', '.join(WITH_FILE)} have one")


def _check_inspection(spec: Spec) -> None:
    names = {opened(action)[0] for action in spec["actions"]}
    if INSPECT not in spec["on"]:
        if spec["hold"] or spec["quarantine"] or names - ACTIONS.keys():
            raise ValueError("--hold, --quarantine, http and icap are for rules --on inspect")
    elif len(spec["on"]) > 1 or names - INSPECTORS.keys():
        raise ValueError(f"a rule on inspect has no other trigger, and does only {', '.join(INSPECTORS)}; make two")
    elif spec["quarantine"] in spec["folders"]:
        raise ValueError("the quarantine is a folder that the rule guards; give one of its own")


async def _action(line: str, vault: Vault) -> Spec:
    name, given = _parts(line)
    kind, options = KINDS[name], _filled(name, given)
    secrets = {option: value for option, value in given.items() if option in kind.secrets and value}
    try:
        if HIDDEN in secrets.values():
            raise ValueError("give its secrets again when you change it")
        if not 0 < duration_of(options["timeout"]) <= MAX_TIMEOUT_S:
            raise ValueError("timeout is 1s to 1d")
        for option in given.keys() - secrets.keys():
            check_template(given[option])
        kind.check(options)
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from None
    words = [f"{option}={HIDDEN if option in secrets else shlex.quote(value)}" for option, value in given.items()]
    sealed = await vault.seal(_SEALED_AS, json.dumps(secrets).encode()) if secrets else b""
    return {"line": " ".join([name, *words]), "sealed": sealed.hex()}


def _parts(line: str) -> tuple[str, dict[str, str]]:
    try:
        name, *words = shlex.split(line)
        given = dict(word.split("=", 1) for word in words)
    except ValueError:
        raise ValueError("an action is a name and options like to=/:done/; put quotes around blanks") from None
    if name not in KINDS:
        raise ValueError(f"there is no action '{clipped(name, 32)}'; known are {', '.join(KINDS)}")
    if len(given) < len(words):
        raise ValueError(f"{name}: an option is given twice")
    return name, given


def _filled(name: str, given: dict[str, str]) -> dict[str, str]:
    known = {**KINDS[name].options, "file": "", "timeout": f"{KINDS[name].timeout_s}s"}
    if unknown := sorted(given.keys() - known.keys()):
        raise ValueError(f"{name} has no option '{clipped(unknown[0], 32)}'; known are {', '.join(known)}")
    if lacking := [option for option, default in known.items() if default is None and not given.get(option)]:
        raise ValueError(f"{name} needs {lacking[0]}=")
    return {option: given.get(option, default or "") for option, default in known.items()}

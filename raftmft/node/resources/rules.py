"""A rule. Each of its actions is a line like `webhook url=https://example.com/in secret=...`, quoted as in a shell.

node/rules/specs.py turns a rule into the form that the state keeps, with its secrets encrypted.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Annotated, ClassVar, NamedTuple
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError
from pydantic import AfterValidator, Field

from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.rules.triggers import INSPECT, SCHEDULE, TRIGGERS, WITH_FILE
from raftmft.node.actions.base import Kind, check_template
from raftmft.node.actions.inspectors import INSPECTORS
from raftmft.node.actions.kinds import KINDS as ACTIONS
from raftmft.node.resources.common import values
from raftmft.node.resources.common.model import MAX_TEXTS, Fields, Resource
from raftmft.node.resources.common.values import Flag, Size, Text
from raftmft.text.amounts import duration_of
from raftmft.text.display import clipped

KINDS = {**INSPECTORS, **ACTIONS}
MAX_ACTIONS, MAX_TIMEOUT_S = 16, 86_400
MAX_RULE_BYTES = 128 << 10
_CONDITIONS = ("users", "groups", "folders", "names", "min_bytes", "max_bytes", "networks")
_KNOWN_TO = {SCHEDULE: (), "member-down": (), "expiry": ("users", "groups"),
             **dict.fromkeys(("login", "login-refused"), ("users", "groups", "networks"))}
"""The conditions that can hold, for triggers without a file."""


def _schedule(text: str) -> str:
    return "" if text == "none" else " ".join(text.split())


# Unlike in other lists of names, an empty name stays: without it the condition would be empty, and always hold.
_Names = Annotated[list[Text], Field(max_length=MAX_TEXTS),
                   values.from_texts(lambda texts: sorted(set(map(composed, texts))))]


class Rule(Resource):
    """What is done when something happens, and under which conditions."""

    unknown: ClassVar[str] = "a rule has no"

    on: _Names = Field([], description=f"some of {', '.join(TRIGGERS)}")
    enabled: Flag = Field(True, description="whether it makes events")
    users: _Names = Field([], description="only for these users")
    groups: _Names = Field([], description="only for these groups")
    folders: _Names = Field([], description="only for these folders")
    names: values.Patterns = Field("", description="only names like *.csv,!tmp*")
    min_bytes: Size = Field(0, description="only files of at least this size")
    max_bytes: Size = Field(0, description="only files of at most this size")
    networks: values.Networks = Field("", description="only clients from there")
    actions: Annotated[list[Annotated[str, Field(max_length=MAX_RULE_BYTES)]], values.from_texts(list)] = Field(
        [], description="in order, like: webhook url=https://example.com/in")
    schedule: Annotated[str, Field(max_length=256), AfterValidator(_schedule)] = Field(
        "", description="as in cron, like 30 6 * * mon-fri Europe/Berlin")
    attempts: Annotated[int, Field(ge=1, le=10_000), values.READ_WHOLE] = Field(
        100, description="how often an action is tried")
    parallel: Annotated[int, Field(ge=1, le=64), values.READ_WHOLE] = Field(
        8, description="events that each member works on at once")
    note: Text = Field("", description="a line for people")
    hold: Flag = Field(False, description="on inspect: the file is held back, and the client does not wait")
    quarantine: Annotated[Text, AfterValidator(lambda name: "" if name == "none" else composed(name))] = Field(
        "", description="on inspect: the folder for what is refused")


class Action(NamedTuple):
    """The name of an action, and the options that its line gives."""

    name: str
    given: Mapping[str, str]

    @classmethod
    def parse(cls, line: str) -> Action:
        """Raises ValueError."""
        try:
            name, *words = shlex.split(line)
            given = dict(word.split("=", 1) for word in words)
        except ValueError:
            raise ValueError("an action is a name and options like to=/:done/; put quotes around blanks") from None
        if name not in KINDS:
            raise ValueError(f"there is no action '{clipped(name, 32)}'; known are {', '.join(KINDS)}")
        if len(given) < len(words):
            raise ValueError(f"{name}: an option is given twice")
        return cls(name, given)

    @property
    def kind(self) -> Kind:
        """What the action does."""
        return KINDS[self.name]

    @property
    def line(self) -> str:
        """The text that `parse` reads back."""
        return " ".join([self.name, *(f"{option}={shlex.quote(value)}" for option, value in self.given.items())])

    @property
    def secrets(self) -> dict[str, str]:
        """The options that are secret and not empty."""
        return {option: value for option, value in self.given.items() if option in self.kind.secrets and value}

    def changed(self, options: Mapping[str, str]) -> Action:
        """Returns the action with other values for these options."""
        return Action(self.name, {**self.given, **options})

    def options(self) -> dict[str, str]:
        """Returns all options, with their defaults. Raises ValueError if one is unknown or missing."""
        known = {**self.kind.options, "file": "", "timeout": f"{self.kind.timeout_s}s"}
        if unknown := sorted(self.given.keys() - known.keys()):
            raise ValueError(f"{self.name} has no option '{clipped(unknown[0], 32)}'; known are {', '.join(known)}")
        if lacking := [option for option, default in known.items() if default is None and not self.given.get(option)]:
            raise ValueError(f"{self.name} needs {lacking[0]}=")
        return {option: self.given.get(option, default or "") for option, default in known.items()}

    def check(self, *, has_secrets: bool = True) -> None:
        """Raises ValueError. The checks of the action's own kind need the secrets, and are omitted without them."""
        options = self.options()
        try:
            if not 0 < duration_of(options["timeout"]) <= MAX_TIMEOUT_S:
                raise ValueError("timeout is 1s to 1d")
            for option in self.given.keys() - self.secrets.keys():
                check_template(self.given[option])
            if has_secrets:
                self.kind.check(options)
        except ValueError as error:
            raise ValueError(f"{self.name}: {error}") from None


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


def check_rule(spec: Fields, actions: Sequence[Action]) -> None:
    """Raises ValueError unless the complete, canonical fields of a rule and its actions fit together."""
    if not spec["on"] or not set(spec["on"]) <= set(TRIGGERS):
        raise ValueError(f"a rule is on some of {', '.join(TRIGGERS)}")
    if (SCHEDULE in spec["on"]) != bool(spec["schedule"]):
        raise ValueError("--on schedule and --schedule go together")
    if spec["schedule"]:
        runs(spec["schedule"], 0)
    if 0 < spec["max_bytes"] < spec["min_bytes"]:
        raise ValueError("the least size is above the largest")
    _check_inspection(spec, {action.name for action in actions})
    for trigger in spec["on"]:
        for condition in _CONDITIONS:
            if spec[condition] and condition not in _KNOWN_TO.get(trigger, _CONDITIONS):
                raise ValueError(f"no event on {trigger} can meet the condition {condition}; make two rules")
        for action in actions:
            if action.kind.needs_file and trigger not in WITH_FILE:
                raise ValueError(f"{action.name} needs a file, and only {', '.join(WITH_FILE)} have one")


def _check_inspection(spec: Fields, names: set[str]) -> None:
    if INSPECT not in spec["on"]:
        if spec["hold"] or spec["quarantine"] or names - ACTIONS.keys():
            raise ValueError("--hold, --quarantine, http and icap are for rules --on inspect")
    elif len(spec["on"]) > 1 or names - INSPECTORS.keys():
        raise ValueError(f"a rule on inspect has no other trigger, and does only {', '.join(INSPECTORS)}; make two")
    elif spec["quarantine"] in spec["folders"]:
        raise ValueError("the quarantine is a folder that the rule guards; give one of its own")

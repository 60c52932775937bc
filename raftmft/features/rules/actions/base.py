"""The interface of an action: its definition (`ActionKind`), its input (`ActionJob`), and placeholders in its
options.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing, contextmanager
from dataclasses import dataclass, field
from typing import Any, Protocol

from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.file_lists import BATCH_FACTS, SUBDIRECTORY
from raftmft.core.rules.store import FAILURE_FACTS
from raftmft.features.mail.mailer import Mailer
from raftmft.features.rules.actions.formats import dates
from raftmft.features.rules.actions.forms import Form
from raftmft.features.transfers.service import Transfers
from raftmft.immutable import immutable
from raftmft.node.config.common.spelling import flag_of
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.display import clipped
from raftmft.text.placeholders import meaning_of

Options = Mapping[str, str]
Facts = Mapping[str, Any]
File = tuple[Facts, Callable[[], AsyncGenerator[bytes]]]
PLACEHOLDERS = (
    "event",
    "key",
    "rule",
    "time",
    "date",
    "index",
    "user",
    "address",
    "member",
    "folder",
    "path",
    "file",
    "name",
    "stem",
    "before",
    "size",
    "digest",
    "detail",
    "protocol",
    "sent_name",
    *FAILURE_FACTS,
    *BATCH_FACTS,
)
"""The facts of an event. `index` and `size` are integers. The others are strings, empty if they do not apply."""
TEST_EVENT = "test"
"""The fact `event` of a job that tests an action."""
DERIVED_PLACEHOLDER = re.compile(rf"\{{\{{\s*(ext|{dates.PATTERN})\s*\}}\}}")
"""These are computed from `name` and `time`. They are not facts, so default bodies and environments omit them."""
_PLACEHOLDER = re.compile(rf"\{{\{{\s*(\w+|{dates.PATTERN})\s*\}}\}}")
_DOT_AND_EXTENSION = re.compile(r"(?<=[^/])\.\{\{\s*ext\s*\}\}")


class UnknownHostKey(Failed):
    """A test has reached an SSH server whose host key, with this `fingerprint`, is not pinned."""

    def __init__(self, text: str, fingerprint: str) -> None:
        super().__init__(text)
        self.fingerprint = fingerprint


class Invalid(ValueError):
    """A ValueError that names its cause: a `field` of the rule, or with a `step` (from 1) an option of that action."""

    def __init__(self, text: str, field: str = "", step: int = 0) -> None:
        super().__init__(text)
        self.field = field
        self.step = step


@contextmanager
def about(option: str) -> Iterator[None]:
    """Attributes a ValueError of the block to an option, unless the error already names its cause."""
    try:
        yield
    except Invalid:
        raise
    except ValueError as error:
        raise Invalid(str(error), option) from None


async def _discard_progress(_text: str) -> None:
    pass


async def _no_endpoint(_name: str) -> Endpoint:
    raise Failed("this kind of action cannot use a connection", final=True)


def _discard_answer(_text: str) -> None:
    pass


def _no_destination(_options: Options, _facts: Facts) -> str:
    return ""


def _no_warnings(_options: Options) -> list[str]:
    return []


class ActionQueue(Protocol):
    """The events that wait for a running action, and will then perform the same one."""

    def jobs(self, running: ActionJob, limit: int) -> Iterator[ActionJob]:
        """Yields the next ones in their order. They differ in key, facts, content, and progress."""

    async def save_progress(self, texts: Mapping[str, str]) -> set[str]:
        """Commits the first progress of jobs by their keys, and returns those that had none. Raises RaftmftError."""


@immutable
class ActionJob:
    """The input of one attempt at one action.

    `key` is the same in all attempts. `content` reads the action's input file. `write(path, content)` publishes a file
    at "/USER/path" or "/:FOLDER/path"; an action may call it once, as its last step. Publishing ends the attempt, so
    such an action passes its answer to `set_answer` before its content ends.

    `save_progress(text)` commits up to 16,000 characters to the replicated state, or raises RaftmftError. Later
    attempts at this action get them as `progress`, on any member and also after `event retry`.

    `endpoint(name)` returns a connection as it is now, with its secrets and checked addresses, or raises Failed.

    An action calls `connected()` once it has reached its destination and logged in. Any later failure may be due to
    this event alone. If it calls `progressed()`, a long silence after that call appears in the status.
    """

    key: str
    facts: Facts
    machine: Machine
    settings: Settings
    content: Callable[[], AsyncGenerator[bytes]]
    write: Callable[[str, AsyncIterator[bytes]], Awaitable[None]]
    progress: str = ""
    save_progress: Callable[[str], Awaitable[None]] = _discard_progress
    set_answer: Callable[[str], None] = _discard_answer
    transfers: Transfers | None = None
    endpoint: Callable[[str], Awaitable[Endpoint]] = _no_endpoint
    mailer: Mailer | None = None
    listed: Callable[[], AsyncGenerator[File]] | None = None

    async def files(self) -> AsyncGenerator[File]:
        """Yields the facts and the content of each input file, except for a batch's marker."""
        if self.listed is None:
            yield self.facts, self.content
            return
        async with aclosing(self.listed()) as files:
            async for file in files:
                yield file

    connected: Callable[[], None] = lambda: None
    progressed: Callable[[], None] = lambda: None
    queue: ActionQueue | None = None


@dataclass(frozen=True, slots=True)
class ActionKind:
    """The definition of a kind of action, which a rule writes as `NAME option=value ...`.

    - `options` maps each option to its default, or to None if it is required. Every kind also has the option `timeout`,
      after which `perform` is cancelled.
    - `check` validates the options when a rule is set, and raises a one-line `Invalid` that names the option.
    - `describe` returns what the action would do, without doing it.
    - `perform` does it, and returns the receiver's answer as one line, such as "HTTP 200 OK".
    - `destination` returns the words that follow the action's name in the audit log, such as "to example.com". Viewers
      read that log, so they must not include the path of a URL or the arguments of a program.
    - `secrets` names the options that are stored encrypted and never shown.
    - `warnings` returns lines for an administrator who sets an action that is valid but probably not what was meant.
    - `mistakes` yields an error for each given option that works, but cannot be meant. Stored actions keep running.
    - `form` describes the action and each of its options for the rule editor.
    - `test` tries the options with a sample job, as `form.test` announces. It returns the receiver's answer or what was
      checked, and raises Failed. Without it, a test calls `perform`.
    - `replaced_by` maps an option to another one that can be given instead. It is then neither required nor allowed.
    - `private_to` names a private result, if the default of `to` does not.
    """

    options: Mapping[str, str | None]
    check: Callable[[Options], object]
    describe: Callable[[Options, Facts], str]
    perform: Callable[[Options, ActionJob], Awaitable[str | None]] | None
    secrets: tuple[str, ...] = ()
    timeout_s: int = 30
    needs_file: bool = False
    warnings: Callable[[Options], list[str]] = _no_warnings
    mistakes: Callable[[Options], Iterable[Invalid]] = lambda _: ()
    form: Form | None = None
    test: Callable[[Options, ActionJob], Awaitable[str]] | None = None
    destination: Callable[[Options, Facts], str] = _no_destination
    replaced_by: Mapping[str, str] = field(default_factory=dict)
    private_to: str = ""


def fill(template: str, facts: Facts, quote: Callable[[str], str]) -> str:
    """Replaces each {{name}} with its fact, escaped by `quote`. Placeholders inside a fact are not expanded.

    If the file has no extension, {{ext}} is omitted together with the dot before it. Raises Failed.
    """
    stem, _, suffix = facts.get("name", "").rpartition(".")
    values = {**facts, "ext": suffix if stem else ""}

    def value_of(match: re.Match[str]) -> str:
        return quote(dates.formatted(match[1], facts["time"]) if "@" in match[1] else str(values[match[1]]))

    parts = [template] if values["ext"] else _DOT_AND_EXTENSION.split(template)
    return "".join(_PLACEHOLDER.sub(value_of, part) for part in parts)


def split_words(template: str) -> list[str]:
    """Splits a template as a shell does, but never inside a placeholder. Raises ValueError."""
    space = "\ud800"  # a lone surrogate, which is not valid in an argument
    joined = _PLACEHOLDER.sub(lambda match: "{{" + match[1].replace(" ", space) + "}}", template)
    return [word.replace(space, " ") for word in shlex.split(joined)]


def with_file_name(template: str, facts: Facts) -> str:
    """Completes a target that ends with a slash, or is just the name. A file of a list keeps its subdirectory."""
    if not template.endswith("/") and template != "{{name}}":
        return template
    return template.removesuffix("{{name}}") + "{{subdirectory}}/" * bool(facts.get(SUBDIRECTORY)) + "{{name}}"


def before_placeholders(template: str) -> str:
    """Returns the part of a template that is the same for all events."""
    return _PLACEHOLDER.split(template, 1)[0]


def without_placeholders(template: str) -> str:
    """Returns a template with a dash in place of each placeholder."""
    return _PLACEHOLDER.sub("-", template)


def check_template(template: str) -> None:
    """Raises ValueError if the template contains an unknown placeholder."""
    for name in _PLACEHOLDER.findall(DERIVED_PLACEHOLDER.sub("-", template)):
        if name not in PLACEHOLDERS:
            meaning = meaning_of(name)
            advice = "write {{" + meaning + "}}" if meaning else f"use one of {', '.join(PLACEHOLDERS)}, ext"
            raise ValueError(f"unknown placeholder '{clipped(name, 32)}'; {advice}")


def is_yes(options: Options, name: str) -> bool:
    """Returns a boolean option. Raises ValueError."""
    try:
        return flag_of(options[name])
    except ValueError:
        raise Invalid(f"{name} must be yes or no", name) from None

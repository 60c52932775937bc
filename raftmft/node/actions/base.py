"""What an action is, and what it is given."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.node.host.settings import Settings
from raftmft.node.resources.common.spelling import flag_of
from raftmft.text.display import clipped

Options = Mapping[str, str]
Facts = Mapping[str, Any]
PLACEHOLDERS = ("event", "key", "rule", "time", "date", "index", "user", "address", "member", "folder", "path", "file",
                "name", "stem", "before", "size", "digest", "detail")
"""The facts of an event. Each is text, "" where it says nothing, but for the numbers `index` and `size`."""
_PLACEHOLDER = re.compile(r"\{\{\s*(\w+)\s*\}\}")


class Failed(Exception):
    """One line without secrets. The action is tried again later, unless that cannot help (`final`). The next attempt
    comes no sooner than `retry_after_s` seconds from now, up to a day.
    """

    def __init__(self, text: str, *, final: bool = False, retry_after_s: float = 0) -> None:
        super().__init__(text)
        self.final, self.retry_after_s = final, retry_after_s


async def _discard_progress(_text: str) -> None:
    pass


def _no_warnings(_options: Options) -> list[str]:
    return []


@dataclass(frozen=True, slots=True)
class Job:
    """One attempt at one action. `key` is the same in all attempts. `content` reads the action's input file;
    `write(path, content)` publishes a file at "/USER/path" or "/:FOLDER/path", once, as the action's end.

    `save_progress(text)` commits up to 16,000 characters to the replicated state, or raises RaftmftError. Later
    attempts at this action get them as `progress`, on any member and also after `event retry`. Below feature level 6
    nothing is saved.
    """

    key: str
    facts: Facts
    machine: Machine
    settings: Settings
    content: Callable[[], AsyncGenerator[bytes, None]]
    write: Callable[[str, AsyncIterator[bytes]], Awaitable[None]]
    progress: str = ""
    save_progress: Callable[[str], Awaitable[None]] = _discard_progress


@dataclass(frozen=True, slots=True)
class Kind:
    """An action is written `NAME option=value ...`. `options`: each with its default, None if it must be given; all
    kinds also have `timeout`, after which `perform` is cancelled. `secrets` are sealed and never shown. `check` raises
    ValueError with one line when a rule is set. `describe` says what would be done, and does nothing. `warnings`
    returns lines for the administrator who sets an action that is valid but probably not what was meant. `expands`:
    the sender of the file decides how large the result is, so the sender's maximum upload size applies to it.
    """

    options: Mapping[str, str | None]
    check: Callable[[Options], object]
    describe: Callable[[Options, Facts], str]
    perform: Callable[[Options, Job], Awaitable[None]] | None
    secrets: tuple[str, ...] = ()
    timeout_s: int = 30
    needs_file: bool = False
    warnings: Callable[[Options], list[str]] = _no_warnings
    expands: bool = False


def fill(template: str, facts: Facts, quote: Callable[[str], str]) -> str:
    """Each {{name}} becomes its fact, quoted for where it lands. In one pass: what a fact holds is never looked at."""
    return _PLACEHOLDER.sub(lambda match: quote(str(facts[match[1]])), template)


def check_template(template: str) -> None:
    """ValueError if it names a fact that no event has."""
    for name in _PLACEHOLDER.findall(template):
        if name not in PLACEHOLDERS:
            raise ValueError(f"unknown placeholder '{clipped(name, 32)}'; use one of {', '.join(PLACEHOLDERS)}")


def is_yes(options: Options, name: str) -> bool:
    """Returns a boolean option. Raises ValueError."""
    try:
        return flag_of(options[name])
    except ValueError:
        raise ValueError(f"{name} must be yes or no") from None

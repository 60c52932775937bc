"""Reads the input of commands: option values, files, and secrets from standard input or a prompt."""

from __future__ import annotations

import os
import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import click

from raftmft.cli.common.output import size_text
from raftmft.errors import ConfigError
from raftmft.text.addresses import network_text, networks_text
from raftmft.text.amounts import duration_of, moment_of, size_of
from raftmft.text.encodings import line_of, text_of_bytes

MAX_BYTES = 1 << 62
MAX_TEXT_BYTES = 1 << 20
MAX_PASSWORD_BYTES = 1 << 16
MAX_DAYS = 3660
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]")
LAST_SECOND = timedelta(days=1, seconds=-1)
WHOLE_DAY = timedelta(days=1)


class ParsedType(click.ParamType, ABC):
    """A parameter type that parses text with `read`. The text of its ValueError is shown to the user."""

    name = "text"

    @abstractmethod
    def read(self, text: str) -> Any:
        """Returns the parsed value. Raises ValueError."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Returns the parsed value, or raises a usage error."""
        if not isinstance(value, str):
            return value
        try:
            return self.read(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Size(ParsedType):
    """A size like 50GiB, 500 MB, 1,5T or 1048576, in bytes."""

    name = "size"

    def read(self, text: str) -> int:
        """Returns the size in bytes."""
        size = size_of(text)
        if size > MAX_BYTES:
            raise ValueError(f"{text[:40]!r} is larger than the maximum size of {size_text(MAX_BYTES)}")
        return size


class Percent(ParsedType):
    """A share like 10%, 10 or all, in whole percent."""

    name = "percent"

    def read(self, text: str) -> int:
        """Returns the percentage."""
        match = re.fullmatch(r"([0-9]{1,3}) ?%?", "100" if text.strip().lower() == "all" else text.strip())
        if match is None or int(match[1]) > 100:
            raise ValueError(f"{text[:40]!r} is not a whole percentage; give 0% to 100%")
        return int(match[1])


class Duration(ParsedType):
    """A duration like 90s, 30 min, 1h30m, 7d or 2w, between `least` seconds and `days` days."""

    name = "duration"

    def __init__(self, days: int = MAX_DAYS, least: int = 1) -> None:
        self._days = days
        self._least = least

    def read(self, text: str) -> int:
        """Returns the duration in seconds."""
        seconds = duration_of(text)
        if not self._least <= seconds <= self._days * 86_400:
            raise ValueError(f"{text[:40]!r} is out of range: give {self._least}s to {self._days}d")
        return seconds


class DurationOrNone(ParsedType):
    """A duration in seconds, or 0 for "none"."""

    name = "duration"

    def read(self, text: str) -> int:
        """Returns the duration in seconds."""
        return 0 if text.strip().lower() in ("none", "0") else duration_of(text)


class Moment(ParsedType):
    """A point in time like 2027-03-01, 01.03.2027 18:00 or 30d, converted for the admin API.

    `day` is added to a date that has no time of day. With `back`, a duration counts into the past.
    """

    name = "time"

    def __init__(self, day: timedelta = timedelta(0), *, back: bool = False) -> None:
        self._day = day
        self._back = back

    def read(self, text: str) -> str:
        """Returns the time in ISO 8601."""
        return moment_of(text, datetime.now(timezone.utc), day=self._day, back=self._back).isoformat()


class Networks(ParsedType):
    """One or more addresses or networks. An empty value is rejected, because it would remove a restriction."""

    name = "networks"

    def __init__(self, tidy: Callable[[str], str] = networks_text) -> None:
        self._tidy = tidy

    def read(self, text: str) -> str:
        """Returns the networks in the form of the admin API."""
        if not (tidy := self._tidy(text)):
            raise ValueError("the value is empty; give addresses or networks such as 192.0.2.0/24, or omit the option")
        return tidy


NETWORK = Networks(network_text)


def combined(*options: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Returns one decorator that adds all of these options to a command, in this order."""

    def decorate(command: Any) -> Any:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


@contextmanager
def as_usage_error(kind: type[Exception], prefix: str = "") -> Iterator[None]:
    """Turns an error of this kind into a usage error with the same text."""
    try:
        yield
    except kind as error:
        raise click.UsageError(f"{prefix}{error}") from None


def is_interactive() -> bool:
    """Whether a person can answer a prompt."""
    return sys.stdin is not None and sys.stdin.isatty()


def variable(*names: str) -> str:
    """Returns the value of the first of these environment variables that is not empty, or ""."""
    return next((value for name in names if (value := os.environ.get(name, "").strip())), "")


def read_bytes(file: str, what: str = "", *, most_bytes: int = MAX_TEXT_BYTES) -> bytes:
    """Returns the content of a file, or of standard input for "-". `what` describes the file in a ConfigError."""
    name = f"{what} {file}".strip()
    try:
        with click.open_file(file, "rb") as source:
            data: bytes = source.read(most_bytes + 1)
    except OSError as error:
        raise ConfigError(f"{name} cannot be read: {error.strerror}") from None
    if len(data) > most_bytes:
        raise ConfigError(f"{name}: the file is too long")
    return data


def read_text(file: str, what: str = "", *, most_bytes: int = MAX_TEXT_BYTES) -> str:
    """Like `read_bytes`, but decodes the text."""
    try:
        return text_of_bytes(read_bytes(file, what, most_bytes=most_bytes))
    except ValueError as error:
        raise ConfigError(f"{what} {file}: {error}".strip()) from None


def public_keys(file: str) -> list[str]:
    """Returns the public keys in a file of any common format as OpenSSH lines, at least one. "-" is standard input."""
    from raftmft.node.keys.publickeys import read_public_keys

    with as_usage_error(ValueError, f"{file}: "):
        return read_public_keys(read_text(file))


def public_key(file: str) -> str:
    """Returns the only public key in a file."""
    keys = public_keys(file)
    if len(keys) > 1:
        raise click.UsageError(f"{file} contains {len(keys)} public keys; give a file with exactly one.")
    return keys[0]


def new_password() -> str:
    """Reads a password from standard input as one line. On a terminal, prompts for it twice without echo."""
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt="Repeat password", err=True))
    with as_usage_error(ValueError, "the password from standard input: "):
        password = line_of(text_of_bytes(sys.stdin.buffer.read(MAX_PASSWORD_BYTES)))
    if not password:
        raise click.UsageError("the password from standard input is empty.")
    if _CONTROL.search(password):
        raise click.UsageError("the password from standard input contains control characters, which cannot be typed.")
    _tell_of_blanks("password", password)
    return password


def passphrase(file: str, *, least: int | None = None, new: bool = False, prompt: str = "Passphrase") -> str:
    """Reads a passphrase from a file that only its owner can read, or from standard input for "-".

    On a terminal, "-" prompts for it without echo, and twice if it is `new`.
    """
    from raftmft.cluster.keyexport import LEAST_PASSPHRASE_CHARS, checked_passphrase, read_passphrase

    least = LEAST_PASSPHRASE_CHARS if least is None else least
    if file != "-":
        secret = read_passphrase(Path(file), least)
        if new:
            _tell_of_blanks("passphrase", secret)
        return secret
    if sys.stdin.isatty():
        repeat = "Repeat passphrase" if new else False
        typed = click.prompt(prompt, hide_input=True, confirmation_prompt=repeat, err=True).encode()
    else:
        typed = sys.stdin.buffer.read(MAX_PASSWORD_BYTES)
    return checked_passphrase(typed, "standard input", least)


def _tell_of_blanks(what: str, secret: str) -> None:
    if secret != secret.strip():
        click.echo(f"the {what} begins or ends with a space, which counts as part of it", err=True)


def as_text(path: str) -> str:
    """Returns an argument in the form in which the audit log writes paths."""
    return path.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")


any_holder_option = click.option(
    "--any-holder",
    is_flag=True,
    callback=lambda _context, _option, is_set: "true" if is_set else None,
    help="Match --user as it was recorded, whichever account had that name, instead of following today's account.",
)
"""Its value is that of the query parameter, which is omitted unless it is set."""

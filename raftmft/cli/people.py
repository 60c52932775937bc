"""What people give to commands, as they have it: values, files, and what stands on standard input or is typed.

Values are read by text/amounts.py and text/addresses.py, texts by text/encodings.py.
"""

from __future__ import annotations

import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import click

from raftmft.cli.output import size_text
from raftmft.errors import ConfigError
from raftmft.text.addresses import network_text, networks_text
from raftmft.text.amounts import duration_of, moment_of, size_of
from raftmft.text.encodings import line_of, text_of_bytes

MAX_BYTES = 1 << 62
MAX_TEXT_BYTES = 1 << 20
MAX_PASSWORD_BYTES = 1 << 16
MAX_DAYS = 3660
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
LAST_SECOND, WHOLE_DAY = timedelta(days=1, seconds=-1), timedelta(days=1)


class Read(click.ParamType, ABC):
    """A value that a function reads out of a text. Its ValueError is the line that a user gets."""

    name = "text"

    @abstractmethod
    def read(self, text: str) -> Any:
        """The value."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """The value, or a usage error."""
        if not isinstance(value, str):
            return value
        try:
            return self.read(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Size(Read):
    """A size like 50GiB, 500 MB, 1,5T or 1048576, in bytes."""

    name = "size"

    def read(self, text: str) -> int:
        """Bytes."""
        size = size_of(text)
        if size > MAX_BYTES:
            raise ValueError(f"{text[:40]!r} is more than the {size_text(MAX_BYTES)} that a size may be")
        return size


class Duration(Read):
    """A time like 90s, 30 min, 1h30m, 7d or 2w, in seconds: from `least` on, and at most `days`."""

    name = "duration"

    def __init__(self, days: int = MAX_DAYS, least: int = 1) -> None:
        self._days, self._least = days, least

    def read(self, text: str) -> int:
        """Seconds."""
        seconds = duration_of(text)
        if not self._least <= seconds <= self._days * 86_400:
            raise ValueError(f"{text[:40]!r} is out of range: give {self._least}s to {self._days}d")
        return seconds


class Moment(Read):
    """A time like 2027-03-01, 01.03.2027 18:00 or 30d, as the admin API takes it. `day`: what of a day without an hour
    counts; `back`: a duration leads into the past.
    """

    name = "time"

    def __init__(self, day: timedelta = timedelta(0), *, back: bool = False) -> None:
        self._day, self._back = day, back

    def read(self, text: str) -> str:
        """ISO 8601."""
        return moment_of(text, datetime.now(timezone.utc), day=self._day, back=self._back).isoformat()


class Networks(Read):
    """Addresses and networks, one or a list. Nothing is no list: it would lift a limit."""

    name = "networks"

    def __init__(self, tidy: Callable[[str], str] = networks_text) -> None:
        self._tidy = tidy

    def read(self, text: str) -> str:
        """As the admin API takes them."""
        if not (tidy := self._tidy(text)):
            raise ValueError("it is empty; give addresses or networks like 192.0.2.0/24, or leave the option out")
        return tidy


NETWORK = Networks(network_text)


def read_bytes(file: str, what: str = "", *, most_bytes: int = MAX_TEXT_BYTES) -> bytes:
    """What is in a file, "-" for standard input. `what` names it in a ConfigError."""
    name = f"{what} {file}".strip()
    try:
        with click.open_file(file, "rb") as source:
            data: bytes = source.read(most_bytes + 1)
    except OSError as error:
        raise ConfigError(f"{name} cannot be read: {error.strerror}") from None
    if len(data) > most_bytes:
        raise ConfigError(f"{name}: it is too long")
    return data


def read_text(file: str, what: str = "", *, other: str | None = None, most_bytes: int = MAX_TEXT_BYTES) -> str:
    """The same as text; `other` as in text/encodings.py."""
    try:
        return text_of_bytes(read_bytes(file, what, most_bytes=most_bytes), other=other)
    except ValueError as error:
        raise ConfigError(f"{what} {file}: {error}".strip()) from None


def public_keys(file: str) -> list[str]:
    """The OpenSSH lines of the public keys in a file of any usual form, "-" for standard input; at least one."""
    from raftmft.node.keys.publickeys import read_public_keys

    try:
        return read_public_keys(read_text(file, other="cp1252"))
    except ValueError as error:
        raise click.UsageError(f"{file}: {error}") from None


def public_key(file: str) -> str:
    """The only one in a file."""
    keys = public_keys(file)
    if len(keys) > 1:
        raise click.UsageError(f"{file} holds {len(keys)} public keys; give a file with one.")
    return keys[0]


def new_password() -> str:
    """A password out of standard input: its one line. On a terminal it is typed, unseen and twice."""
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt="The same again", err=True))
    try:
        password = line_of(text_of_bytes(sys.stdin.buffer.read(MAX_PASSWORD_BYTES)))
    except ValueError as error:
        raise click.UsageError(f"the password from standard input: {error}") from None
    if not password:
        raise click.UsageError("the password from standard input is empty.")
    if _CONTROL.search(password):
        raise click.UsageError("the password from standard input has control characters, which nobody can type.")
    _tell_of_blanks("password", password)
    return password


def passphrase(file: str, *, least: int | None = None, new: bool = False) -> str:
    """The passphrase in a file that only its owner can read, or with "-" out of standard input. On a terminal it is
    typed, unseen, and twice if it is `new`.
    """
    from raftmft.cluster.keyexport import LEAST_PASSPHRASE_CHARS, checked_passphrase, read_passphrase

    least = LEAST_PASSPHRASE_CHARS if least is None else least
    if file != "-":
        secret = read_passphrase(Path(file), least)
        if new:
            _tell_of_blanks("passphrase", secret)
        return secret
    typed = click.prompt("Passphrase", hide_input=True, confirmation_prompt="The same again" if new else False, err=True
                         ).encode() if sys.stdin.isatty() else sys.stdin.buffer.read(MAX_PASSWORD_BYTES)
    return checked_passphrase(typed, "standard input", least)


def _tell_of_blanks(what: str, secret: str) -> None:
    if secret != secret.strip():
        click.echo(f"the {what} begins or ends with a blank, which is a part of it", err=True)

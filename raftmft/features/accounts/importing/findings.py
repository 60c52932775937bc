"""What a reader found, and what must be reported about it.

There are three levels. A *mistake* in the file stops the import. A restriction of the old server that has no equivalent
here *holds* its user, who is imported disabled. A *remark* reports any other difference. None of their texts may quote
a password, a hash, or a value that could be one.
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from pydantic import TypeAdapter

from raftmft.core.identity.access.fields import DEFAULTS, DISPLAY_NAME, EMAIL, USER
from raftmft.core.identity.credentials.key_restrictions import parse_limits, split_options
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.state import Refuse
from raftmft.errors import ConfigError
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.tenants import User
from raftmft.node.keys import hashes
from raftmft.text.display import clipped, counted, one_line
from raftmft.text.display_names import display_name_of
from raftmft.text.mail_addresses import address_of

MAX_FILE_BYTES = 64 << 20
MAX_MISTAKES_SHOWN = 20
MAX_NOTE_CHARS = 200
DAY_S = 86_400
LAST_TIME_S = 253_370_678_400
"""The last day of the year 9998."""
PASSWORD_FIELDS = {"password_hash", "must_change_password"}

Fields = dict[str, Any]
AS_DISABLED = "imported as disabled"
"""Marks a remark that does not apply to an enabled user. The CLI of any version sends it, so it cannot be reworded."""


@dataclass(slots=True)
class Account:
    """A user to import. `where` is the file and line. `password` is in plain text and still has to be hashed.

    `reasons` has "disabled" if the source disabled the user, and each restriction that holds it. `unread` has the
    fields that could not be read completely. `protocols` are those that the source is known to allow.
    """

    name: str
    where: str
    fields: Fields = field(default_factory=dict, repr=False)
    password: str = field(default="", repr=False)
    keys: dict[str, str] = field(default_factory=dict)
    remarks: list[str] = field(default_factory=list)
    ignored: frozenset[str] = frozenset()
    reasons: list[str] = field(default_factory=list)
    unread: set[str] = field(default_factory=set)
    protocols: tuple[str, ...] = ()
    salt: str = ""
    password_problem: str = ""

    def disable(self, reason: str = "disabled") -> None:
        """Imports the user as disabled."""
        self.fields["enabled"] = False
        self.reasons = sorted({*self.reasons, reason})

    def remark(self, text: str, where: str = "") -> None:
        """Adds a remark about this user."""
        self.remarks.append(one_line(f"{where or self.where}: {self.name}: {text}"))

    def hold(self, what: str, text: str, where: str = "") -> None:
        """Disables the user for a restriction that cannot be carried over, unless `what` is to be ignored."""
        if what.casefold() not in self.ignored:
            self.disable(what)
            self.remark(f"{AS_DISABLED}: {text}; use --ignore {what} to import without this restriction", where)

    def take_hash(self, stored: str, where: str = "") -> None:
        """Imports the old server's password hash, if it is usable."""
        if problem := hashes.problem_of(stored):
            self.remark(f"imported without a password: {problem}", where)
        else:
            self.fields["password_hash"] = stored

    def take_start(self, path: str) -> None:
        """Imports the start directory, if it is usable."""
        path = posixpath.normpath("/" + path.lstrip("/"))
        try:
            self.fields.update(User.read({"start_directory": path}) if path != "/" else {})
        except ValueError as error:
            self.remark(f"sessions begin in /: {error}")

    def take_name(self, text: str) -> None:
        """Imports the display name."""
        self.fields[DISPLAY_NAME] = display_name_of(text)

    def take_address(self, text: str) -> None:
        """Imports the email address. A second or unusable one is added to the note."""
        if not text.strip():
            return
        if EMAIL not in self.fields:
            try:
                self.fields[EMAIL] = address_of(text)
                return
            except ValueError:
                self.remark("the email address is not one address like name@example.org, and is kept only in the note")
        self.add_note(text)

    def add_note(self, *texts: str) -> None:
        """Appends to the note."""
        self.fields["note"] = note_of(self.fields.get("note", ""), *texts)

    def take_key(self, line: str, where: str = "") -> None:
        """Imports a line of authorized_keys, if it is usable. A key is never imported without its options."""
        options, key = split_options(line)
        try:
            key, fingerprint = parse_key(" ".join(key.split()))
        except Refuse as refusal:
            self.remark(f"a key is left out: {refusal.rejection.text}", where)
            return
        try:
            parse_limits(options)
        except Refuse:  # its text may quote a forced command, including secret arguments
            self.remark(f"the key {fingerprint} is left out because of its options", where)
            self.hold(
                "key-options",
                "the only key options that can be carried over are from (without host names), "
                'expiry-time, restrict and its parts, and command="internal-sftp"',
                where,
            )
            return
        if split_options(self.keys.setdefault(fingerprint, f"{options} {key}".strip()))[0] != options:
            self.remark(f"the key {fingerprint} appears twice; the options of the first entry apply", where)


@dataclass(slots=True)
class Findings:
    """Everything that was read from a file.

    `ignored` has the columns and restrictions given with --ignore, in lower case. `owners` maps a folder to the users
    whose private files it contains. `is_table` is true for a CSV file. `file` is its format and location, `unread` has
    the fields of users that it says nothing about, and `left_out` the users that an option has excluded.
    """

    now: datetime
    ignored: frozenset[str] = frozenset()
    users: dict[str, Account] = field(default_factory=dict)
    groups: dict[str, Fields] = field(default_factory=dict)
    folders: dict[str, Fields] = field(default_factory=dict)
    owners: dict[str, set[str]] = field(default_factory=dict)
    remarks: list[str] = field(default_factory=list)
    mistakes: list[str] = field(default_factory=list)
    is_table: bool = False
    file: str = "csv -"
    unread: set[str] = field(default_factory=set)
    left_out: set[str] = field(default_factory=set)

    def provides(self, form: str, file: str, fields: Iterable[str], with_passwords: bool) -> None:
        """Records the file's format, and the fields of users that it determines."""
        self.file = f"{form} {file}"
        self.unread = (DEFAULTS[USER].keys() - fields) | (set() if with_passwords else PASSWORD_FIELDS)

    @contextmanager
    def at(self, where: str) -> Iterator[None]:
        """Records a ValueError in the block as a mistake at `where`. Reading continues, so that all are reported."""
        try:
            yield
        except ValueError as error:
            self.mistakes.append(one_line(f"{where}: {error}"))

    @contextmanager
    def user(self, name: str, where: str) -> Iterator[Account]:
        """Yields a new account to fill in, and normalizes its fields afterward. Raises ValueError."""
        name = new_name("user", name)
        if name in self.users:
            raise ValueError(f"the user {name} is also at {self.users[name].where}; keep one of them")
        account = self.users[name] = Account(name, where, ignored=self.ignored)
        yield account
        given = {**account.fields, "keys": list(account.keys.values())}
        account.fields = User.read({key: value for key, value in given.items() if value or key == "enabled"})
        for group in account.fields.get("groups", ()):
            self.groups.setdefault(group, {})
        if not (account.password or account.keys or account.fields.get("password_hash")):
            account.remark("has neither a password nor a key")

    def check(self) -> None:
        """Raises ConfigError with one line per mistake, if there are any."""
        if self.mistakes:
            shown = self.mistakes[:MAX_MISTAKES_SHOWN]
            more = len(self.mistakes) - MAX_MISTAKES_SHOWN
            raise ConfigError("\n".join([*shown, f"and {counted(more, 'more mistake')}"] if more > 0 else shown))

    def for_request(self) -> Fields:
        """Returns the findings as JSON values, without plaintext passwords."""
        omitted: Any = {"now": True, "users": {"__all__": {"password", "keys", "ignored"}}}
        values = TypeAdapter(Findings).dump_python(self, mode="json", exclude=omitted, exclude_defaults=True)
        # Remarks quote the names of files, which need not be UTF-8.
        return dict(json.loads(json.dumps(values, ensure_ascii=False).encode(errors="replace")))

    def document(self) -> dict[str, dict[str, Fields]]:
        """Returns the findings as a document for `apply`."""
        return {
            "users": {name: account.fields for name, account in self.users.items()},
            "groups": self.groups,
            "folders": self.folders,
        }


def note_of(*parts: str) -> str:
    """Joins the non-empty parts into one short line."""
    return clipped(composed(", ".join(" ".join(part.split()) for part in parts if part.strip())), MAX_NOTE_CHARS)


def expiry_of(time_s: float) -> str:
    """Returns the value for `expires`. It is never time 0, which means no expiry."""
    return datetime.fromtimestamp(min(max(int(time_s), DAY_S), LAST_TIME_S), UTC).isoformat()

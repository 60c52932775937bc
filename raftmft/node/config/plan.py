"""A plan: the steps that lead from the stored configuration to a document, and their descriptions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from raftmft.core.command import Command
from raftmft.core.identity.access.fields import Change, Fields, told
from raftmft.core.identity.credentials.key_restrictions import parse_key_line
from raftmft.node.config.common.references import SecretReference, Values
from raftmft.node.config.keyring import Keyring
from raftmft.node.config.stored import StoredConfig
from raftmft.text.display import clipped, one_line

Step = Change | Command
_ALWAYS_EXPORTED = {"options", "folders", "groups", "directories", "users", "user_cas", "bans", "rules"}


class Phase(Enum):
    """The order of the steps. A plan takes several log entries, so protections come before the access that they guard,
    and are removed after it.
    """

    FOLDERS = auto()
    OPTIONS = auto()
    CONNECTIONS = auto()
    PROTECTIONS = auto()
    """Bans, retention policies, rules, second factors of existing users."""
    GROUPS = auto()
    AUTHORITIES = auto()
    USERS = auto()
    NEW_USERS_PROTECTIONS = auto()
    """Second factors and retention policies of users who were added disabled, because these need the user to exist."""
    ENABLING = auto()
    DIRECTORIES = auto()
    PROVIDER = auto()
    DEPENDENTS = auto()
    """What needs its users and folders to exist, such as expectations and pull jobs, in the order of the features."""
    REMOVED_TENANTS = auto()
    REMOVED_PROTECTIONS = auto()
    REMOVED_CONNECTIONS = auto()
    REMOVED_AS2_PROFILES = auto()
    LAST_OPTIONS = auto()
    """Options that are checked against the users as they are in the end."""


@dataclass
class ConfigPlan:
    """An apply request, and the result of planning it so far.

    Planning raises ValueError with one line that says where the error is. `prune` removes resources that a section of
    the document does not list, and `only_new` leaves existing resources unchanged.
    """

    stored: StoredConfig
    keyring: Keyring
    document: Fields
    secrets: Values
    actor: str
    now_ms: int
    prune: bool = False
    only_new: bool = False

    changes: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)
    """The data that the plan destroys, and the protections that it ends."""
    names: dict[str, set[str]] = field(default_factory=dict)
    kept: dict[str, Container[str]] = field(default_factory=dict)
    """What exists afterwards, by kind: the `names` in the document, and those of a section that is not pruned."""
    _steps: dict[Phase, list[Step]] = field(default_factory=lambda: defaultdict(list))

    @property
    def steps(self) -> list[Step]:
        """All steps, in order."""
        return [step for phase in Phase for step in self._steps[phase]]

    @property
    def is_export(self) -> bool:
        """Whether the document has the form of an export, which lists all sections, also the empty ones."""
        return self.document.keys() >= _ALWAYS_EXPORTED

    def add(self, phase: Phase, *steps: Step) -> None:
        """Appends steps to their phase."""
        self._steps[phase] += steps

    def describe(self, verb: str, kind: str, name: str, words: Iterable[str] = ()) -> None:
        """Describes one change."""
        details = "; ".join(words)
        self.changes.append(one_line(f"{verb} {kind} {name}{details and ': '}{details}"))

    def warn(self, line: str) -> None:
        """Reports something that cannot be configured as the document says, or that will not work."""
        self.warnings.append(one_line(line))

    def lose(self, subject: str, lines: Iterable[str]) -> None:
        """Reports what a change destroys."""
        self.losses += [one_line(f"{subject}: {line}") for line in lines]

    def secret(self, reference: SecretReference | None) -> str | None:
        """Returns the value of a reference, or None if the request does not have it."""
        value = self.secrets.get(reference.key) if reference is not None else None
        return value if isinstance(value, str) and value.strip() else None

    def sealed(self, name: str, reference: SecretReference | None, stored: bytes, *, is_new: bool) -> bytes | None:
        """Returns the encrypted secret to store, or None if a new resource lacks its secret.

        Without a reference, the stored secret is kept. If there is none, the secret is empty.
        """
        if reference is None:
            return stored or self.keyring.seal(name, b"")
        secret = self.secret(reference)
        opened = self.keyring.peek(name, stored)
        if secret is not None:
            is_same = opened is not None and opened.strip() == secret.strip().encode()
            return stored if is_same else self.keyring.seal(name, secret.strip().encode())
        if stored and opened != b"":
            return stored
        if not is_new:
            raise ValueError(f"this change needs the secret; provide {reference}")
        return None

    def exists(self, kind: str, name: str) -> bool:
        """Whether a user, group, folder or directory exists afterwards."""
        return name in self.names[kind] or name in self.kept[kind]

    def declare(self, section: str, kind: str, listed: Iterable[str], present: Collection[str]) -> list[str]:
        """Records which items of a kind exist afterwards. Returns the sorted names of those that are pruned."""
        self.names[kind] = set(listed)
        self.kept[kind] = () if self.prunes(section) else present
        return sorted(set(present) - self.names[kind]) if self.prunes(section) else []

    def affected[T](self, stored: Mapping[str, T], names: Iterable[str]) -> dict[str, T]:
        """Returns the stored items with these names. With `prune`, it returns all, since any may lose what it needs."""
        if self.prune:
            return dict(stored)
        return {name: item for name in sorted(set(names)) if (item := stored.get(name)) is not None}

    def prunes(self, section: str) -> bool:
        """A section that the document does not have is never pruned."""
        return self.prune and section in self.document

    def section(self, name: str) -> Fields:
        """Returns a section of the document; an empty one if it is absent."""
        return table(self.document.get(name), name)

    def entries(
        self, section: str, kind: str, present: Container[str], canonical: Callable[[str], str]
    ) -> dict[str, Fields | None]:
        """Returns the section's entries by canonical name. The fields of one that `only_new` skips are None."""
        found: dict[str, Fields | None] = {}
        for given, fields in self.section(section).items():
            with about(kind, given):
                name = given if given in present else canonical(given)
                if name in found:
                    raise ValueError("it is listed twice, with different spellings")
                found[name] = None if self.skips(kind, name, name in present) else filled(table(fields, "it"))
        return found

    def skips(self, kind: str, name: str, is_present: bool) -> bool:
        """Whether `only_new` leaves a resource alone, which is then reported."""
        if self.only_new and is_present:
            self.skipped.append(f"{kind} {name} already exists, and is left unchanged")
        return self.only_new and is_present


@contextmanager
def about(kind: str, name: str = "") -> Iterator[None]:
    """Prefixes a ValueError with the resource that it is about."""
    try:
        yield
    except ValueError as error:
        raise ValueError(f"{kind}{name and ' '}{clipped(name, 64)}: {error}") from None


def table(value: Any, what: str) -> Fields:
    """Returns a mapping of the document, where None stands for an empty one."""
    if value is not None and not isinstance(value, dict):
        raise ValueError(f"{what} must consist of lines like 'name: ...'; raftmft export shows the format")
    return value or {}


def filled(fields: Fields) -> Fields:
    """Refuses a field without a value, which would lift a limit unnoticed."""
    if empty := [name for name, value in fields.items() if value is None]:
        raise ValueError(f"{clipped(empty[0], 64)} is empty; give it a value, or omit it")
    return fields


def differences(before: Fields, wanted: Fields, *, is_new: bool, text: Callable[[str, Any], str] = told) -> list[str]:
    """Describes each field whose value changes. For a new resource, `before` has the defaults."""
    changed = {name: value for name, value in wanted.items() if value != before.get(name)}
    if is_new:
        return [f"{name} {text(name, value)}" for name, value in changed.items()]
    return [_difference(name, before.get(name), value, text) for name, value in changed.items()]


def _difference(name: str, old: Any, new: Any, text: Callable[[str, Any], str]) -> str:
    if name == "password_hash":
        return "a new password" if new else "no password"
    if not isinstance(old, list) or sorted(map(str, old)) == sorted(map(str, new)):
        return f"{name} from {text(name, old)} to {text(name, new)}"
    return f"{name} " + ", ".join(
        f"{word} {parse_key_line(item)[1] if name == 'keys' else text(name, [item])}"
        for word, these, others in (("without", old, new), ("with", new, old))
        for item in these
        if item not in others
    )

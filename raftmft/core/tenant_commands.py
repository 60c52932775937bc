"""The commands of tenants, and the tables that they write."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command


@dataclass(frozen=True, slots=True)
class Arrange(Command):
    """Makes all of a list of changes (access/fields.py) or none. The list is JSON: the `parts` that were staged as
    `plan`, and then `rest`. Value: {"sessions": [those that ended]}.
    """

    rest: bytes
    actor: str = ""
    plan: str = ""
    parts: int = 0


@dataclass(frozen=True, slots=True)
class Stage(Command):
    """A part of what is too long for one Arrange; without data, the plan is given up. Value: {}."""

    plan: str
    part: int = 0
    data: bytes = b""


@dataclass(frozen=True, slots=True)
class PasswordChange(Command):
    """A user who proved its password against `credential` chose another. Value: {"credential": int}."""

    user: str
    credential: int
    password_hash: str
    address: str


@dataclass(frozen=True, slots=True)
class Guessed(Command):
    """Wrong attempts to log in: (address, user) each. Value: {}."""

    attempts: tuple[tuple[str, str], ...]


TENANT_COMMANDS: dict[int, type[Command]] = {120: Arrange, 121: Stage, 122: PasswordChange, 123: Guessed}

LAYOUT = (
    # The fields that have no table or column of their own, as JSON. A user needs no row.
    "CREATE TABLE terms (kind TEXT NOT NULL, name TEXT NOT NULL, fields TEXT NOT NULL, PRIMARY KEY (kind, name)) "
    "WITHOUT ROWID",
    # `id` is negative. It is the root's inode, and stands as `uid` in every inode of the tree.
    """CREATE TABLE folders (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, files INTEGER NOT NULL, file_bytes INTEGER NOT NULL,
        partial_bytes INTEGER NOT NULL)""",
    "CREATE TABLE memberships (user TEXT NOT NULL, of_group TEXT NOT NULL, PRIMARY KEY (user, of_group)) WITHOUT ROWID",
    "CREATE INDEX memberships_by_group ON memberships (of_group)",
    """CREATE TABLE grants (
        kind TEXT NOT NULL, name TEXT NOT NULL, folder TEXT NOT NULL, at TEXT NOT NULL, path TEXT NOT NULL,
        rights TEXT NOT NULL, PRIMARY KEY (kind, name, at, path)) WITHOUT ROWID""",
    "CREATE INDEX grants_by_folder ON grants (folder)",
    """CREATE TABLE staged (
        plan TEXT NOT NULL, part INTEGER NOT NULL, since_ms INTEGER NOT NULL, data BLOB NOT NULL,
        PRIMARY KEY (plan, part))""",
    """CREATE TABLE guesses (
        network TEXT NOT NULL, user TEXT NOT NULL, count INTEGER NOT NULL, until_ms INTEGER NOT NULL,
        PRIMARY KEY (network, user)) WITHOUT ROWID""",
    "CREATE INDEX guesses_by_user ON guesses (user)",
    "CREATE INDEX guesses_by_time ON guesses (until_ms)",
    "CREATE TABLE offenders (network TEXT PRIMARY KEY, bans INTEGER NOT NULL, until_ms INTEGER NOT NULL) WITHOUT ROWID",
    # Behind a balancer that hides addresses, one guesser would shut out all partners of a cluster that is upgraded.
    "INSERT INTO settings SELECT 'default.guess.ban_after', '0' WHERE EXISTS (SELECT 1 FROM users)",
)
TABLES = {"terms": "kind, name", "folders": "id", "memberships": "user, of_group", "grants": "kind, name, at, path",
          "staged": "plan, part", "guesses": "network, user", "offenders": "network"}

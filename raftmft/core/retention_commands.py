"""The commands of retention, and the tables that they write. Paths are "/USER/path" or "/:FOLDER/path".

What may need two keepers has the value {"done": bool}: False while it waits for the second.
"""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command


@dataclass(frozen=True, slots=True)
class RetentionSet(Command):
    """Changes what is not None in the policy of a home or folder; 0 and "" switch off."""

    path: str
    expire_s: int | None = None
    archive: str | None = None
    versions: int | None = None
    trash_s: int | None = None
    max_kept_bytes: int | None = None
    write_once_s: int | None = None
    actor: str = ""


@dataclass(frozen=True, slots=True)
class RetentionTick(Command):
    """Lets time pass. Value: {"due": [up to `most` trees that need a step], "wait_ms": until one may}, and from
    feature level 7 on "full": [trees that keep more than their limit], if there are any.
    """

    most: int = 100


@dataclass(frozen=True, slots=True)
class RetentionStep(Command):
    """Does a bounded part of what is due in a tree. Value: {}."""

    tree: int


@dataclass(frozen=True, slots=True)
class HoldAdd(Command):
    """A legal hold on a file, or on a directory and all that is or comes below it. Value: {}."""

    name: str
    path: str
    reason: str = ""
    actor: str = ""


@dataclass(frozen=True, slots=True)
class HoldRelease(Command):
    """A keeper wants a hold to end."""

    name: str
    actor: str = ""


@dataclass(frozen=True, slots=True)
class KeepersSet(Command):
    """These are the keepers: accounts by name, admin tokens as "token:NAME"."""

    names: tuple[str, ...]
    actor: str = ""


@dataclass(frozen=True, slots=True)
class RequestCancel(Command):
    """What one keeper has asked for no longer waits for a second. Value: {}."""

    request: int
    actor: str = ""


@dataclass(frozen=True, slots=True)
class FileRestore(Command):
    """Publishes what is kept of a path anew: the latest, unless `version` says. Value: {"path", "version"}."""

    path: str
    version: int = 0
    to: str = ""
    overwrite: bool = False
    actor: str = ""


RETENTION_COMMANDS: dict[int, type[Command]] = {
    150: RetentionSet, 151: RetentionTick, 152: RetentionStep, 153: HoldAdd, 154: HoldRelease, 155: KeepersSet,
    156: RequestCancel, 157: FileRestore}

# `time_ms` is a date to show to people. Other times are of the retention clock (enforcement/policies.py).
LAYOUT = (
    "CREATE TABLE retention (clock_ms INTEGER NOT NULL, stamp_ms INTEGER NOT NULL, directories INTEGER NOT NULL)",
    "INSERT INTO retention VALUES (0, 0, 0)",
    """CREATE TABLE policies (
        tree INTEGER PRIMARY KEY, path TEXT NOT NULL, offset_ms INTEGER NOT NULL, expire_s INTEGER NOT NULL,
        archive TEXT NOT NULL, versions INTEGER NOT NULL, trash_s INTEGER NOT NULL, max_kept_bytes INTEGER NOT NULL,
        write_once_s INTEGER NOT NULL, holds INTEGER NOT NULL, kept_files INTEGER NOT NULL, kept_bytes INTEGER NOT NULL,
        scanned INTEGER)""",
    # Expiry counts from `turn_ms`: that is `since_ms`, later for a file that was put off, NULL for one found held.
    "CREATE TABLE ages (file INTEGER PRIMARY KEY, tree INTEGER NOT NULL, since_ms INTEGER NOT NULL, turn_ms INTEGER)",
    "CREATE INDEX ages_by_turn ON ages (tree, turn_ms)",
    "CREATE INDEX ages_put_off ON ages (tree) WHERE turn_ms > since_ms",
    # A former version of `file`, or trash if that is 0. `at` is the Raft index at which it was replaced or removed.
    """CREATE TABLE kept (
        version INTEGER PRIMARY KEY, tree INTEGER NOT NULL, file INTEGER NOT NULL, path TEXT NOT NULL,
        at INTEGER NOT NULL, time_ms INTEGER NOT NULL, gone_ms INTEGER NOT NULL, maker INTEGER NOT NULL,
        mode INTEGER NOT NULL, mtime INTEGER NOT NULL, digest TEXT NOT NULL, size INTEGER NOT NULL,
        depth INTEGER NOT NULL, ids BLOB NOT NULL)""",
    "CREATE INDEX kept_by_tree ON kept (tree)",
    "CREATE INDEX kept_by_path ON kept (tree, path, at)",
    "CREATE INDEX kept_by_file ON kept (file, at) WHERE file > 0",
    "CREATE INDEX kept_in_trash ON kept (tree, gone_ms) WHERE file = 0",
    """CREATE TABLE holds (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, tree INTEGER NOT NULL, inode INTEGER NOT NULL,
        path TEXT NOT NULL, reason TEXT NOT NULL, actor TEXT NOT NULL, time_ms INTEGER NOT NULL)""",
    "CREATE INDEX holds_by_inode ON holds (inode)",
    "CREATE TABLE keepers (name TEXT PRIMARY KEY, proof TEXT NOT NULL) WITHOUT ROWID",
    """CREATE TABLE keeper_requests (
        id INTEGER PRIMARY KEY, subject TEXT NOT NULL UNIQUE, what TEXT NOT NULL, proofs TEXT NOT NULL,
        keeper TEXT NOT NULL, time_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL)""",
)
TABLES = {"retention": "clock_ms", "policies": "tree", "ages": "file", "kept": "version", "holds": "id",
          "keepers": "name", "keeper_requests": "id"}

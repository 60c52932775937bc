"""The feature level: what every member is known to understand, as a number in the replicated state. It never falls.

While a cluster is upgraded, members of two versions run side by side, and `apply` must give the same on all of them.
So whatever a version brings that another one would not understand belongs to a *level*, and is used only at or above
it: a command, a changed rule of `apply`, another layout of the state, another format of a file or message. A member
says at each boot, and a host as it is admitted, which level its program knows. Once all that are listed know a higher
one, the leader proposes FeatureRaise (upgrade.py); from the entry after it on what the level brings may be used.
Below its level a command is turned away by all alike, and leaves no trace in the state.

A program that knows less than the level in force takes no part: it stops before it applies what it does not know.

To add a level, append it to LEVELS. A command whose fields change is another command, with a number of its own; of a
rule that changes, `apply` has both forms, and asks `settings.level`. Levels are never taken away: a log that is
replayed from its begin passes through all of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from raftmft.core import (
    arrival_commands,
    evidence_commands,
    retention_commands,
    rule_commands,
    safety_commands,
    screening_commands,
)
from raftmft.core.admin_commands import ADMIN_COMMANDS
from raftmft.core.cluster_commands import MemberReturn, MemberZone
from raftmft.core.command import FIFTH as FIFTH
from raftmft.core.command import FIRST as FIRST
from raftmft.core.command import FOURTH as FOURTH
from raftmft.core.command import SECOND as SECOND
from raftmft.core.command import SEVENTH as SEVENTH
from raftmft.core.command import SIXTH as SIXTH
from raftmft.core.command import THIRD as THIRD
from raftmft.core.command import Command
from raftmft.core.tenant_commands import LAYOUT, TABLES, TENANT_COMMANDS

LEVEL = "feature_level"
"""The key in the table `settings` of the feature level in force."""


@dataclass(frozen=True, slots=True)
class Level:
    """`brings`: one line for people. `changes`: SQL that the entry which raises the level runs, in its transaction and
    so at the same index on every member; each statement must be quick whatever the state holds (a new table; a column
    with a default, where all INSERTs name their columns). `tables`: those that it adds, with the order of their rows in
    the digest.
    """

    number: int
    brings: str
    commands: tuple[type[Command], ...] = ()
    changes: tuple[str, ...] = ()
    tables: Mapping[str, str] = field(default_factory=dict)


class Features:
    """The levels that a program knows: FIRST and those that follow, without a gap."""

    def __init__(self, levels: Sequence[Level]) -> None:
        assert [level.number for level in levels] == list(range(FIRST, FIRST + len(levels))), "levels have no gaps"
        assert not levels[0].commands and not levels[0].changes, "all begin with the first level, without being raised"
        self._levels = tuple(levels)
        self._level_of = {command: level.number for level in levels for command in level.commands}

    @property
    def newest(self) -> int:
        """The highest level that the program knows."""
        return self._levels[-1].number

    def level_of(self, command: type[Command]) -> int:
        """From which level on a command may be used."""
        return self._level_of.get(command, FIRST)

    def between(self, low: int, high: int) -> tuple[Level, ...]:
        """The levels above `low` up to `high`."""
        return tuple(level for level in self._levels if low < level.number <= high)

    def tables(self, level: int) -> dict[str, str]:
        """The tables that levels up to `level` added -> order of their rows in the digest."""
        return {name: order for step in self.between(FIRST, level) for name, order in step.tables.items()}


LEVELS: tuple[Level, ...] = (
    Level(FIRST, "all that the first release has"),
    Level(SECOND, "the option session.keepalive_s; exclusive create holds the name; zones; damaged members come back; "
                  "content is encrypted on disks",
          (MemberZone, MemberReturn), (
              "CREATE INDEX uploads_by_name ON uploads (parent, name) WHERE file = 0",
              "ALTER TABLE members ADD COLUMN zone TEXT",  # NULL: nobody said anything of it yet
              "INSERT INTO settings SELECT 'default.content.encryption', 'on' "
              "WHERE NOT EXISTS (SELECT 1 FROM inodes WHERE version > 0)",
          )),
    Level(THIRD, "administrators sign in to the control panel", tuple(ADMIN_COMMANDS.values()), (
        """CREATE TABLE admins (
            name TEXT PRIMARY KEY, role TEXT NOT NULL, credential INTEGER NOT NULL, subject TEXT NOT NULL,
            enabled INTEGER NOT NULL DEFAULT 1, password_hash TEXT NOT NULL DEFAULT '',
            sealed BLOB NOT NULL DEFAULT x'', step INTEGER NOT NULL DEFAULT 0, busy_ms INTEGER NOT NULL DEFAULT 0,
            invitation TEXT, invited_until_ms INTEGER NOT NULL DEFAULT 0, seen_ms INTEGER NOT NULL DEFAULT 0)
            WITHOUT ROWID""",
        """CREATE TABLE sign_ins (
            ticket TEXT PRIMARY KEY, name TEXT NOT NULL, since_ms INTEGER NOT NULL, used_ms INTEGER NOT NULL,
            until_ms INTEGER NOT NULL) WITHOUT ROWID""",
        """CREATE TABLE provider (
            since INTEGER PRIMARY KEY, issuer TEXT NOT NULL, client_id TEXT NOT NULL, sealed_secret BLOB NOT NULL,
            scope TEXT NOT NULL, claim TEXT NOT NULL, grants TEXT NOT NULL)""",
    ), {"admins": "name", "sign_ins": "ticket", "provider": "since"}),
    Level(FOURTH, "groups, shared folders, directories, limits, bans for guessing", tuple(TENANT_COMMANDS.values()),
          LAYOUT, TABLES),
    Level(FIFTH, "rules and events, inspection of uploads, retention, evidence", (
        *retention_commands.RETENTION_COMMANDS.values(),
        *evidence_commands.EVIDENCE_COMMANDS.values(),
        *rule_commands.RULE_COMMANDS.values(),
        *screening_commands.SCREENING_COMMANDS.values(),
    ), (
        *retention_commands.LAYOUT,
        *evidence_commands.LAYOUT,
        *rule_commands.LAYOUT,
        *screening_commands.LAYOUT,
    ), {
        **retention_commands.TABLES,
        **evidence_commands.TABLES,
        **rule_commands.TABLES,
        **screening_commands.TABLES,
    }),
    Level(SIXTH, "temporary names, complete downloads, events in order, results of actions",
          tuple(arrival_commands.ARRIVAL_COMMANDS.values()), arrival_commands.LAYOUT, arrival_commands.TABLES),
    Level(SEVENTH, "safer trash and expiry, large changes in steps, per-user subdirectories, directory limits",
          tuple(safety_commands.SAFETY_COMMANDS.values()), safety_commands.LAYOUT, safety_commands.TABLES),
)
CURRENT = Features(LEVELS)
"""What this program knows."""


def not_yet(level: int, present: int) -> str:
    """The line for a request that the level in force does not have."""
    return (f"this needs feature level {level} and the cluster is at level {present}: upgrade the members that do not "
            "know it first, see raftmft member list")


def too_old(level: int, known: int) -> str:
    """The line for a program that knows less than the level in force."""
    return (f"the cluster is at feature level {level} and this program knows level {known} only: run a version that "
            f"knows level {level}, as the other members do (a cluster cannot go back)")

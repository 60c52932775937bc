"""Feature levels. The level is a number in the replicated state that identifies what every member supports.

During a rolling upgrade, members run two versions of the program, and `apply` must give the same results on all of
them. Anything that an older version would not understand therefore belongs to a *level*, and is used only at or above
that level: a command, a changed rule in `apply`, a change of the database layout, or a new file or message format.

A member reports the highest level that it supports at every boot, and a joining host reports it when it is admitted.
Once all members support a higher level, the leader proposes FeatureRaise (core/members/upgrade.py), and the new
features can be used from the next entry on. The level never decreases. Below its level, a command is rejected by all
members and leaves no trace in the state. A program that does not support the current level stops before it applies an
entry that it does not understand.

To add a level, append it to LEVELS, and declare its commands and tables in the domains (commands.py and tables.py). A
command whose fields change is a new command with its own number. If a rule changes, `apply` implements both forms and
chooses one by `settings.level`. Levels are never removed, because a log that is replayed from the beginning passes
through all of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from raftmft.core.as2 import tables as as2
from raftmft.core.audit import tables as audit
from raftmft.core.backup import tables as backup
from raftmft.core.command import ADMIN_PANEL as ADMIN_PANEL
from raftmft.core.command import AUTOMATION as AUTOMATION
from raftmft.core.command import BASELINE as BASELINE
from raftmft.core.command import ENCRYPTION as ENCRYPTION
from raftmft.core.command import EVENT_ORDER as EVENT_ORDER
from raftmft.core.command import EXPECTED_FILES as EXPECTED_FILES
from raftmft.core.command import FULL_BACKUPS as FULL_BACKUPS
from raftmft.core.command import PULL_JOBS as PULL_JOBS
from raftmft.core.command import RELEASE_0_4 as RELEASE_0_4
from raftmft.core.command import RELEASE_0_5 as RELEASE_0_5
from raftmft.core.command import RELEASE_0_6 as RELEASE_0_6
from raftmft.core.command import RELEASE_0_7 as RELEASE_0_7
from raftmft.core.command import SAFE_TRASH as SAFE_TRASH
from raftmft.core.command import SHARING as SHARING
from raftmft.core.command import SMALL_FILES as SMALL_FILES
from raftmft.core.command import WEB_ACCESS as WEB_ACCESS
from raftmft.core.command import Command
from raftmft.core.connections import tables as connections
from raftmft.core.erasure import tables as erasure
from raftmft.core.expectations import tables as expectations
from raftmft.core.fs import tables as fs
from raftmft.core.gateways import tables as gateways
from raftmft.core.identity import tables as identity
from raftmft.core.imports import tables as imports
from raftmft.core.inspection import tables as inspection
from raftmft.core.links import tables as links
from raftmft.core.machine import tables as machine
from raftmft.core.mail import tables as mail
from raftmft.core.members import tables as members
from raftmft.core.pulls import tables as pulls
from raftmft.core.recalls import tables as recalls
from raftmft.core.retention import tables as retention
from raftmft.core.rules import tables as rules
from raftmft.core.web_accounts import tables as web_accounts

LEVEL = "feature_level"
"""The key of the current feature level in the `settings` table."""
_DOMAINS = (
    machine,
    members,
    identity,
    fs,
    audit,
    retention,
    rules,
    inspection,
    backup,
    expectations,
    links,
    web_accounts,
    connections,
    pulls,
    recalls,
    erasure,
    imports,
    gateways,
    mail,
    as2,
)
TABLES = tuple(table for domain in _DOMAINS for layout in domain.LAYOUTS.values() for table in layout.tables)
"""The tables of all levels."""


@dataclass(frozen=True, slots=True)
class Level:
    """A feature level. `brings` is a one-line description. `changes` is the SQL that the entry which raises the level
    runs in its transaction. `tables` maps the tables that it adds, in digest order, to the order of their rows.
    """

    number: int
    brings: str
    changes: tuple[str, ...] = ()
    tables: Mapping[str, str] = field(default_factory=dict)


class Features:
    """The levels that a program supports: BASELINE and the following ones, without gaps."""

    def __init__(self, levels: Sequence[Level]) -> None:
        assert [level.number for level in levels] == list(range(BASELINE, BASELINE + len(levels))), (
            "levels have no gaps"
        )
        assert not levels[0].changes, "all begin with the first level, without being raised"
        self._levels = tuple(levels)

    @property
    def newest(self) -> int:
        """The highest level that the program supports."""
        return self._levels[-1].number

    def level_of(self, command: type[Command]) -> int:
        """Returns the lowest level at which a command may be used."""
        return command.feature_level

    def between(self, low: int, high: int) -> tuple[Level, ...]:
        """Returns the levels above `low`, up to and including `high`."""
        return tuple(level for level in self._levels if low < level.number <= high)

    def tables(self, level: int) -> dict[str, str]:
        """Maps all tables of a state at `level`, in digest order, to the order of their rows."""
        return {
            name: order for step in (INITIAL, *self.between(BASELINE, level)) for name, order in step.tables.items()
        }


def _collect(number: int, brings: str) -> Level:
    """Returns a level with the layouts that the domains declare for it."""
    layouts = [domain.LAYOUTS[number] for domain in _DOMAINS if number in domain.LAYOUTS]
    changes = tuple(statement for layout in layouts for statement in layout.statements)
    if number >= RELEASE_0_4:
        # SQLite parses the whole schema again for each added column, so these precede the level's many triggers.
        # A table of the same level therefore needs all its columns in CREATE TABLE.
        changes = tuple(sorted(changes, key=lambda statement: " ADD COLUMN " not in statement))
    tables = sorted(
        (table for layout in layouts for table in layout.tables), key=lambda table: (table.position, table.name)
    )
    return Level(number, brings, changes, {table.name: table.order_by for table in tables if table.order_by})


INITIAL = _collect(BASELINE, "the tables of a new state")
"""A new state is created with this layout. The first level is never raised, so it has no changes in LEVELS."""
LEVELS: tuple[Level, ...] = (
    Level(BASELINE, "all that the first release has"),
    _collect(
        ENCRYPTION,
        "the option session.keepalive_s; exclusive create holds the name; zones; "
        "damaged members come back; content is encrypted on disks",
    ),
    _collect(ADMIN_PANEL, "administrators sign in to the control panel"),
    _collect(SHARING, "groups, shared folders, directories, limits, bans for guessing"),
    _collect(AUTOMATION, "rules and events, inspection of uploads, retention, evidence"),
    _collect(EVENT_ORDER, "temporary names, complete downloads, events in order, results of actions"),
    _collect(SAFE_TRASH, "safer trash and expiry, large changes in steps, per-user subdirectories, directory limits"),
    _collect(SMALL_FILES, "small uploads in one log entry, read leases"),
    _collect(FULL_BACKUPS, "backups with content, restores to a point in time"),
    _collect(EXPECTED_FILES, "audit records of failures and deliveries, expected files, last logins"),
    _collect(WEB_ACCESS, "HTTPS for users: protocols, API keys, resumable uploads, share links"),
    _collect(PULL_JOBS, "FTPS for users, connections to partners' servers, pull jobs"),
    _collect(RELEASE_0_4, "confined symbolic links, restorable deletions after downloads, mail, invitations"),
    _collect(
        RELEASE_0_5,
        "a minimum length for chosen passwords, recovery from wrong clocks and forks, faster "
        "logins and uploads, selection by path, reconciling imports, and AS2",
    ),
    _collect(
        RELEASE_0_6,
        "witnesses stay witnesses, checked removals, temporary users, directories with their grants, "
        "a maximum age of passwords, users from single sign-on, a legal notice, Azure Blob Storage, "
        "replaced intermediate results, retries by record, repaired batches, AS2 outcomes, mail about misses",
    ),
    _collect(RELEASE_0_7, "digests that do not depend on the wording of rejections, one decision on finished uploads"),
)
CURRENT = Features(LEVELS)
"""The levels that this program supports."""
PREVIOUS_RELEASE = RELEASE_0_6
"""The level of the previous release. A node serves from this level on, so only `core` knows the lower ones."""
PREVIOUS_VERSION = "0.6.0"


def compared_columns(table: str, level: int) -> str:
    """Returns the columns of a table that enter the digests of rows.

    From level 16, a stored outcome does not, because it may have the text of a rejection. The chain covers the rest.
    """
    return "member, seq" if table == "outcomes" and level >= RELEASE_0_7 else "*"


def not_yet(level: int, present: int) -> str:
    """Returns the error message for a request that needs a higher level than the cluster's."""
    return (
        f"this needs feature level {level} and the cluster is at level {present}: upgrade the members that do not "
        "know it first, see raftmft member list"
    )


def too_old(level: int, known: int) -> str:
    """Returns the error message for a program that does not support the cluster's level."""
    return (
        f"the cluster is at feature level {level} and this program knows level {known} only: run a version that "
        f"knows level {level}, as the other members do (a cluster cannot go back)"
    )

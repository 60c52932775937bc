"""Predicts what a change of a retention policy would delete immediately. It only reads, and runs in a thread."""

from __future__ import annotations

import sqlite3

from raftmft.core.command import AUTOMATION, SAFE_TRASH
from raftmft.core.retention import eviction
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.enforcement.policies import MAX_GAP_MS, OFF, RESTORABLE_MS, Policies, TreePolicy
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.immutable import immutable
from raftmft.text.amounts import size_text
from raftmft.text.display import counted

_EXPIRING = """WITH RECURSIVE protected (id) AS (SELECT :storage UNION
        SELECT inode FROM holds WHERE tree = :tree UNION SELECT inode FROM protected JOIN dentries ON parent = id)
    SELECT count(*), coalesce(sum(size), 0) FROM inodes LEFT JOIN ages ON file = id
    WHERE uid = :tree AND version > 0 AND nlink > 0 AND id NOT IN protected
    AND coalesce(since_ms, 1000 * ctime + :offset) <= :oldest"""
_PURGED = """SELECT version, size FROM (SELECT version, size, file, gone_ms,
        row_number() OVER (PARTITION BY file ORDER BY at DESC, version DESC) AS place FROM kept WHERE tree = :tree)
    WHERE (file = 0 OR place > :versions) AND gone_ms <= :oldest
    AND (gone_ms > :former_until OR gone_ms <= :former_oldest)"""


@immutable
class Forecast:
    """The immediate effects of a policy change.

    Expiring files are archived or deleted, and deleted ones can be restored for at least `restorable_s`. Purged
    versions and trash are deleted permanently.
    """

    expiring_files: int = 0
    expiring_bytes: int = 0
    is_archived: bool = False
    purged_files: int = 0
    purged_bytes: int = 0
    restorable_s: int = 0

    def lines(self) -> list[str]:
        """Returns a sentence for each kind of loss, or an empty list if nothing is affected."""
        lines = []
        if self.expiring_files:
            files = f"{counted(self.expiring_files, 'file')} ({size_text(self.expiring_bytes)})"
            if self.is_archived:
                lines.append(f"{files} will expire immediately and move to the archive")
            else:
                undo = f"; raftmft file restore can undo that for {self.restorable_s // 3600} hours"
                lines.append(f"{files} will expire immediately and be deleted{undo if self.restorable_s else ''}")
        if self.purged_files:
            lines.append(
                f"{counted(self.purged_files, 'file')} ({size_text(self.purged_bytes)}) in the trash or kept "
                "as versions will be purged immediately and cannot be restored"
            )
        return lines


def forecast(reader: sqlite3.Connection, command: RetentionSet, now_ms: int) -> Forecast:
    """Returns the immediate effects of `command`, or an empty forecast if its tree does not exist. `reader` comes from
    `database.open_reader`.
    """
    state = State(reader)
    settings = ClusterSettings(state)
    name = command.path.strip("/")
    if (
        settings.level < AUTOMATION
        or (
            row := reader.execute(
                "SELECT uid FROM users WHERE name = ?1 UNION ALL SELECT id FROM folders WHERE ':' || name = ?1", (name,)
            ).fetchone()
        )
        is None
    ):
        return Forecast()
    clock_ms, stamp_ms = reader.execute("SELECT clock_ms, stamp_ms FROM retention").fetchone()
    clock_ms += max(0, min(now_ms - stamp_ms, MAX_GAP_MS))
    policies = Policies(state, settings)
    old = policies.get(row[0]) or TreePolicy(row[0], f"/{name}", clock_ms - now_ms)
    new = old.with_terms({term: value for term in OFF if (value := getattr(command, term)) is not None})
    files, size = (
        (0, 0)
        if not new.life_ms
        else reader.execute(
            _EXPIRING,
            {
                "tree": new.tree,
                "offset": new.offset_ms,
                "oldest": clock_ms - new.life_ms,
                "storage": policies.storage_of(new.tree),
            },
        ).fetchone()
    )
    purged = (
        {}
        if new.holds
        else dict(
            reader.execute(
                _PURGED,
                {
                    "tree": new.tree,
                    "versions": new.versions,
                    "oldest": clock_ms - new.trash_ms,
                    "former_until": new.former_until_ms,
                    "former_oldest": clock_ms - 1000 * new.former_trash_s,
                },
            )
        )
    )
    if not new.holds and 0 < new.limit_bytes < new.kept_bytes - sum(purged.values()):
        purged |= (
            eviction.choose(reader, new.tree, new.limit_bytes, clock_ms)
            if settings.level >= SAFE_TRASH
            else _oldest(reader, new)
        )
    return Forecast(
        files,
        size,
        bool(new.archive and new.expire_s),
        len(purged),
        sum(purged.values()),
        RESTORABLE_MS // 1000 if settings.level >= SAFE_TRASH else 0,
    )


def _oldest(reader: sqlite3.Connection, policy: TreePolicy) -> list[tuple[int, int]]:
    """Returns (version, size) for the oldest trash in excess of the size limit.

    Below feature level 7, that trash is purged.
    """
    return reader.execute(
        "SELECT version, size FROM (SELECT version, size, sum(size) OVER (ORDER BY gone_ms, version) - size AS before "
        "FROM kept WHERE tree = ? AND file = 0) WHERE before < ?",
        (policy.tree, policy.kept_bytes - policy.limit_bytes),
    ).fetchall()

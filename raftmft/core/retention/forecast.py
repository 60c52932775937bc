"""Predicts what a change of a retention policy would delete immediately. It only reads, and runs in a thread."""

from __future__ import annotations

import sqlite3

from raftmft.core.command import AUTOMATION, RELEASE_0_7, SAFE_TRASH
from raftmft.core.retention import eviction
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.enforcement.policies import (
    MAX_GAP_MS,
    MAX_VERSIONS,
    OFF,
    RESTORABLE_MS,
    Policies,
    TreePolicy,
)
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.immutable import immutable
from raftmft.text.amounts import duration_text, size_text
from raftmft.text.display import counted

_EXPIRING = """WITH RECURSIVE protected (id) AS (SELECT :storage UNION
        SELECT inode FROM holds WHERE tree = :tree UNION SELECT inode FROM protected JOIN dentries ON parent = id)
    SELECT count(*), coalesce(sum(size), 0) FROM inodes LEFT JOIN ages ON file = id
    WHERE uid = :tree AND version > 0 AND nlink > 0 AND id NOT IN protected
    AND coalesce(since_ms, 1000 * ctime + :offset) <= :oldest"""
_TRIMMED = """(SELECT tree, version, size, gone_ms, maker, {author},
    iif(row_number() OVER (PARTITION BY file ORDER BY at DESC, version DESC) > {versions}, 0, file) AS file
    FROM kept WHERE tree = {tree})"""
"""The kept content of a tree, once its surplus versions have become trash."""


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
    recent_files: int = 0
    """The other trash and versions that are purged earlier than before, at the latest after `trash_s`."""
    trash_s: int = 0

    @property
    def lost_files(self) -> int:
        """The number of files that are deleted or purged."""
        return self.purged_files + self.recent_files + (0 if self.is_archived else self.expiring_files)

    def moves(self) -> list[str]:
        """Returns a sentence if files move to the archive."""
        has_moves = self.expiring_files and self.is_archived
        return [f"{self._expiring} will expire immediately and move to the archive"] if has_moves else []

    def losses(self) -> list[str]:
        """Returns a sentence for each kind of loss."""
        lines = []
        if self.expiring_files and not self.is_archived:
            undo = f"; raftmft file restore can undo that for {self.restorable_s // 3600} hours"
            lines.append(f"{self._expiring} will expire immediately and be deleted{undo if self.restorable_s else ''}")
        if self.purged_files:
            lines.append(
                f"{counted(self.purged_files, 'file')} ({size_text(self.purged_bytes)}) in the trash or kept "
                "as versions will be purged immediately and cannot be restored"
            )
        if self.recent_files:
            recent = counted(self.recent_files, "file")
            within = duration_text(self.trash_s)
            lines.append(f"{recent} in the trash or kept as versions will be purged within {within}")
        return lines

    @property
    def _expiring(self) -> str:
        return f"{counted(self.expiring_files, 'file')} ({size_text(self.expiring_bytes)})"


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
    clock_ms = _clock_ms(reader, now_ms)
    old = Policies(state, settings).get(row[0]) or TreePolicy(row[0], f"/{name}", 0)
    if old.terms == OFF and not old.holds:
        old = old._replace(offset_ms=clock_ms - now_ms)
    terms = {term: value for term in OFF if (value := getattr(command, term)) is not None}
    new = old.with_terms(terms, clock_ms if settings.level >= RELEASE_0_7 else None)
    return forecast_of(reader, None, new, now_ms)


def forecast_of(reader: sqlite3.Connection, old: TreePolicy | None, new: TreePolicy, now_ms: int) -> Forecast:
    """Returns the immediate effects of the policy `new`, without those that are already due under `old`."""
    if not new.life_ms and not new.kept_files:
        return Forecast()
    state = State(reader)
    settings = ClusterSettings(state)
    clock_ms = _clock_ms(reader, now_ms)
    is_archived = bool(new.archive and new.expire_s)
    files = size = 0
    is_already_deleted = old is not None and not old.archive and 0 < old.life_ms <= new.life_ms
    if new.life_ms and not is_already_deleted:
        files, size = reader.execute(
            _EXPIRING,
            {
                "tree": new.tree,
                "offset": new.offset_ms,
                "oldest": clock_ms - new.life_ms,
                "storage": Policies(state, settings).storage_of(new.tree),
            },
        ).fetchone()

    def purged_by(versions: int, time_ms: int) -> dict[int, int]:
        sizes = _purged(reader, new, versions, time_ms, settings.level)
        already = _purged(reader, old, old.versions, time_ms, settings.level) if old and sizes else {}
        return {version: size for version, size in sizes.items() if version not in already}

    # From feature level 16, excess versions and the trash of a longer period have a day's grace.
    grace_ms = RESTORABLE_MS if settings.level >= RELEASE_0_7 else 0
    purged = purged_by(MAX_VERSIONS if grace_ms else new.versions, clock_ms)
    keeps_less = old is not None and (new.trash_ms < old.trash_ms or new.versions < old.versions)
    within_ms = max(new.trash_ms, grace_ms)
    recent = purged_by(new.versions, clock_ms + within_ms).keys() - purged.keys() if keeps_less else set()
    restorable_s = RESTORABLE_MS // 1000 if settings.level >= SAFE_TRASH else 0
    return Forecast(
        files, size, is_archived, len(purged), sum(purged.values()), restorable_s, len(recent), within_ms // 1000
    )


def _clock_ms(reader: sqlite3.Connection, now_ms: int) -> int:
    clock_ms, stamp_ms = reader.execute("SELECT clock_ms, stamp_ms FROM retention").fetchone()
    return int(clock_ms + max(0, min(now_ms - stamp_ms, MAX_GAP_MS)))


def _purged(reader: sqlite3.Connection, policy: TreePolicy, versions: int, clock_ms: int, level: int) -> dict[int, int]:
    """Returns the size of each kept version that a policy no longer keeps, if each file may have `versions`."""
    if policy.holds:
        return {}
    kept = _TRIMMED.format(tree=policy.tree, versions=versions, author="author" if level >= SAFE_TRASH else 0)
    is_due = policy.overdue_at(clock_ms)
    purged = dict(reader.execute(f"SELECT version, size FROM {kept} WHERE {is_due}"))
    if 0 < policy.limit_bytes < policy.kept_bytes - sum(purged.values()):
        remaining = f"(SELECT * FROM {kept} WHERE NOT {is_due})"
        purged |= (
            eviction.choose(reader, policy.tree, policy.limit_bytes, clock_ms, remaining)
            if level >= SAFE_TRASH
            else _oldest(reader, policy)
        )
    return purged


def _oldest(reader: sqlite3.Connection, policy: TreePolicy) -> list[tuple[int, int]]:
    """Returns (version, size) for the oldest trash in excess of the size limit.

    Below feature level 7, that trash is purged.
    """
    return reader.execute(
        "SELECT version, size FROM (SELECT version, size, sum(size) OVER (ORDER BY gone_ms, version) - size AS before "
        "FROM kept WHERE tree = ? AND file = 0) WHERE before < ?",
        (policy.tree, policy.kept_bytes - policy.limit_bytes),
    ).fetchall()

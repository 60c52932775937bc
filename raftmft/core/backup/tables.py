"""The tables of backup targets and their jobs. targets.py, jobs.py and stamps.py describe the columns."""

from __future__ import annotations

from raftmft.core.command import FULL_BACKUPS, RELEASE_0_4
from raftmft.core.layout import Layout, Table, stamp_triggers

_LEVEL_9 = (
    """CREATE TABLE backup_targets (
        name TEXT PRIMARY KEY, version INTEGER NOT NULL, settings TEXT NOT NULL, sealed BLOB NOT NULL,
        owner TEXT NOT NULL, added_ms INTEGER NOT NULL, due_ms INTEGER NOT NULL, pruned_ms INTEGER NOT NULL,
        good_snapshot TEXT NOT NULL DEFAULT '', good_ms INTEGER NOT NULL DEFAULT 0,
        failures INTEGER NOT NULL DEFAULT 0, failed_runs INTEGER NOT NULL DEFAULT 0,
        failed_ms INTEGER NOT NULL DEFAULT 0, errors TEXT NOT NULL DEFAULT '{}',
        damaged TEXT NOT NULL DEFAULT '[]') WITHOUT ROWID""",
    """CREATE TABLE backup_jobs (
        id INTEGER PRIMARY KEY, target TEXT NOT NULL, kind TEXT NOT NULL, actor TEXT NOT NULL, member TEXT NOT NULL,
        epoch INTEGER NOT NULL, attempt INTEGER NOT NULL, state TEXT NOT NULL, began_ms INTEGER NOT NULL,
        ended_ms INTEGER NOT NULL DEFAULT 0, error TEXT NOT NULL DEFAULT '', arguments TEXT NOT NULL,
        result TEXT NOT NULL DEFAULT '{}')""",
)

# For each table: the position of a row, and the columns besides size and ids that affect its reference.
_POSITIONS = {
    "inodes": ("{row}.version", "version, depth"),
    # The condition is SYNTHETIC_VERSION of retention/tables.py.
    "kept": ("CASE WHEN {row}.version >> 52 THEN {row}.at ELSE {row}.version END", "version, at, depth"),
    "events": ("{row}.file_version", "file_version, state, depth"),
    "audit_packs": ("{row}.version", "version"),
}
STAMPED = frozenset({*_POSITIONS, "as2_contents"})
"""The tables whose changes alter stamps. Never use OR REPLACE on them, because it deletes without running triggers."""

_LEVEL_13 = (
    "ALTER TABLE backup_targets ADD COLUMN verified_ms INTEGER NOT NULL DEFAULT 0",
    "CREATE TABLE content_stamps (span INTEGER PRIMARY KEY, stamp INTEGER NOT NULL)",
    *(trigger for table, details in _POSITIONS.items() for trigger in stamp_triggers(table, *details)),
)

LAYOUTS = {
    FULL_BACKUPS: Layout(
        _LEVEL_9,
        [
            Table("backup_targets", "name", is_configuration=True, is_rehearsed=True),
            Table("backup_jobs", "id", is_configuration=False, is_rehearsed=True),
        ],
    ),
    RELEASE_0_4: Layout(_LEVEL_13, [Table("content_stamps", "span", is_configuration=False, is_rehearsed=False)]),
}

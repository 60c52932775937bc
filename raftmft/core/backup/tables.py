"""The tables of backup targets and their jobs. targets.py and jobs.py describe the columns."""

from __future__ import annotations

from raftmft.core.command import NINTH
from raftmft.core.layout import Layout, Table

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

LAYOUTS = {NINTH: Layout(_LEVEL_9, [Table("backup_targets", "name"), Table("backup_jobs", "id")])}

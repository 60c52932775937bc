"""The tables of pull jobs. jobs.py, runs.py and files.py describe the columns."""

from __future__ import annotations

from raftmft.core.command import PULL_JOBS, RELEASE_0_4, RELEASE_0_5, RELEASE_0_7
from raftmft.core.layout import Layout, Table

_LEVEL_12 = (
    """CREATE TABLE pull_jobs (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, version INTEGER NOT NULL, settings TEXT NOT NULL,
        uid INTEGER NOT NULL, added_ms INTEGER NOT NULL, due_ms INTEGER NOT NULL, retry_ms INTEGER NOT NULL DEFAULT 0,
        retries INTEGER NOT NULL DEFAULT 0, restored_ms INTEGER NOT NULL DEFAULT 0, error TEXT NOT NULL DEFAULT '',
        succeeded_ms INTEGER NOT NULL DEFAULT 0, failed_runs INTEGER NOT NULL DEFAULT 0,
        failures INTEGER NOT NULL DEFAULT 0, taken_files INTEGER NOT NULL DEFAULT 0,
        taken_bytes INTEGER NOT NULL DEFAULT 0, taken_ms INTEGER NOT NULL DEFAULT 0,
        records INTEGER NOT NULL DEFAULT 0, location TEXT NOT NULL)""",
    """CREATE TABLE pull_runs (
        id INTEGER PRIMARY KEY, job INTEGER NOT NULL, actor TEXT NOT NULL, is_manual INTEGER NOT NULL,
        member TEXT NOT NULL, epoch INTEGER NOT NULL, attempt INTEGER NOT NULL, state TEXT NOT NULL,
        began_ms INTEGER NOT NULL, ended_ms INTEGER NOT NULL DEFAULT 0, error TEXT NOT NULL DEFAULT '',
        taken INTEGER NOT NULL DEFAULT 0, taken_bytes INTEGER NOT NULL DEFAULT 0, removed INTEGER NOT NULL DEFAULT 0,
        repeats INTEGER NOT NULL DEFAULT 0, report TEXT NOT NULL DEFAULT '{}')""",
    "CREATE INDEX pull_runs_by_job ON pull_runs (job, id)",
    "CREATE UNIQUE INDEX pull_runs_running ON pull_runs (job) WHERE ended_ms = 0",
    """CREATE TABLE pull_files (
        job INTEGER NOT NULL, key BLOB NOT NULL, number INTEGER NOT NULL, path BLOB NOT NULL, size INTEGER NOT NULL,
        mtime INTEGER, marker BLOB NOT NULL, state TEXT NOT NULL, detail TEXT NOT NULL, target TEXT NOT NULL,
        digest TEXT NOT NULL, time_ms INTEGER NOT NULL, retry_ms INTEGER NOT NULL, missing_ms INTEGER NOT NULL,
        PRIMARY KEY (job, key)) WITHOUT ROWID""",
    "CREATE INDEX pull_files_by_number ON pull_files (job, number)",
    "CREATE INDEX pull_files_by_path ON pull_files (job, path)",
    "CREATE INDEX pull_files_by_marker ON pull_files (job, marker) WHERE marker != x''",
    "CREATE INDEX pull_files_held ON pull_files (number) WHERE state = 'held'",
    "CREATE INDEX pull_files_removed ON pull_files (job, number) WHERE state = 'removed'",
    "CREATE TRIGGER pull_file_added AFTER INSERT ON pull_files "
    "BEGIN UPDATE pull_jobs SET records = records + 1 WHERE id = new.job; END",
    "CREATE TRIGGER pull_file_deleted AFTER DELETE ON pull_files "
    "BEGIN UPDATE pull_jobs SET records = records - 1 WHERE id = old.job; END",
    # A release has already changed the state. However else a pending file ends, its content is not stored.
    """CREATE TRIGGER pull_file_dropped AFTER DELETE ON held BEGIN
        UPDATE pull_runs SET taken = taken - 1, taken_bytes = taken_bytes - (
            SELECT size FROM pull_files WHERE number = old.id AND state = 'held')
        WHERE id = (SELECT max(id) FROM pull_runs WHERE id < old.id AND job = (
            SELECT job FROM pull_files WHERE number = old.id AND state = 'held'));
        UPDATE pull_files SET state = 'refused', target = '',
            detail = iif(detail = '', 'the file was dropped while it awaited inspection', detail)
        WHERE number = old.id AND state = 'held'; END""",
)

LAYOUTS = {
    PULL_JOBS: Layout(
        _LEVEL_12,
        [
            Table("pull_jobs", "id", is_configuration=True, is_rehearsed=True),
            Table("pull_runs", "id", is_configuration=True, is_rehearsed=True),
            Table("pull_files", "job, key", is_configuration=True, is_rehearsed=False),
        ],
    ),
    RELEASE_0_4: Layout(
        [
            "CREATE INDEX pull_jobs_by_version ON pull_jobs (version)",
            "CREATE INDEX pull_runs_by_end ON pull_runs (ended_ms)",
            "CREATE INDEX pull_files_lost ON pull_files (job, number) WHERE state = 'lost'",
        ]
    ),
    RELEASE_0_5: Layout(
        [
            "ALTER TABLE pull_files ADD COLUMN ctime_ns INTEGER NOT NULL DEFAULT 0",
            "ALTER TABLE pull_jobs ADD COLUMN former_connections TEXT NOT NULL DEFAULT '[]'",
            "CREATE INDEX pull_jobs_by_user ON pull_jobs (uid)",
            "CREATE INDEX connections_by_version ON connections (version)",
        ]
    ),
    RELEASE_0_7: Layout(
        [
            # 1 from a restore until the job has taken all files that the lost cluster may have taken.
            "ALTER TABLE pull_jobs ADD COLUMN is_catching_up INTEGER NOT NULL DEFAULT 0",
            "UPDATE pull_jobs SET is_catching_up = restored_ms > succeeded_ms",
            # The removed jobs whose records a new job of the same remote directory takes over.
            """CREATE TABLE removed_pull_jobs (
                id INTEGER PRIMARY KEY, name TEXT NOT NULL, connection TEXT NOT NULL, source BLOB NOT NULL,
                patterns TEXT NOT NULL, removed_at INTEGER NOT NULL, records INTEGER NOT NULL,
                restored_ms INTEGER NOT NULL, is_catching_up INTEGER NOT NULL)""",
            "CREATE INDEX removed_pull_jobs_by_source ON removed_pull_jobs (connection, source)",
            "CREATE INDEX removed_pull_jobs_by_age ON removed_pull_jobs (removed_at)",
        ],
        [Table("removed_pull_jobs", "id", is_configuration=False, is_rehearsed=True)],
    ),
}

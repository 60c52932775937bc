"""Queries about pull jobs. They work on any connection to the state, and return nothing below feature level 12."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any

from raftmft.core.command import PULL_JOBS, RELEASE_0_4, RELEASE_0_5, RELEASE_0_7
from raftmft.core.identity.access.fields import moment_ms
from raftmft.core.inspection.pending import NOWHERE
from raftmft.core.lookups import Key, Lookup, key_of
from raftmft.core.outcome import Code
from raftmft.core.paging import names_in
from raftmft.core.pulls import jobs, runs
from raftmft.core.pulls.files import (
    ACKNOWLEDGED,
    EXISTING,
    HELD,
    LOST,
    MAX_ZONE_SHIFT_S,
    OUTSTANDING,
    READ,
    READY,
    REMOVED,
    TAKEN,
    WAITING,
    FileRecord,
    RemoteFile,
)
from raftmft.core.pulls.jobs import JobSettings, StoredPullJob, no_job
from raftmft.core.pulls.runs import Assignment, Run
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State

AT_PATH = "pull_files INDEXED BY pull_files_by_path WHERE job = ? AND path = ?"
"""SQLite would otherwise prefer the primary key, and read all records of the job."""
LOST_FILES = f"pull_files INDEXED BY pull_files_lost WHERE job = ? AND state = '{LOST}'"
REMOVED_JOB = key_of("removed")
"""The key (core/lookups.py) of a job that no longer exists, and whose records have not all been deleted yet."""
MAX_CLOCK_SKEW_S = 60
_LAST = 1 << 62


class PullStore:
    """Reads the jobs, their runs and their file records. `job` parameters are ids."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings
        self.lookup = Lookup(state, settings, "job", self._indexed)

    def rows(self, sql: str, *values: object) -> list[tuple[Any, ...]]:
        """Runs a statement, unless the tables do not exist yet."""
        return self._state.db.execute(sql, values).fetchall() if self._settings.level >= PULL_JOBS else []

    # --- jobs ------------------------------------------------------------------------------------
    def jobs(self) -> list[StoredPullJob]:
        """Returns all jobs, by name."""
        return self._jobs("1 ORDER BY name")

    def names(self) -> Iterator[str]:
        """Yields the names of all jobs, sorted. The caller may pause between them."""
        return names_in(self.rows, "pull_jobs")

    def job(self, name: str) -> StoredPullJob | None:
        """Returns the job with this name, or None."""
        return next(iter(self._jobs("name = ?", name)), None)

    def job_by_id(self, job: int) -> StoredPullJob | None:
        """Returns the job with this id, or None."""
        return next(iter(self._jobs("id = ?", job)), None)

    def require(self, name: str) -> StoredPullJob:
        """Returns the job with this name. Raises Refuse(NOT_FOUND)."""
        if (job := self.job(name)) is None:
            raise Refuse(Code.NOT_FOUND, no_job(name))
        return job

    def using(self, connection: str) -> list[StoredPullJob]:
        """Returns the jobs that use a connection, by name."""
        if not self.lookup.is_replicated:
            return self._jobs("json_extract(settings, '$.connection') = ? ORDER BY name", connection)
        return self._jobs(
            "id IN (SELECT value FROM json_each(?)) ORDER BY name",
            json.dumps(list(map(int, self.lookup.names(connection_key(connection)[0])))),
        )

    def of_users(self, users: Iterable[str]) -> list[StoredPullJob]:
        """Returns the jobs of these users, by name. This scans all jobs, so call it in a thread."""
        return self._jobs(
            "json_extract(settings, '$.user') IN (SELECT value FROM json_each(?)) ORDER BY name",
            json.dumps(list(users)),
        )

    def changed_since(self, version: int) -> Iterator[tuple[int, str]]:
        """Yields the version and name of each job that was set after this Raft index, oldest first."""
        while rows := self.rows(
            "SELECT version, name FROM pull_jobs WHERE version = "
            "(SELECT min(version) FROM pull_jobs WHERE version > ?)",
            version,
        ):
            yield from rows
            version = rows[0][0]

    def former_connections(self, job: int) -> list[Any]:
        """Returns the name and the address fields of the connections that the job had before, latest first."""
        if self._settings.level < RELEASE_0_5:
            return []
        return [
            one
            for (text,) in self.rows("SELECT former_connections FROM pull_jobs WHERE id = ?", job)
            for one in json.loads(text)
        ]

    def removed_job(self) -> int:
        """Returns the id of a removed job that may still have records, or 0."""
        if self.lookup.is_replicated:
            return int(self.lookup.first(REMOVED_JOB[0]) or 0)
        return next(self._removed_jobs(), 0)

    def predecessor(self, name: str, settings: JobSettings) -> int:
        """Returns the id of the removed job whose records a new one takes over, or 0."""
        rows = self._settings.level >= RELEASE_0_7 and self.rows(
            "SELECT id FROM removed_pull_jobs WHERE connection = ? AND source = ? "
            "ORDER BY name = ? DESC, patterns = ? DESC, removed_at DESC, id LIMIT 1",
            *(settings.connection, settings.source_path, name, settings.patterns),
        )
        return rows[0][0] if rows else 0

    def _is_catching_up(self, job: StoredPullJob) -> bool:
        return self._settings.level >= RELEASE_0_7 and bool(
            self.rows("SELECT 1 FROM pull_jobs WHERE id = ? AND is_catching_up", job.id)
        )

    def is_behind(self, job: StoredPullJob) -> bool:
        """Returns whether a restored job has listed a file that the lost cluster may have taken, and still lacks it."""
        return self._is_catching_up(job) and bool(
            self.rows(
                f"SELECT 1 FROM pull_files WHERE job = ? AND state IN {OUTSTANDING} AND coalesce(mtime, 0) <= ? "
                "LIMIT 1",
                *(job.id, self._restored_s(job)),
            )
        )

    def may_have_been_taken(self, job: StoredPullJob, file: RemoteFile) -> bool:
        """Returns whether the cluster that a restore has replaced may have taken a file."""
        if not self._is_catching_up(job):
            return False
        latest_s = self._state.stamp_ms // 1000 + MAX_CLOCK_SKEW_S  # a later time comes from a wrong clock
        return not self._restored_s(job) < (file.mtime or 0) <= latest_s

    def _restored_s(self, job: StoredPullJob) -> int:
        """Returns the latest time that the server may list for a file from before the restore. FTP has no time zone."""
        is_ftp = self.rows(
            "SELECT 1 FROM connections WHERE name = ? AND json_extract(spec, '$.url') LIKE 'ftp%'",
            job.settings.connection,
        )
        return job.restored_ms // 1000 + (MAX_ZONE_SHIFT_S if is_ftp else 0)

    def user_problem(self, job: StoredPullJob, now_ms: int) -> str:
        """Returns why the job cannot store files as its user, or "" if it can."""
        user = job.settings.user
        rows = self.rows(
            "SELECT uid, enabled, (SELECT json_extract(fields, '$.expires') FROM terms WHERE "
            "kind = 'user' AND name = ?1) FROM users WHERE name = ?1",
            user,
        )
        if not rows:
            return f"the user {user} was removed; choose another with raftmft job set {job.name} --user"
        uid, is_enabled, expires = rows[0]
        if uid != job.uid:
            return (
                f"the user {user} was removed, and another account has that name now; to use it, run raftmft job "
                f"set {job.name} --user {user}"
            )
        if not is_enabled:
            return f"the user {user} is disabled; enable the user, or disable the job"
        if expires and now_ms >= moment_ms(expires):
            return f"the account of {user} has expired; extend it, or disable the job"
        return ""

    def _removed_jobs(self) -> Iterator[int]:
        job = 0
        tables = ["pull_jobs", "removed_pull_jobs"] if self._settings.level >= RELEASE_0_7 else ["pull_jobs"]
        while rows := self.rows("SELECT job FROM pull_files WHERE job > ? ORDER BY job LIMIT 1", job):
            job = rows[0][0]
            if not any(self.rows(f"SELECT 1 FROM {table} WHERE id = ?", job) for table in tables):
                yield job

    def _indexed(self) -> list[tuple[str, list[Key]]]:
        return [
            *((str(job.id), [connection_key(job.settings.connection)]) for job in self.jobs()),
            *((str(job), [REMOVED_JOB]) for job in self._removed_jobs()),
        ]

    def _jobs(self, condition: str, *values: object) -> list[StoredPullJob]:
        return [
            StoredPullJob.of(row)
            for row in self.rows(f"SELECT {jobs.COLUMNS} FROM pull_jobs WHERE {condition}", *values)
        ]

    # --- runs ------------------------------------------------------------------------------------
    def runs(self, job: int, limit: int = -1) -> list[Run]:
        """Returns the job's recent runs, newest first. Only the first can be unfinished."""
        return self._runs("job = ? ORDER BY id DESC LIMIT ?", job, limit)

    def run(self, run: int) -> Run | None:
        """Returns the run with this id, or None if it is unknown or has been forgotten."""
        return next(iter(self._runs("id = ?", run)), None)

    def running(self, limit: int = -1) -> list[Run]:
        """Returns the unfinished runs of all jobs."""
        return self._runs("ended_ms = 0 ORDER BY job LIMIT ?", limit)

    def assignments(self) -> list[Assignment]:
        """Returns who performs the unfinished runs."""
        return list(
            map(
                Assignment._make,
                self.rows("SELECT id, attempt, member, epoch FROM pull_runs WHERE ended_ms = 0 ORDER BY job"),
            )
        )

    def unfinished(self, job: int) -> Run | None:
        """Returns the job's unfinished run, or None."""
        return next(iter(self._runs("job = ? AND ended_ms = 0", job)), None)

    def last_finished(self, job: int) -> Run | None:
        """Returns the job's latest run that has ended, or None."""
        return next(iter(self._runs("job = ? AND ended_ms > 0 ORDER BY id DESC LIMIT 1", job)), None)

    def is_current(self, run: int, attempt: int) -> bool:
        """Returns whether this attempt is the one that should be running."""
        return bool(self.rows("SELECT 1 FROM pull_runs WHERE id = ? AND attempt = ? AND ended_ms = 0", run, attempt))

    def current(self, run: int, attempt: int) -> tuple[StoredPullJob, Run]:
        """Returns the job and the run of the current attempt. Raises Refuse(CONFLICT) for any other attempt."""
        found = self.run(run)
        if found is None or found.is_over or found.attempt != attempt:
            raise Refuse(Code.CONFLICT, f"the run {run} has ended, or has moved to another member")
        return self._jobs("id = ?", found.job)[0], found

    def _runs(self, condition: str, *values: object) -> list[Run]:
        return [Run.of(row) for row in self.rows(f"SELECT {runs.COLUMNS} FROM pull_runs WHERE {condition}", *values)]

    # --- files -----------------------------------------------------------------------------------
    def file(self, job: int, key: bytes) -> FileRecord | None:
        """Returns the job's record of the remote file with this key, or None."""
        return next(iter(self._files("job = ? AND key = ?", job, key)), None)

    def files(
        self, job: int, *, state: str | None = None, before: int | None = None, limit: int = 100
    ) -> list[FileRecord]:
        """Returns the job's records, newest first, optionally those in one state and with a number below `before`."""
        return self._files(
            "job = ? AND number < ? AND state = coalesce(?, state) ORDER BY number DESC LIMIT ?",
            job,
            before or _LAST,
            state,
            limit,
        )

    def files_numbered(self, job: int, number: int) -> list[FileRecord]:
        """Returns the job's records that one entry has written."""
        return self._files("job = ? AND number = ?", job, number)

    def lost_files(self, job: int) -> int:
        """Returns the number of the job's lost files that nobody has acknowledged."""
        if self._settings.level < RELEASE_0_4:
            return 0
        return int(self.rows(f"SELECT count(*) FROM {LOST_FILES}", job)[0][0])

    def rescued(self, job: StoredPullJob) -> dict[bytes, FileRecord]:
        """Returns the records of the job's rescued files (rescued.py) by their keys, oldest first."""
        rows = self.rows(
            f"SELECT f.* FROM held CROSS JOIN pull_files f INDEXED BY pull_files_held ON number = id AND "
            f"state = '{HELD}' WHERE parent = ? AND name > ? AND name < ? ORDER BY +id",
            NOWHERE,
            f"{job.name}/".encode(),
            f"{job.name}0".encode(),
        )
        return {record.key: record for record in (FileRecord(*row) for row in rows)}

    def removal_problem(self, job: StoredPullJob) -> str:
        """Returns why the job cannot be removed, or "" if it can."""
        return (
            (
                f"the job {job.name} has rescued files that may exist nowhere else; deliver them with raftmft job run "
                f"{job.name}, or delete them with raftmft inspection drop"
            )
            if self.rescued(job)
            else ""
        )

    def has_live_version(self, job: int, path: bytes) -> bool:
        """Returns whether the job has the record of a file at this path that may still be on the server."""
        return bool(
            self.rows(f"SELECT 1 FROM {AT_PATH} AND state NOT IN {(REMOVED, LOST, ACKNOWLEDGED)} LIMIT 1", job, path)
        )

    def waiting_since(self, job: int, path: bytes) -> int | None:
        """Returns since when the job has waited for any version of a remote path, or for its inspection."""
        rows = self.rows(f"SELECT min(time_ms) FROM {AT_PATH} AND state IN {(WAITING, READY, HELD)}", job, path)
        return rows[0][0] if rows else None

    def last_version(self, job: int, path: bytes) -> FileRecord | None:
        """Returns the record of the latest version of a remote path that the job has read or was told to skip."""
        rows = self.rows(
            f"SELECT * FROM {AT_PATH} AND state IN {(*READ, REMOVED, EXISTING)} ORDER BY number DESC LIMIT 1", job, path
        )
        return FileRecord(*rows[0]) if rows else None

    def files_at(self, job: int, path: bytes) -> list[FileRecord]:
        """Returns the job's records of all versions of a remote path, newest first."""
        rows = self.rows(f"SELECT * FROM {AT_PATH} ORDER BY number DESC", job, path)
        return [FileRecord(*row) for row in rows]

    def unremoved(self, job: int, after: bytes, limit: int) -> list[FileRecord]:
        """Returns the records that follow the key `after`, in that order, except for those of removed files."""
        return self._files(f"job = ? AND key > ? AND state != '{REMOVED}' ORDER BY key LIMIT ?", job, after, limit)

    def is_marker_used(self, job: int, marker: bytes, path: bytes | None = None) -> bool:
        """Returns whether the job has stored any file, or a version of `path`, with the marker that has this key."""
        stored = f"state IN ('{TAKEN}', '{HELD}', '{REMOVED}')"
        if path is not None:
            return bool(self.rows(f"SELECT 1 FROM {AT_PATH} AND marker = ? AND {stored}", job, path, marker))
        return bool(
            self.rows(
                f"SELECT 1 FROM pull_files INDEXED BY pull_files_by_marker WHERE job = ? AND marker = ? "
                f"AND marker != x'' AND {stored} LIMIT 1",
                job,
                marker,
            )
        )

    def partials(self, job: StoredPullJob) -> list[bytes]:
        """Returns the keys of the files that the job has stored a part of."""
        return [
            key
            for (key,) in self.rows(
                "SELECT key FROM resumable WHERE uid = ? AND link = ? ORDER BY key", job.uid, job.session_source
            )
        ]

    def _files(self, condition: str, *values: object) -> list[FileRecord]:
        return [FileRecord(*row) for row in self.rows(f"SELECT * FROM pull_files WHERE {condition}", *values)]


def connection_key(connection: str) -> Key:
    """Returns the key of the jobs that use a connection."""
    return key_of("connection", connection)

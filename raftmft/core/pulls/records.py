"""Changes the records of remote files (files.py).

Losing the record of a stored file would have it taken twice, and marking a file as stored too early would have it
deleted on the server. Only the entry that stores a file (uploads.py) therefore creates such a record.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, RELEASE_0_7, Handlers
from raftmft.core.fs.resumable import ResumableUploads
from raftmft.core.fs.resumable_store import ResumableOwner
from raftmft.core.inspection.pending import NOWHERE
from raftmft.core.outcome import Code
from raftmft.core.pulls.commands import PullMark, PullMarkShared, PullNote
from raftmft.core.pulls.files import (
    FAILED,
    HELD,
    LOST,
    OUTSTANDING,
    READY,
    REFUSED,
    REMOVED,
    SKIPPED,
    STORED,
    TAKEN,
    FileRecord,
    Mark,
    RemoteFile,
    retired_key,
)
from raftmft.core.pulls.jobs import StoredPullJob
from raftmft.core.pulls.runs import MAX_LINE_CHARS, Run
from raftmft.core.pulls.store import PullStore
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_RECORDS = 1_000_000
"""A job with this many records takes no further files. Forgetting a record early could duplicate its file."""
MAX_REMOVED_RECORDS = 10_000
"""The records of removed files are only a history, of which each job keeps about this many."""
FORGET_AFTER_MS = 90 * 86_400_000
"""How long complete listings must have lacked a file before its record is deleted."""
MAX_KEYS = 1000
MAX_FILES = 100
"""Limits the records that one command creates."""
MAX_PAUSE_MS = 86_400_000
DELETE_AT_ONCE = 2000


class FileRecords:
    """Applies PullNote, PullMark and PullMarkShared, and writes records for the other handlers."""

    def __init__(self, state: State, settings: ClusterSettings, store: PullStore, resumable: ResumableUploads) -> None:
        self._state = state
        self._settings = settings
        self._store = store
        self._resumable = resumable
        self.handlers: Handlers = {PullNote: self._note, PullMark: self._mark, PullMarkShared: self._mark_shared}

    def put(
        self,
        job: StoredPullJob,
        file: RemoteFile,
        state: str,
        *,
        detail: str = "",
        target: str = "",
        digest: str = "",
        size: int | None = None,
    ) -> None:
        """Creates or replaces the job's record of a file. `size` is the length of its content, if that was read."""
        size = file.size if size is None else size
        key = file.key(job.settings.connection)
        self._store.rows("DELETE FROM pull_files WHERE job = ? AND key = ?", job.id, key)  # REPLACE fires no trigger
        # The time of an outstanding file determines pauses and limits. Others are compared with that of a restore.
        time_ms = self._settings.schedule_ms if state in OUTSTANDING else self._after_restore_ms(job)
        record = FileRecord(
            job.id,
            key,
            self._state.index,
            file.path,
            size,
            file.mtime,
            file.marker,
            state,
            clipped(detail, MAX_LINE_CHARS),
            target,
            digest,
            time_ms,
            0,
            0,
            file.ctime_ns,
        )
        row = record if self._settings.level >= RELEASE_0_5 else record[:-1]
        self._store.rows(f"INSERT INTO pull_files VALUES ({','.join('?' * len(row))})", *row)

    def check_space(self, job: StoredPullJob) -> None:
        """Raises Refuse(LIMIT) if the job cannot record another file."""
        if job.records >= MAX_RECORDS:
            raise Refuse(
                Code.LIMIT,
                f"the job remembers {MAX_RECORDS} files, which is the limit; let it delete or "
                "move the files that it has taken, or divide them among several jobs",
            )

    def released(self, pending: int) -> None:
        """Records that a pending file is being published."""
        is_it = f"number = ? AND state = '{HELD}'"
        for job, size in self._store.rows(f"SELECT job, size FROM pull_files WHERE {is_it}", pending):
            self._store.rows(f"UPDATE pull_files SET state = '{TAKEN}' WHERE {is_it}", pending)
            self.count_taken(job, size)

    def refused(self, pending: int, reason: str) -> None:
        """Records why a pending file is being deleted. A trigger then changes the state of its record (tables.py)."""
        self._store.rows(
            f"UPDATE pull_files SET detail = ? WHERE number = ? AND state = '{HELD}'",
            clipped(reason, MAX_LINE_CHARS),
            pending,
        )
        # No run has counted a rescued file, and an administrator who drops it need not acknowledge its loss too.
        self._store.rows(
            f"UPDATE pull_files SET state = '{REFUSED}', missing_ms = ? WHERE state = '{HELD}' AND number "
            "= (SELECT id FROM held WHERE id = ? AND parent = ?)",
            self._state.now_ms,
            pending,
            NOWHERE,
        )

    def count_taken(self, job: int, size: int) -> None:
        """Adds a published file to the totals of a job."""
        self._store.rows(
            "UPDATE pull_jobs SET taken_files = taken_files + 1, taken_bytes = taken_bytes + ?, "
            "taken_ms = ? WHERE id = ?",
            size,
            self._settings.schedule_ms,
            job,
        )

    def abandon(self, job: StoredPullJob, keys: list[bytes], why: str) -> None:
        """Deletes the job's partial uploads of these files."""
        for key in keys:
            self._resumable.abandon(ResumableOwner(job.uid, job.session_source), key, why)

    def sweep(self) -> bool:
        """Deletes some records of removed jobs. Returns True if there may be more."""
        if not (job := self._store.removed_job()):
            return False
        deleted = self._state.db.execute(
            "DELETE FROM pull_files WHERE job = ?1 AND key IN (SELECT key FROM pull_files "
            "WHERE job = ?1 ORDER BY key LIMIT ?2)",
            (job, DELETE_AT_ONCE),
        ).rowcount
        if deleted < DELETE_AT_ONCE:
            self._store.lookup.put(str(job))
        return True

    def _after_restore_ms(self, job: StoredPullJob) -> int:
        """Returns the state's time, or the moment after the job's last restore if that time has stood still since."""
        if self._settings.level < RELEASE_0_5:
            return self._state.now_ms
        return max(self._state.now_ms, job.restored_ms + 1)

    def _note(self, command: PullNote) -> dict[str, Any]:
        job, _ = self._store.current(command.run, command.attempt)
        file = decoded(command.file)
        now_ms = self._settings.schedule_ms
        if command.state == HELD and file.rescued_key:
            if (rescued := self._store.rescued(job).get(file.rescued_key)) is None:
                return {}
            self._store.rows(
                "UPDATE held SET error = ? WHERE id = ?", clipped(command.detail, MAX_LINE_CHARS), rescued.number
            )
        elif command.state not in (TAKEN, SKIPPED, FAILED):
            raise Refuse(Code.INVALID, "a file cannot be given this state")
        key = file.key(job.settings.connection)
        record = self._store.file(job.id, key)
        if record is None or record.state != command.state:
            if command.state == TAKEN or (record is not None and record.state in STORED):
                return {}  # for example, the publication whose outcome was unknown has been applied
            self.check_space(job)
            self.put(job, file, command.state)
        # Pausing for as long as the problem has lasted doubles the interval between the tries.
        lasted_ms = now_ms - record.time_ms if record is not None and record.state == command.state else 0
        pause_ms = max(0, min(lasted_ms, command.max_pause_ms, MAX_PAUSE_MS))
        self._store.rows(
            "UPDATE pull_files SET detail = ?, retry_ms = ? WHERE job = ? AND key = ?",
            clipped(command.detail, MAX_LINE_CHARS),
            now_ms + pause_ms,
            job.id,
            key,
        )
        if file.ctime_ns and self._settings.level >= RELEASE_0_5:
            self._store.rows("UPDATE pull_files SET ctime_ns = ? WHERE job = ? AND key = ?", file.ctime_ns, job.id, key)
        return {}

    def _mark(self, command: PullMark) -> dict[str, Any]:
        job, run = self._store.current(command.run, command.attempt)
        keys = command.keys
        now_ms = self._state.now_ms
        if len(keys) > MAX_KEYS:
            raise Refuse(Code.INVALID, f"at most {MAX_KEYS} files can be marked at once")
        match command.mark:
            case Mark.REMOVED:
                self._removed(job, run, keys, self._store.using(job.settings.connection))
            case Mark.MARKER_REMOVED:
                self._each(
                    "UPDATE pull_files INDEXED BY pull_files_by_marker SET marker = x'' "
                    "WHERE job = ? AND marker = ? AND marker != x''",
                    job,
                    keys,
                )
            case Mark.DIFFERENT if self._settings.level >= RELEASE_0_4:  # comparing it may have used it up
                self._each(
                    f"UPDATE pull_files SET state = '{READY}', number = {self._state.index}, marker = x'', "
                    f"detail = '', target = '', digest = '', time_ms = {self._settings.schedule_ms}, "
                    f"retry_ms = 0 WHERE job = ? AND key = ? AND state = '{TAKEN}'",
                    job,
                    keys,
                )
            case Mark.DIFFERENT:
                self._each(f"DELETE FROM pull_files WHERE job = ? AND key = ? AND state = '{TAKEN}'", job, keys)
            case Mark.MISSING:
                self._each(
                    f"UPDATE pull_files SET missing_ms = {now_ms} WHERE job = ? AND key = ? AND missing_ms = 0",
                    job,
                    keys,
                )
                self._each(f"DELETE FROM pull_files WHERE job = ? AND key = ? AND state = '{FAILED}'", job, keys)
            case Mark.SEEN:
                self._each("UPDATE pull_files SET missing_ms = 0 WHERE job = ? AND key = ?", job, keys)
            case Mark.EXPIRED:
                self._each(
                    f"DELETE FROM pull_files WHERE job = ? AND key = ? AND state NOT IN {(HELD, LOST)} AND "
                    f"missing_ms BETWEEN 1 AND {now_ms - FORGET_AFTER_MS}",
                    job,
                    keys,
                )
            case Mark.ABANDONED:
                self.abandon(job, list(keys), "the remote file was changed or removed")
            case Mark.DROPPED if self._settings.level >= RELEASE_0_4:
                self._each(f"DELETE FROM pull_files WHERE job = ? AND key = ? AND state IN {OUTSTANDING}", job, keys)
            case _:
                raise Refuse(Code.INVALID, "the mark is unknown")
        return {}

    def _mark_shared(self, command: PullMarkShared) -> dict[str, Any]:
        _, run = self._store.current(command.run, command.attempt)
        if len(command.keys) > MAX_KEYS:
            raise Refuse(Code.INVALID, f"at most {MAX_KEYS} files can be marked at once")
        if (job := self._store.job_by_id(command.job)) is not None:
            self._removed(job, run, command.keys, [job])
        return {}

    def _removed(self, job: StoredPullJob, run: Run, keys: tuple[bytes, ...], jobs: list[StoredPullJob]) -> None:
        """Marks the files in all jobs that have taken them, since whatever appears under their keys is new to each."""
        for key in filter(self._store.rescued(job).__contains__, keys):
            self._store.rows(
                "UPDATE pull_files SET key = ? WHERE job = ? AND key = ?",
                retired_key(key, self._state.index),
                job.id,
                key,
            )
        # Trimming scans the whole history. Keys are hashes, so this does it for one file in 256.
        is_due = self._settings.level < RELEASE_0_7 or any(key.startswith(b"\0") for key in keys)
        for sharing in jobs:
            count = self._each(
                f"UPDATE pull_files SET state = '{REMOVED}', detail = '', retry_ms = 0, missing_ms = 0 "
                f"WHERE job = ?1 AND key = ?2 AND state = '{TAKEN}' AND digest = (SELECT digest FROM "
                f"pull_files WHERE job = {job.id} AND key = ?2)",
                sharing,
                keys,
            )
            if sharing.id == run.job:
                self._store.rows("UPDATE pull_runs SET removed = removed + ? WHERE id = ?", count, run.id)
            if count and sharing.records > MAX_REMOVED_RECORDS and (is_due or sharing.records >= MAX_RECORDS):
                self._store.rows(
                    f"DELETE FROM pull_files WHERE job = ?1 AND key IN (SELECT key FROM pull_files WHERE job = ?1 AND "
                    f"state = '{REMOVED}' ORDER BY number DESC LIMIT -1 OFFSET ?2)",
                    sharing.id,
                    MAX_REMOVED_RECORDS,
                )

    def _each(self, statement: str, job: StoredPullJob, keys: tuple[bytes, ...]) -> int:
        return self._state.db.executemany(statement, [(job.id, key) for key in keys]).rowcount


def decoded(text: str) -> RemoteFile:
    """Returns the remote file that a command describes. Raises Refuse(INVALID)."""
    try:
        return RemoteFile.decode(text)
    except ValueError, RecursionError:
        raise Refuse(Code.INVALID, "the description of the remote file is malformed") from None

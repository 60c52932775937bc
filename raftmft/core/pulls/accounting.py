"""Keeps account of the files that a job has listed but not stored. Requires feature level 13.

A mailbox server hands out a file only once. The job therefore records each file before it opens it. Whatever then
happens to the transfer or to the node, a later listing that lacks the file shows the loss.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.names import text_of
from raftmft.core.outcome import Code
from raftmft.core.pulls.commands import PullAcknowledge, PullLose, PullObserve, PullRecognize, PullSkip
from raftmft.core.pulls.files import (
    ACKNOWLEDGED,
    EXISTING,
    FAILED,
    LOST,
    OUTSTANDING,
    READ,
    READY,
    REFUSED,
    TAKEN,
    WAITING,
    RemoteFile,
    retired_key,
)
from raftmft.core.pulls.jobs import StoredPullJob
from raftmft.core.pulls.records import MAX_FILES, MAX_RECORDS, FileRecords, decoded
from raftmft.core.pulls.runs import MAX_LINE_CHARS
from raftmft.core.pulls.store import AT_PATH, LOST_FILES, PullStore
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped, counted

ACKNOWLEDGE_AT_ONCE = 2000
SKIPPED_EXISTING = "it was on the server when an administrator skipped the existing files"
UNCHANGED = "the server has since listed it with another time or path, but with the same content"
Value = dict[str, Any]


class FileAccounting:
    """The handlers."""

    def __init__(self, context: Context, store: PullStore, records: FileRecords) -> None:
        self._state = context.state
        self._audit = context.audit
        self._store = store
        self._records = records
        self.handlers: Handlers = {
            PullObserve: self._observe,
            PullLose: self._lose,
            PullRecognize: self._recognize,
            PullAcknowledge: self._acknowledge,
            PullSkip: self._skip,
        }

    def _observe(self, command: PullObserve) -> Value:
        job, _ = self._store.current(command.run, command.attempt)
        if command.state not in (WAITING, READY):
            raise Refuse(Code.INVALID, "a file cannot be given this state")
        for file in _files_of(command.files):
            key = file.key(job.settings.connection)
            record = self._store.file(job.id, key)
            if record is None and job.records >= MAX_RECORDS:  # its upload is refused before the file is opened
                continue
            if record is not None and record.state in (*READ, EXISTING, FAILED):
                continue
            earlier = f"{AT_PATH} AND (state = '{WAITING}' OR (state = '{READY}' AND key = ?))"
            ((since_ms,),) = self._store.rows(f"SELECT min(time_ms) FROM {earlier}", job.id, file.path, key)
            self._store.rows(f"DELETE FROM {earlier}", job.id, file.path, key)
            self._records.put(job, file, command.state)
            self._store.rows(
                "UPDATE pull_files SET time_ms = min(time_ms, coalesce(?, time_ms)) WHERE job = ? AND key = ?",
                since_ms,
                job.id,
                key,
            )
        return {}

    def _lose(self, command: PullLose) -> Value:
        job, run = self._store.current(command.run, command.attempt)
        _check_count(command.keys)
        for key in command.keys:
            if (record := self._store.file(job.id, key)) is None or record.state not in (*OUTSTANDING, REFUSED):
                continue
            detail = clipped(command.detail + (record.detail and f"; before that: {record.detail}"), MAX_LINE_CHARS)
            # Without a time, the next file of this name and size has the same key, and would replace the record.
            kept_as = key if record.mtime is not None else retired_key(key, self._state.index)
            self._store.rows(
                f"UPDATE pull_files SET key = ?, state = '{LOST}', number = ?, detail = ?, time_ms = ?, "
                "marker = x'', retry_ms = 0, missing_ms = 0 WHERE job = ? AND key = ?",
                kept_as,
                self._state.index,
                detail,
                self._state.now_ms,
                job.id,
                key,
            )
            self._audit.admin(
                f"job run {job.name}: run {run.id} lost {_shown(record.path)}: {detail}", member=run.member
            )
        return {}

    def _recognize(self, command: PullRecognize) -> Value:
        job, run = self._store.current(command.run, command.attempt)
        if len(command.keys) != len(command.files):
            raise Refuse(Code.INVALID, "each file needs the key of its record")
        for old_key, file in zip(command.keys, _files_of(command.files), strict=True):
            key = file.key(job.settings.connection)
            old = self._store.file(job.id, old_key)
            present = self._store.file(job.id, key)
            if old is None or old.state not in (*READ, EXISTING) or (present and present.state in (*READ, EXISTING)):
                continue
            self._store.rows(f"DELETE FROM {AT_PATH} AND (key = ? OR state = '{WAITING}')", job.id, file.path, key)
            self._store.rows(
                "UPDATE pull_files SET key = ?, path = ?, mtime = ?, marker = ?, detail = ?, "
                "retry_ms = 0, missing_ms = 0 WHERE job = ? AND key = ?",
                key,
                file.path,
                file.mtime,
                file.marker,
                UNCHANGED if old.state == TAKEN else old.detail,
                job.id,
                old_key,
            )
            if old.state == TAKEN:
                self._audit.admin(
                    f"job run {job.name}: run {run.id} did not take {_shown(file.path)}, because it has "
                    f"the content that was stored as {clipped(old.target, MAX_LINE_CHARS)}",
                    member=run.member,
                )
        return {}

    def _acknowledge(self, command: PullAcknowledge) -> Value:
        job = self._store.require(command.job)
        rows = self._store.rows(
            f"SELECT key, path FROM {LOST_FILES} AND number <= ? AND ? IN (path, x'') ORDER BY number, key LIMIT ?",
            job.id,
            command.through,
            command.path,
            ACKNOWLEDGE_AT_ONCE,
        )
        for key, _ in rows:
            self._store.rows(
                f"UPDATE pull_files SET state = '{ACKNOWLEDGED}', missing_ms = ? WHERE job = ? AND key = ?",
                self._state.now_ms,
                job.id,
                key,
            )
        if rows:
            self._audit.admin(
                f"job acknowledge {job.name}: {_some([path for _, path in rows], 'lost file')}", actor=command.actor
            )
        return {"files": len(rows), "more": len(rows) == ACKNOWLEDGE_AT_ONCE}

    def _skip(self, command: PullSkip) -> Value:
        job = self._store.require(command.job)
        if job.version != command.version or self._store.unfinished(job.id) is not None:
            raise Refuse(
                Code.CONFLICT,
                f"the job {job.name} is running, or was changed meanwhile; disable it, and run "
                f"raftmft job skip-existing {job.name}",
            )
        self._records.check_space(job)
        files = [file for file in _files_of(command.files) if not self._is_settled(job, file)]
        for file in files:
            self._records.put(job, file, EXISTING, detail=SKIPPED_EXISTING)
        if files:
            self._audit.admin(
                f"job skip-existing {job.name}: {_some([file.path for file in files], 'file')}", actor=command.actor
            )
        return {"files": len(files)}

    def _is_settled(self, job: StoredPullJob, file: RemoteFile) -> bool:
        record = self._store.file(job.id, file.key(job.settings.connection))
        return record is not None and record.state in (*READ, EXISTING)


def _files_of(texts: tuple[str, ...]) -> list[RemoteFile]:
    _check_count(texts)
    return list(map(decoded, texts))


def _check_count(items: tuple[object, ...]) -> None:
    if len(items) > MAX_FILES:
        raise Refuse(Code.INVALID, f"at most {MAX_FILES} files can be recorded at once")


def _shown(path: bytes) -> str:
    return clipped(text_of(path), MAX_LINE_CHARS)


def _some(paths: list[bytes], noun: str) -> str:
    return f"{counted(len(paths), noun)} ({_shown(paths[0])}{', ...' * (len(paths) > 1)})"

"""Applies the commands for pull jobs and their runs.

A job has at most one unfinished run. Whatever ends an attempt also ends its session in the same entry, so a former
owner that is still running can store nothing more.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, Handlers
from raftmft.core.connections.registry import Connections
from raftmft.core.connections.store import StoredConnection, only_sends
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.sessions import Sessions
from raftmft.core.members.registry import Members
from raftmft.core.names import text_of
from raftmft.core.outcome import Code
from raftmft.core.pulls.commands import (
    PullAssign,
    PullBegin,
    PullCancel,
    PullEnd,
    PullForget,
    PullJobRemove,
    PullJobSet,
    PullLogin,
    PullRewind,
)
from raftmft.core.pulls.files import HELD, LOST
from raftmft.core.pulls.jobs import MOVE, NAME, NAME_RULE, InvalidSetting, JobSettings, StoredPullJob
from raftmft.core.pulls.locations import has_other_target, location_of, location_problem
from raftmft.core.pulls.records import FileRecords
from raftmft.core.pulls.runs import CANCELLED, DONE, FAILED, MAX_LINE_CHARS, RUNNING, PullRunReport, Run
from raftmft.core.pulls.store import AT_PATH, REMOVED_JOB, PullStore, connection_key
from raftmft.core.rules.destinations.health import REFUSED
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped, counted

MAX_JOBS = 100_000
MAX_JOBS_BELOW_13 = 1000
MAX_JOBS_PER_CONNECTION = 1000
"""The jobs of one connection may share remote files, so the removal of a file visits all of them."""
MAX_REMOVED_JOBS = 10_000
"""This many removed jobs keep their records for a successor."""
MAX_ENDED_RUNS = 50
"""The length of each job's history."""
MAX_ATTEMPTS = 20
"""A run fails after this many, because it may be what makes its members fail."""
RETRY_PAUSES_MS = (60_000, 300_000, 900_000)
PROBE_PAUSES_MS = (60_000,) * 200
"""While a login is refused, each retry also waits for the connection's next probe. For a key, they last 17 hours."""
"""The pauses before the extra runs that follow a temporary failure, so that it does not cost a daily job a day."""
MAX_SETTINGS_CHARS = 2000
MAX_FORMER_CONNECTIONS = 8
LAST_JOB = "last_pull_job"
"""The key in `settings` of the highest id so far. One entry can add several jobs, so its index is no id."""
Value = dict[str, Any]


class PullJobs:
    """The handlers."""

    def __init__(
        self,
        context: Context,
        store: PullStore,
        records: FileRecords,
        members: Members,
        sessions: Sessions,
        connections: Connections,
        profiles: Profiles,
    ) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._store = store
        self._records = records
        self._members = members
        self._sessions = sessions
        self._connections = connections
        self._profiles = profiles
        connections.jobs_using = lambda connection: [job.name for job in store.using(connection)]
        connections.on_redirect = self._redirected
        connections.on_success = self._resume
        self.handlers: Handlers = {
            PullJobSet: self._set,
            PullJobRemove: self._remove,
            PullForget: self._forget,
            PullBegin: self._begin,
            PullAssign: self._assign,
            PullEnd: self._end,
            PullCancel: self._cancel,
            PullLogin: self._login,
            PullRewind: self._rewind,
        }

    # --- jobs ------------------------------------------------------------------------------------
    def _redirected(self, before: StoredConnection) -> None:
        """What was read from one server must neither be continued from another, nor justify a removal there."""
        why = "the job's connection was changed"
        for job in self._store.using(before.name):
            self._remember(job, before)
            self._restart(job, why)
            self._records.abandon(job, self._store.partials(job), why)

    def _remember(self, job: StoredPullJob, connection: StoredConnection) -> None:
        """Keeps where a connection has led, because the relative paths in the job's records begin there."""
        if self._settings.level >= RELEASE_0_5 and job.records:
            latest = [
                connection.name,
                {
                    field: value
                    for field, value in connection.spec.items()
                    if field in ("url", "implicit_tls") or field.startswith("s3_")
                },
            ]
            former = [latest, *(one for one in self._store.former_connections(job.id) if one != latest)]
            self._update(job, former_connections=json.dumps(former[:MAX_FORMER_CONNECTIONS], sort_keys=True))

    def _set(self, command: PullJobSet) -> Value:
        settings = self._checked(command.settings)
        details = settings.describe() + (command.location and f", location={command.location}")
        self._audit.admin(
            f"job {'set' if command.base else 'add'} {command.name}: {clipped(details, MAX_SETTINGS_CHARS)}",
            actor=command.actor,
        )
        if command.base:
            return self._change(self._store.require(command.name), settings, command)
        self._check_new(command.name)
        last = self._settings.get(LAST_JOB, 0)
        number = self._store.predecessor(command.name, settings) or last + 1
        self._index(number, settings)
        self._settings.put(LAST_JOB, max(last, number))
        self._store.rows(
            "INSERT INTO pull_jobs (id, name, version, settings, uid, added_ms, due_ms, location) "
            "VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?6, ?7)",
            number,
            command.name,
            self._state.index,
            settings.encode(),
            self._uid_of(settings.user),
            self._settings.schedule_ms,
            command.location or self._location_of(settings),
        )
        if number <= last:
            self._store.rows(
                "UPDATE pull_jobs SET (records, restored_ms, is_catching_up) = (SELECT records, restored_ms, "
                "is_catching_up FROM removed_pull_jobs WHERE id = ?1) WHERE id = ?1",
                number,
            )
            self._store.rows("DELETE FROM removed_pull_jobs WHERE id = ?", number)
        elif self._settings.level >= RELEASE_0_7 and self._settings.is_paused:  # the lost cluster may have had it
            self._update(self._store.require(command.name), restored_ms=self._state.now_ms, is_catching_up=1)
        return {}

    def _index(self, job: int, settings: JobSettings) -> None:
        keys = [connection_key(settings.connection)]
        self._store.lookup.put(str(job), keys)
        if self._store.lookup.is_crowded(keys, MAX_JOBS_PER_CONNECTION):
            raise Refuse(
                Code.LIMIT,
                f"a connection can have at most {MAX_JOBS_PER_CONNECTION} jobs; add another "
                "connection to the same server",
            )

    def _checked(self, text: str) -> JobSettings:
        try:
            settings = JobSettings.decode(text)
            settings.check(self._settings.level)
            if settings.level > self._settings.level:
                raise ValueError
        except InvalidSetting as error:
            raise Refuse(Code.INVALID, str(error)) from None
        except ValueError, RecursionError:
            raise Refuse(Code.INVALID, "the settings of the job are malformed") from None
        if self._connections.require(settings.connection).spec.get("as2_partner"):
            raise Refuse(Code.INVALID, only_sends(settings.connection))
        return settings

    def _check_new(self, name: str) -> None:
        if not NAME.fullmatch(name):
            raise Refuse(Code.INVALID, NAME_RULE)
        if self._store.job(name) is not None:
            raise Refuse(Code.EXISTS, f"the job {name} exists; change it with raftmft job set")
        limit = MAX_JOBS if self._settings.level >= RELEASE_0_4 else MAX_JOBS_BELOW_13
        if self._store.rows("SELECT count(*) FROM pull_jobs")[0][0] >= limit:
            raise Refuse(Code.LIMIT, f"a cluster can have at most {limit} jobs; remove one first")

    def _uid_of(self, user: str) -> int:
        if not (rows := self._store.rows("SELECT uid FROM users WHERE name = ?", user)):
            raise Refuse(Code.NO_USER, f"there is no user {clipped(user)}; see raftmft user list")
        return int(rows[0][0])

    def _location_of(self, settings: JobSettings) -> str:
        return location_of(settings, self._profiles.of(settings.user).view)

    def _change(self, job: StoredPullJob, settings: JobSettings, command: PullJobSet) -> Value:
        old = job.settings
        if job.version != command.base:
            raise Refuse(Code.CONFLICT, f"the job {job.name} was changed meanwhile; try again")
        self._index(job.id, settings)
        if settings.connection != old.connection:
            self._remember(job, self._connections.require(old.connection))
        uid = self._uid_of(settings.user) if command.binds_user or settings.user != old.user else job.uid
        location = command.location or job.location
        if not command.location and has_other_target(old, settings):
            location = self._location_of(settings)
        is_relocated = (uid, location, _placement(settings)) != (job.uid, job.location, _placement(old))
        if old.enabled and not settings.enabled:
            self._cancel_run(job, "the job was disabled", command.actor)
        elif is_relocated or self._settings.level < RELEASE_0_4:
            # Otherwise, the attempt first finishes its current file, which the server may not send twice.
            self._restart(job, "the job was changed")
        if is_relocated:
            self._records.abandon(job, self._store.partials(job), "the job was changed")
        if (settings.schedule, settings.enabled) != (old.schedule, old.enabled):
            self._update(job, due_ms=self._settings.schedule_ms, retry_ms=0, retries=0)
        self._update(job, version=self._state.index, settings=settings.encode(), uid=uid, location=location)
        return {}

    def follow_rename(self, name: str, settings: JobSettings, location: str, why: str) -> None:
        """Stores the new names of a job's user and target. Both are the same as before, so partial uploads remain."""
        job = self._store.require(name)
        self._index(job.id, settings)
        self._restart(job, why)
        self._update(job, version=self._state.index, settings=settings.encode(), location=location)

    def _remove(self, command: PullJobRemove) -> Value:
        job = self._store.require(command.name)
        if problem := self._store.removal_problem(job):
            raise Refuse(Code.CONFLICT, problem)
        self._cancel_run(job, "the job was removed", command.actor)
        self._records.abandon(job, self._store.partials(job), "the job was removed")
        self._store.rows("DELETE FROM pull_runs WHERE job = ?", job.id)
        if job.records and self._settings.level >= RELEASE_0_7:
            self._keep_records(job)
        else:
            self._store.lookup.put(str(job.id), [REMOVED_JOB])
        self._store.rows("DELETE FROM pull_jobs WHERE id = ?", job.id)
        self._records.sweep()
        self._audit.admin(f"job remove {job.name}", actor=command.actor)
        return {}

    def _keep_records(self, job: StoredPullJob) -> None:
        settings = job.settings
        self._store.lookup.put(str(job.id))
        self._store.rows(
            "INSERT INTO removed_pull_jobs SELECT id, name, ?, ?, ?, ?, records, restored_ms, is_catching_up "
            "FROM pull_jobs WHERE id = ?",
            *(settings.connection, settings.source_path, settings.patterns, self._state.index, job.id),
        )
        for (oldest,) in self._store.rows(
            "SELECT id FROM removed_pull_jobs ORDER BY removed_at DESC, id DESC LIMIT 1 OFFSET ?", MAX_REMOVED_JOBS
        ):
            self._store.rows("DELETE FROM removed_pull_jobs WHERE id = ?", oldest)
            self._store.lookup.put(str(oldest), [REMOVED_JOB])

    def _forget(self, command: PullForget) -> Value:
        job = self._store.require(command.job)
        path = clipped(text_of(command.path), MAX_LINE_CHARS)
        count = self._state.db.execute(
            f"DELETE FROM {AT_PATH} AND state NOT IN {(HELD, LOST)}", (job.id, command.path)
        ).rowcount
        if not count and (kept := self._store.files_at(job.id, command.path)):
            if kept[0].state == LOST:
                raise Refuse(
                    Code.CONFLICT,
                    f"{path} is lost, and is taken if the partner provides it again; see "
                    f"raftmft job acknowledge {job.name}",
                )
            raise Refuse(Code.CONFLICT, f"{path} awaits its inspection; see raftmft inspection list")
        if not count:
            raise Refuse(
                Code.NOT_FOUND, f"the job {job.name} has no record of {path}; see raftmft job files {job.name}"
            )
        self._audit.admin(f"job forget {job.name}: {path}", actor=command.actor)
        self._restart(job, "a file was forgotten")  # the run may be about to delete the file on the server
        return {"files": count}

    def _rewind(self, command: PullRewind) -> Value:
        job = self._store.require(command.job)
        now_ms = self._state.stamp_ms
        due_ms = min(job.due_ms, command.due_ms)
        self._update(
            job,
            due_ms=due_ms,
            retry_ms=min(job.retry_ms, max(now_ms, due_ms) + RETRY_PAUSES_MS[0]),
            added_ms=min(job.added_ms, now_ms),
            succeeded_ms=min(job.succeeded_ms, now_ms),
            taken_ms=min(job.taken_ms, now_ms),
        )
        return {}

    def _resume(self, connection: str) -> None:
        """Repeats the failed scheduled runs of a connection that has passed a test."""
        for job in self._store.using(connection):
            if job.error and (last := self._store.last_finished(job.id)) and not last.is_manual:
                self._update(job, retry_ms=max(self._settings.schedule_ms, job.due_ms + 1), retries=0)

    def _update(self, job: StoredPullJob, **columns: object) -> None:
        self._store.rows(
            f"UPDATE pull_jobs SET {', '.join(f'{name} = ?' for name in columns)} WHERE id = ?",
            *columns.values(),
            job.id,
        )

    # --- runs ------------------------------------------------------------------------------------
    def restored(self) -> None:
        """Cancels the runs that a restored state contains, and notes that its records are older than the restore."""
        for (name,) in self._store.rows(
            "SELECT name FROM pull_jobs WHERE id IN (SELECT job FROM pull_runs WHERE ended_ms = 0) ORDER BY name"
        ):
            self._cancel_run(self._store.require(name), "the cluster was restored")
        # While the state's time stands still, records are 1 ms later than the previous restore (records.py).
        restored = "max(?, restored_ms + 1)" if self._settings.level >= RELEASE_0_5 else "?"
        self._store.rows(f"UPDATE pull_jobs SET restored_ms = {restored}, retry_ms = 0", self._state.now_ms)
        for table in ("pull_jobs", "removed_pull_jobs") if self._settings.level >= RELEASE_0_7 else ():
            self._store.rows(
                f"UPDATE {table} SET is_catching_up = 1, restored_ms = max(restored_ms, ?)", self._state.now_ms
            )

    def _begin(self, command: PullBegin) -> Value:
        state = self._state
        job = self._store.require(command.job)
        if self._settings.is_paused:
            raise Refuse(
                Code.CONFLICT, "a restored cluster runs no jobs while it is paused; see raftmft resume --dry-run"
            )
        if (running := self._store.unfinished(job.id)) is not None:
            raise Refuse(Code.CONFLICT, f"the job {job.name} is already running, as run {running.id}")
        if not command.due_ms:
            self._audit.admin(f"job run {job.name}: run {state.index} was requested", actor=command.actor)
        elif command.due_ms <= job.due_ms or not job.settings.enabled:
            raise Refuse(Code.CONFLICT, "the scheduled run has already begun, or the job is disabled")
        else:
            self._update(
                job, due_ms=command.due_ms, retry_ms=0, retries=job.retries + 1 if command.due_ms == job.retry_ms else 0
            )
        self._store.rows(
            "INSERT INTO pull_runs (id, job, actor, is_manual, member, epoch, attempt, state, began_ms) "
            "VALUES (?, ?, ?, ?, ?, ?, 1, ?, ?)",
            state.index,
            job.id,
            clipped(command.actor),
            not command.due_ms,
            command.member,
            self._members.epoch(command.member),
            RUNNING,
            self._settings.schedule_ms,
        )
        return {"run": state.index}

    def _login(self, command: PullLogin) -> Value:
        job, run = self._store.current(command.run, command.attempt)
        if not run.epoch or self._members.epoch(run.member) != run.epoch:
            raise Refuse(Code.CONFLICT, f"the member of the run {run.id} was declared dead or has restarted")
        if problem := self._store.user_problem(job, self._state.access_ms) or location_problem(job, self._profiles):
            raise Refuse(Code.PERMISSION, problem)
        self._sessions.end_by_source(job.session_source, "the run has reconnected")
        self._sessions.begin_pull(
            job.uid,
            job.settings.user,
            run.member,
            run.epoch,
            command.address,
            source=job.session_source,
            client=f"job {job.name}, connection {job.settings.connection}",
        )
        return {"session": self._state.index, "uid": job.uid}

    def _assign(self, command: PullAssign) -> Value:
        job, run = self._store.current(command.run, command.attempt)
        if run.attempt >= MAX_ATTEMPTS:
            error = f"the run was interrupted {run.attempt} times by the failure or restart of a node; see their logs"
            return self._end(PullEnd(run.id, run.attempt, error, wants_retry=True))
        self._store.rows(
            "UPDATE pull_runs SET member = ?, epoch = ? WHERE id = ?",
            command.member,
            self._members.epoch(command.member),
            run.id,
        )
        self._restart(job, "the run has moved to another member")
        return {}

    def _restart(self, job: StoredPullJob, why: str) -> None:
        """Begins the next attempt of the job's run, if it has one."""
        self._store.rows("UPDATE pull_runs SET attempt = attempt + 1 WHERE job = ? AND ended_ms = 0", job.id)
        self._sessions.end_by_source(job.session_source, why)

    def _end(self, command: PullEnd) -> Value:
        job, run = self._store.current(command.run, command.attempt)
        error = clipped(command.error, MAX_LINE_CHARS)
        now_ms = self._settings.schedule_ms
        try:
            report = PullRunReport.decode(command.report)
        except ValueError, TypeError, RecursionError:
            raise Refuse(Code.INVALID, "the report of the run is malformed") from None
        previous = self._store.last_finished(job.id)
        self._close(job, run, FAILED if error else DONE, error, report)
        self._connections.note_use(job.settings.connection, f"job {job.name}", run.member, error)
        if error:
            self._update(job, error=error, failed_runs=job.failed_runs + 1, failures=job.failures + 1)
        else:
            self._update(job, error="", failed_runs=0, succeeded_ms=now_ms)
            if self._settings.level >= RELEASE_0_7 and not self._store.is_behind(job):
                self._update(job, is_catching_up=0)
        is_refused = self._settings.level >= RELEASE_0_6 and self._store.rows(
            "SELECT 1 FROM destinations WHERE name = ? AND result = ?", CONNECTION + job.settings.connection, REFUSED
        )
        pauses_ms = PROBE_PAUSES_MS if is_refused else RETRY_PAUSES_MS
        if not run.is_manual and command.wants_retry and job.retries < len(pauses_ms):
            self._update(job, retry_ms=max(now_ms, job.due_ms) + pauses_ms[job.retries])

        if (
            run.is_idle
            and previous is not None
            and previous.is_idle
            and (previous.error, previous.report) == (error, report)
        ):
            self._store.rows("DELETE FROM pull_runs WHERE id = ?", previous.id)
            self._store.rows("UPDATE pull_runs SET repeats = ? WHERE id = ?", previous.repeats + 1, run.id)
        # Polls that find nothing, and failures that continue, would otherwise fill the audit log.
        failed_before = previous.report.failed if previous is not None else 0
        if not run.is_idle or bool(error) != bool(job.error) or report.failed > failed_before:
            self._audit.admin(
                f"job run {job.name}: run {run.id} {_summary(job, run, error, report)}",
                actor=run.actor,
                member=run.member,
            )
        return {}

    def _cancel(self, command: PullCancel) -> Value:
        job = self._store.require(command.job)
        run = self._store.unfinished(job.id)
        self._cancel_run(job, "an administrator cancelled it", command.actor)
        return {"run": run.id if run is not None else 0}

    def _cancel_run(self, job: StoredPullJob, why: str, actor: str = "") -> None:
        if (run := self._store.unfinished(job.id)) is None:
            return
        self._audit.admin(f"job run {job.name}: run {run.id} was cancelled: {why}", actor=actor)
        self._close(job, run, CANCELLED, why, PullRunReport())

    def _close(self, job: StoredPullJob, run: Run, state: str, error: str, report: PullRunReport) -> None:
        """Ends a run and its session, and forgets the oldest runs."""
        self._store.rows(
            "UPDATE pull_runs SET state = ?, ended_ms = ?, error = ?, report = ? WHERE id = ?",
            state,
            max(1, self._settings.schedule_ms),
            error,
            report.encode(),
            run.id,
        )
        self._store.rows(
            "DELETE FROM pull_runs WHERE id IN (SELECT id FROM pull_runs WHERE job = ? "
            "ORDER BY id DESC LIMIT -1 OFFSET ?)",
            job.id,
            MAX_ENDED_RUNS,
        )
        self._sessions.end_by_source(job.session_source, "the run has ended")


def _placement(settings: JobSettings) -> tuple[object, ...]:
    """Returns the settings that decide where and how a remote file is stored."""
    return settings.connection, settings.source_path, settings.target_path, settings.if_exists


def _summary(job: StoredPullJob, run: Run, error: str, report: PullRunReport) -> str:
    parts = [f"took {counted(run.taken, 'file')}"]
    if run.removed:
        parts.append(f"{'moved' if job.settings.after == MOVE else 'deleted'} {run.removed} on the server")
    if report.problems:
        path, reason = report.problems[0]
        parts.append(f"has problems with {counted(report.failed, 'file')} ({path}: {reason})")
    return ", ".join(parts) + (error and f", and failed: {error}")

"""The pause of a restored cluster, which lasts until an administrator runs `raftmft resume`.

A restored state is older than the world around it. The disks of former members may have content that it does not
reference, its events may have been delivered already, and its audit log forks from the one that the syslog
receiver has. The cluster that made the backup may even be running still. A restored cluster therefore serves clients,
but its background tasks check `settings.is_paused` before they delete anything or contact another system.

The pause is part of the replicated state, so it applies to members that join later and survives restarts. `apply`
itself is unaffected: events are still created, and the retention clock keeps running. At the end of the pause, the
backup's events are held for a decision (rules/holds.py).
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict, replace

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, RELEASE_0_7, Handlers
from raftmft.core.lookups import scope_of
from raftmft.core.members.commands import ClusterPause, ClusterResume
from raftmft.core.members.rsa_keys import RSA_MIGRATED_MS
from raftmft.core.outcome import Code
from raftmft.core.retention.management import Retention
from raftmft.core.rules.commands import EventRetry
from raftmft.core.rules.event import ASK_RECEIVER, HELD, UNKNOWN
from raftmft.core.rules.events import AT_ONCE, FAILED, MAX_RETRIED
from raftmft.core.rules.holds import RESTORED_INDEX, RESTORED_MS
from raftmft.core.rules.triggers import SCHEDULE
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.settings import PAUSE, ClusterSettings
from raftmft.core.state import Refuse
from raftmft.core.values import NoValue, ResumeValue
from raftmft.core.wiring import Context
from raftmft.immutable import immutable
from raftmft.text.display import clipped

COMMAND = "raftmft resume"
EFFECTS = "the cluster frees no disk space and runs no rules, schedules, retention, backups or syslog forwarding"
NOTICE = (
    f"After a restore, {EFFECTS}. It stays paused until you run '{COMMAND}'; add --dry-run to see what that will "
    "delete and send."
)
NOT_PAUSED = "the cluster is not paused, so there is nothing to resume; see raftmft status"
MAX_SOURCE_CHARS = 300
MAX_SNAPSHOT_CHARS = 80
MAX_ERROR_CHARS = 150
RESTORED = "the outcome is unknown, because the cluster was restored from a backup in which this event was not done"
_HELD_UP_TO = "resume_held_up_to"


@immutable
class Pause:
    """The restore that paused the cluster.

    `backup_ms` and `backup_index` are the time and the Raft index of the restored state, and `last_event` is the id of
    its newest event. `approved` is the request that two keepers have agreed on, while it is being carried out.
    """

    since_ms: int
    source: str
    snapshot: str
    backup_ms: int
    backup_index: int
    last_event: int
    approved: str = ""

    @property
    def doubtful_events(self) -> str:
        """The SQL for the events of rules that the old cluster may have delivered, and that are not HELD already.

        They are those of the backup, and those of its files that were pending inspection.
        """
        return (
            f"events WHERE +state != 'done' AND rule NOT GLOB ':*' AND hold != '{HELD}' AND "
            f"(id <= {self.last_event:d} OR json_extract(facts, '$.sequence') <= {self.backup_index:d})"
        )

    def droppable_events(self, level: int) -> str:
        """Returns the SQL for the waiting events of the backup, except for batches that have collected files since."""
        events = f"events WHERE state = 'waiting' AND id <= {self.last_event:d}"
        return (
            events
            if level < RELEASE_0_5
            else (
                f"{events} AND NOT EXISTS (SELECT 1 FROM (SELECT facts AS latest FROM event_files WHERE event = id AND "
                "step = 0 ORDER BY position DESC LIMIT 2) "  # the marker and the newest other file
                f"WHERE json_extract(latest, '$.index') > {self.backup_index:d})"
            )
        )


def current_pause(settings: ClusterSettings) -> Pause | None:
    """Returns the pause, or None if the cluster is not paused."""
    stored = settings.get(PAUSE, "")
    return Pause(**json.loads(stored)) if stored else None


class RestorePause:
    """Applies ClusterPause and ClusterResume. `abandon_jobs` ends the jobs that the restored state contains."""

    def __init__(
        self, context: Context, rules: RulesDomain, retention: Retention, abandon_jobs: Callable[[], object]
    ) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._rules = rules
        self._retention = retention
        self._abandon_jobs = abandon_jobs
        rules.triggers.on_scheduled = self._hold_run
        self.handlers: Handlers = {ClusterPause: self._pause, ClusterResume: self._resume}

    def current(self) -> Pause | None:
        """Returns the pause, or None if the cluster is not paused."""
        return current_pause(self._settings)

    def protects_files(self) -> bool:
        """Returns whether any tree has a legal hold or a write-once period."""
        return bool(self._retention.policies.rows("SELECT 1 FROM policies WHERE holds OR write_once_s LIMIT 1"))

    def _pause(self, command: ClusterPause) -> NoValue:
        source = clipped(command.source, MAX_SOURCE_CHARS)
        snapshot = clipped(command.snapshot, MAX_SNAPSHOT_CHARS)
        self._store(
            Pause(
                self._state.now_ms,
                source,
                snapshot,
                command.backup_ms,
                command.backup_index,
                self._settings.get("last_event", 0),
            )
        )
        self._abandon_jobs()
        self._state.db.execute("DELETE FROM settings WHERE key = ?", (_HELD_UP_TO,))
        # A restored cluster has a new CA, and so no certificate to preserve. The row exists only from level 14.
        self._state.db.execute("DELETE FROM settings WHERE key = ?", (RSA_MIGRATED_MS,))
        self._retention.keepers.forget(PAUSE)  # the backup may be that of a paused cluster
        self._audit.admin(
            f"cluster paused: restored from {source}, snapshot {snapshot}, as of entry {command.backup_index}"
        )
        return {}

    def _resume(self, command: ClusterResume) -> ResumeValue:
        if (pause := self.current()) is None:
            raise Refuse(Code.CONFLICT, NOT_PAUSED)
        request = "resume --drop-events" if command.drop_events else "resume"
        if command.deletes_former_content and self.protects_files() and pause.approved != request:
            if not self._retention.keepers.agree(PAUSE, request, command.actor):
                return {"done": False, "more": False, "dropped": 0}
            self._store(replace(pause, approved=request))
        limit = MAX_RETRIED if self._settings.level >= RELEASE_0_4 else AT_ONCE
        dropped = self._drop_events(pause, command.actor, limit) if command.drop_events else 0
        if dropped == limit or self._hold_events(pause):
            return {"done": False, "more": True, "dropped": dropped}
        self._settings.put(PAUSE, "")
        self._retention.keepers.forget(PAUSE)
        self._audit.admin(
            f"cluster {request}: paused since the restore of snapshot {pause.snapshot}", actor=command.actor
        )
        return {"done": True, "more": False, "dropped": dropped}

    def _drop_events(self, pause: Pause, actor: str, limit: int) -> int:
        """Drops up to `limit` waiting events of the backup, and skips the scheduled runs from before the restore."""
        events = self._rules.events
        self._state.db.execute(
            f"INSERT INTO rule_marks SELECT name, '{SCHEDULE} ' || version, ?1 FROM rules WHERE ?1 > 0 AND name IN "
            "(SELECT value FROM json_each(?2)) ON CONFLICT (rule, subject) DO UPDATE SET mark = ?1 WHERE mark < ?1",
            (pause.since_ms, json.dumps(self._rules.registry.lookup.names(scope_of(SCHEDULE)), ensure_ascii=False)),
        )
        rows = self._state.db.execute(
            f"SELECT id FROM {pause.droppable_events(self._settings.level)} ORDER BY id LIMIT ?", (limit,)
        ).fetchall()
        events.retry(EventRetry(tuple(number for (number,) in rows), drop=True, actor=actor))
        return len(rows)

    def _hold_events(self, pause: Pause) -> bool:
        """Holds some of the backup's events, in the order of their IDs. Returns whether there may be more."""
        if self._settings.level < RELEASE_0_7:
            return False
        rows = self._state.db.execute(
            f"SELECT id FROM {pause.doubtful_events} AND id > ? ORDER BY id LIMIT ?",
            (self._settings.get(_HELD_UP_TO, 0), MAX_RETRIED),
        ).fetchall()
        for event in filter(None, (self._rules.events.get(number) for (number,) in rows)):
            failure = f" it had failed: {clipped(event.error, MAX_ERROR_CHARS)};" if event.state == FAILED else ""
            self._rules.holds.hold(event, UNKNOWN, f"{RESTORED};{failure} {ASK_RECEIVER}")
        has_more = len(rows) == MAX_RETRIED
        self._settings.put(RESTORED_MS, pause.since_ms)
        self._settings.put(RESTORED_INDEX, pause.backup_index)
        self._settings.put(_HELD_UP_TO, rows[-1][0] if has_more else 0)
        return has_more

    def _hold_run(self, rule: str, due_ms: int) -> None:
        """Holds the event that makes up for a scheduled run from before the restore."""
        if self._settings.get(RESTORED_MS, 0) >= due_ms:
            event = self._rules.events.get(self._settings.get("last_event", 0))
            if event is not None and (event.rule, event.facts["index"]) == (rule, self._state.index):
                self._rules.holds.hold(event, UNKNOWN, f"{RESTORED}; {ASK_RECEIVER}")

    def _store(self, pause: Pause) -> None:
        self._settings.put(PAUSE, json.dumps(asdict(pause), sort_keys=True))

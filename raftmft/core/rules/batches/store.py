"""Stores the unfinished batches, their files and their gaps."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

from raftmft.core.audit.kinds import ACTION, FILE_ADDED, FILE_REMOVED, BatchChange
from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, RELEASE_0_7
from raftmft.core.names import bytes_of
from raftmft.core.rules.corrections.deliveries import Deliveries
from raftmft.core.rules.detached import REQUEST
from raftmft.core.rules.events import Event, Events
from raftmft.core.rules.file_lists import BATCH, MARKER, SUBDIRECTORY, WITHDRAWN
from raftmft.core.rules.registry import Facts, StoredRule, arrival_of, beside
from raftmft.core.rules.tables import FILE_NAME
from raftmft.core.wiring import Context

OPEN = "open"
CLOSED = "closed"
STARTED = "started"
IN_LINE, SET_ASIDE, RETRIED, PART = range(4)
"""A batch's `standing` in its directory. RETRIED means that it had started, was set aside, and waits to continue.
For PART, see trees.py.
"""
MAX_FILES = 100_000
"""The most files of a batch."""
MAX_GAPS = 1000
"""The most lost files of a batch."""
MAX_RECORDED = 250
"""The most files whose joining one log entry audits."""
MARKER_POSITION = 1 << 40
_SENDER_FACTS = ("user", "address", "member", "protocol", "folder", "path", "file", "name", "chain", "after_download")
_encode = json.JSONEncoder(sort_keys=True).encode


class Batch(NamedTuple):
    """A batch collects by the inode `parent`, which survives a rename, and is ordered by the location `directory`.

    `marker` is the sequence of its marker or 0, and `source` the event that is still unpacking files into it. `files`
    and `size` exclude the marker. The positions below `used` are taken, and those below `recorded` are audited.
    """

    event: int
    rule: str
    parent: int
    directory: str
    since_ms: int
    state: str = OPEN
    marker: int = 0
    source: int = 0
    files: int = 0
    size: int = 0
    used: int = 0
    recorded: int = 0
    standing: int = IN_LINE


class BatchEntry(NamedTuple):
    """A file of a batch that has not started. It is provisional until `due_ms`."""

    name: bytes
    position: int
    due_ms: int
    facts: Facts
    file: int
    version: int
    size: int


class BatchStore:
    """Reads and changes the batches. A Batch is a snapshot, which a change makes stale."""

    def __init__(self, context: Context, events: Events, deliveries: Deliveries) -> None:
        self._deliveries = deliveries
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._events = events

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Executes a statement. Below feature level 14, it returns no rows."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= RELEASE_0_5 else []

    @property
    def has_repairs(self) -> bool:
        """Whether the cluster is at feature level 15 or above."""
        return self._settings.level >= RELEASE_0_6

    def select(self, where: str, *values: Any, limit: int = 1) -> list[Batch]:
        """Returns the oldest batches that meet a condition."""
        if not self._state.cache.may_have_rows["batches"]:
            return []
        return [
            Batch(*row)
            for row in self.rows(f"SELECT * FROM batches WHERE {where} ORDER BY event LIMIT {limit}", *values)
        ]

    def get(self, number: int) -> Batch | None:
        """Returns the batch of an event, or None if the event is no batch or is finished."""
        return next(iter(self.select("event = ?", number)), None)

    def unstarted(self, number: int) -> Batch | None:
        """Like `get`, but also returns None for a batch that has started."""
        return next(iter(self.select("event = ? AND state != 'started'", number)), None)

    def event_of(self, batch: Batch) -> Event:
        """Returns the batch's event."""
        event = self._events.get(batch.event)
        assert event is not None, "a batch is deleted with its event"
        return event

    def entries(self, batch: Batch, where: str, *values: Any) -> list[BatchEntry]:
        """Returns the files that meet a condition and are still at their names."""
        return [
            BatchEntry(*(*row[:3], json.loads(row[3]), *row[4:]))
            for row in self.rows(
                "SELECT name, position, due_ms, facts, file, file_version, size FROM batch_names "
                f"CROSS JOIN event_files USING (event, position, file) WHERE step = 0 AND event = ? AND {where}",
                batch.event,
                *values,
            )
        ]

    def late(self, before_ms: int) -> list[tuple[str, int, int]]:
        """Returns each rule that has had batches waiting since before this time, their number, and the oldest.

        An open batch does not count if a schedule is going to close it.
        """
        return self.rows(
            "SELECT rule, sum(number), min(oldest) FROM (SELECT rule, state, count(*) AS number, min(event) AS oldest "
            "FROM batches WHERE state != 'started' AND since_ms < ? AND NOT standing GROUP BY rule, state) CROSS JOIN "
            "rules ON name = rule CROSS JOIN rule_specs USING (version) WHERE state = 'closed' OR "
            "json_extract(spec, '$.batch_schedule') IS NULL GROUP BY rule ORDER BY 3",
            before_ms,
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def open(self, rule: StoredRule, parent: int, facts: Facts) -> Batch | None:
        """Creates an empty batch in the directory of a file. Returns None if the rule's queue is full."""
        directory = facts["file"].rpartition("/")[0]
        own = {**_named(facts, ""), BATCH: directory, "size": 0, "count": 0, "digest": ""}
        number = self._settings.get("last_event", 0) + 1
        self._events.add_all(rule, "upload", [(own, 0)])
        if self._events.get(number) is None:
            return None
        self.rows("UPDATE events SET destination = '' WHERE id = ?", number)  # it does not wait for that yet
        batch = Batch(number, rule.name, parent, directory, self._state.stamp_ms)
        self.rows(f"INSERT INTO batches VALUES ({','.join('?' * len(batch))})", *batch)
        return batch

    def miss(self, rule: StoredRule, count: int) -> None:
        """Counts files that no batch could take."""
        self.rows("UPDATE rules SET missed = missed + ? WHERE name = ?", count, rule.name)

    def start(self, batch: Batch, version: int) -> None:
        """Lets the event run with this version of its rule, after the sender's earlier ones if the rule says so."""
        event = self.event_of(batch)
        events = self._events
        facts = event.facts
        lane = facts["user"] if events.order.is_by_sender(batch.rule) else ""
        self.forget_names(batch)
        self.update(batch, state=STARTED, standing=IN_LINE)
        self.rows(
            "UPDATE events SET version = ?, lane = ?, blocked = ?, sequence = ?, error = '' WHERE id = ?",
            version,
            lane,
            bool(lane),
            facts["sequence"],
            batch.event,
        )
        self.rows(
            "UPDATE events SET destination = ? WHERE id = ?",
            events.destinations.target(version, event.routed_step).name,
            batch.event,
        )
        events.order.update(started := self.event_of(batch))
        if version != event.version:
            events.states.changed(started, started.state)
        events.stirred.add((event.member, batch.rule))

    def update(self, batch: Batch, **columns: Any) -> None:
        """Sets columns of a batch."""
        self.rows(f"UPDATE batches SET {' = ?, '.join(columns)} = ? WHERE event = ?", *columns.values(), batch.event)

    def close(self, batch: Batch, marker: Facts | None = None) -> None:
        """Closes a batch, and names its event after the marker, or else after the directory and the time."""
        state = self._state
        event = self.event_of(batch)
        if marker is None:
            time = datetime.fromtimestamp(state.stamp_ms // 1000, UTC)
            last = bytes_of(batch.directory.rpartition("/")[2].lstrip(":"))[:100].decode(errors="ignore")
            label = "".join(character if character.isalnum() else "-" for character in last)
            own = _named(event.facts, f"{label}-{time:%Y%m%d-%H%M%S}")
        else:
            own = _named(marker, marker["name"]) | ({REQUEST: marker[REQUEST]} if REQUEST in marker else {})
            own["arrival"] = max(event.facts.get("arrival", 0), arrival_of(marker | {"index": state.index}))
        directory = own["file"].rpartition("/")[0]
        self._events.restate(
            event, event.facts | own | {BATCH: directory, "time": state.now_ms, "sequence": state.index}
        )
        self.update(
            batch,
            state=CLOSED,
            since_ms=state.stamp_ms,
            directory=directory,
            marker=marker.get("sequence", state.index) if marker else 0,
        )

    def append(self, batch: Batch, files: Sequence[tuple[Facts, int]], due_ms: int) -> None:
        """Adds either one marker or any number of other files, each given by its facts and its inode."""
        db = self._state.db
        is_marker = MARKER in files[0][0]
        stamp = {"index": self._state.index, "time": self._state.now_ms}
        placed = list(enumerate(files, MARKER_POSITION if is_marker else batch.used))
        db.executemany(
            "INSERT INTO event_files (event, step, position, facts, file, file_version, tree, size, depth, ids) "
            "SELECT ?, 0, ?, ?, id, version, uid, size, depth, ids FROM inodes WHERE id = ?",
            [(batch.event, at, _encode(facts | stamp), file) for at, (facts, file) in placed],
        )
        db.executemany(
            "INSERT OR REPLACE INTO batch_names VALUES (?,?,?,?,?)",
            [(batch.event, bytes_of(facts["name"]), at, file, due_ms) for at, (facts, file) in placed],
        )
        # An archive of the batch is as new as its newest file, even if a retry or `rule run` has collected it later.
        arrival, newest = max((arrival_of(facts | stamp), file) for facts, file in files)
        for (version,) in self.rows("SELECT version FROM inodes WHERE id = ?", newest):
            self._deliveries.note_arrival(version, arrival)
        if batch.state == OPEN and arrival > (event := self.event_of(batch)).facts.get("arrival", 0):
            self._events.restate(event, event.facts | {"arrival": arrival})
        if is_marker:
            self.audit(batch, files[0][0] | stamp, FILE_ADDED)
            return
        self.rows(
            "UPDATE batches SET files = files + ?1, used = used + ?1, size = size + ?2 WHERE event = ?3",
            len(files),
            sum(facts["size"] for facts, _ in files),
            batch.event,
        )
        if len(files) == 1 or self._settings.level >= RELEASE_0_7:
            self.record(batch._replace(used=batch.used + len(files)), len(files))

    def remove(self, batch: Batch, entry: BatchEntry, why: str) -> None:
        """Takes a file out of a batch, and says why in the audit log."""
        self._events.files.remove(batch.event, 0, entry.position)
        self.detach(batch, entry.name)
        if entry.position != MARKER_POSITION:
            self.rows(
                "UPDATE batches SET files = files - 1, size = size - ? WHERE event = ?",
                entry.facts["size"],
                batch.event,
            )
        self.audit(batch, entry.facts, FILE_REMOVED, why)

    def withdraw(self, batch: Batch, name: str, user: str) -> None:
        """Notes that a user has deleted a file of a closed batch. Only a repair acts on that."""
        for (position,) in self.rows(
            f"SELECT position FROM event_files INDEXED BY event_files_by_name WHERE event = ? AND step = 0 AND "
            f"{FILE_NAME} = ? AND json_type(facts, '$.{SUBDIRECTORY}') IS NULL ORDER BY position",
            batch.event,
            name,
        ):
            if (file := self._events.files.first(self.event_of(batch), 0, position)) and file.facts["user"] == user:
                self._events.files.put(file._replace(facts=file.facts | {WITHDRAWN: self._state.index}), 0)

    def detach(self, batch: Batch, name: bytes) -> None:
        """Keeps a file in the batch whatever happens at its name from now on."""
        self.rows("DELETE FROM batch_names WHERE event = ? AND name = ?", batch.event, name)

    def add_gap(self, batch: Batch, name: bytes, since: int = 0, reason: str = "") -> None:
        """Notes that a file is lost for a reason or, without one, that a version from index `since` on is awaited."""
        if not self.rows("SELECT 1 FROM batch_gaps WHERE event = ? LIMIT 1 OFFSET ?", batch.event, MAX_GAPS):
            self.rows("INSERT OR REPLACE INTO batch_gaps VALUES (?,?,?,?)", batch.event, name, since, reason)
        else:
            self.rows("INSERT OR IGNORE INTO batch_gaps VALUES (?,x'',0,'too many files are missing')", batch.event)

    def restored(self) -> None:
        """Keeps the markers of the open batches of a restored state from announcing files that were lost."""
        self.rows(
            "INSERT OR IGNORE INTO batch_gaps SELECT event, x'', 0, ? FROM batches WHERE state = 'open'",
            "it was restored, and may lack files that arrived after the backup",
        )

    def record(self, batch: Batch, limit: int) -> int:
        """Audits the joining of up to `limit` further files, and returns their number."""
        end = min(batch.used, batch.recorded + limit)
        for (text,) in self.rows(
            "SELECT facts FROM event_files WHERE event = ? AND step = 0 AND position >= ? AND "
            "position < ? ORDER BY position",
            batch.event,
            batch.recorded,
            end,
        ):
            self.audit(batch, json.loads(text), FILE_ADDED)
        self.update(batch, recorded=end)
        return end - batch.recorded

    def audit(self, batch: Batch, facts: Facts, change: str, detail: str = "") -> None:
        """Records a change of the batch, or of the file with these facts."""
        self._audit.record(
            ACTION,
            user=f"rule:{batch.rule}",
            path=facts["file"],
            target=BatchChange(batch.event, facts["index"], change).text,
            outcome=f"ok: {detail}" if detail else "ok",
        )

    def forget_names(self, batch: Batch) -> None:
        """Deletes what is needed only until a batch starts."""
        for table in ("batch_names", "batch_gaps"):
            self.rows(f"DELETE FROM {table} WHERE event = ?", batch.event)


def _named(facts: Facts, name: str) -> Facts:
    return {key: facts[key] for key in _SENDER_FACTS if key in facts} | beside(facts, name)

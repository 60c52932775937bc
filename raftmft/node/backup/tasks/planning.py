"""The coordinator's part of a run: copies the state, finds the chunks that the target lacks, and saves the snapshot.

The lacking chunks are listed in an SQLite file, so that memory does not grow with their number.
"""

from __future__ import annotations

import sqlite3
import threading
from contextlib import closing
from functools import partial
from typing import Any

from raftmft.core.audit.log import AuditLog
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.machine import database
from raftmft.core.manifest import ID_SIZE
from raftmft.core.settings import Settings
from raftmft.core.state import State
from raftmft.node.backup.tasks.content_list import ContentList
from raftmft.node.backup.tasks.task import Task
from raftmft.repository.drafts import SnapshotDraft
from raftmft.repository.errors import ContentLacking
from raftmft.repository.snapshots import SnapshotInfo

PLAN = "plan"


class Plan:
    """One copy of the state, and what the target lacks of it."""

    def __init__(self, task: Task) -> None:
        self.state_path, self.draft = task.scratch / "state.db", SnapshotDraft(task.repository)
        self.contents = ContentList(self.draft, partial(task.ask, "chunk"), self._add)
        self._lock = threading.Lock()
        database.discard(str(task.scratch / "plan.db"))
        self._db = sqlite3.connect(task.scratch / "plan.db", check_same_thread=False)
        self._db.executescript("PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; "
                               "CREATE TABLE lacking (number INTEGER PRIMARY KEY, id BLOB UNIQUE, size INTEGER)")

    def _add(self, lacking: list[tuple[bytes, int]]) -> None:
        with self._lock:
            self._db.executemany("INSERT OR IGNORE INTO lacking (id, size) VALUES (?, ?)", lacking)

    def rows(self, sql: str, *values: object) -> list[Any]:
        """Queries the table `lacking`. Any thread may call it."""
        with self._lock:
            return self._db.execute(sql, values).fetchall()


def refresh(task: Task) -> None:
    """Learns what the target contains."""
    task.repository.refresh()


def plan(task: Task, term: int) -> dict[str, Any]:
    """Copies the state, and returns the name of its cluster key and the number and size of the lacking chunks.

    The callback "chunk" returns a chunk, or None if no member has it.
    """
    if PLAN in task.shared:
        task.shared[PLAN].draft.close()
    made = task.shared[PLAN] = Plan(task)
    database.copy(str(task.state), str(made.state_path))
    with closing(database.open_reader(str(made.state_path))) as reader:
        info = task.shared["info"] = _info(reader, term)
        made.contents.add_all(reader, info)
    ((chunks, size),) = made.rows("SELECT count(*), total(size) FROM lacking")
    return {"key_name": info.key_name, "chunks": chunks, "bytes": int(size)}


def _info(reader: sqlite3.Connection, term: int) -> SnapshotInfo:
    state, audit = State(reader), AuditLog(reader)
    settings = Settings(state)
    (users,) = reader.execute("SELECT count(*) FROM users").fetchone()
    files, file_bytes = Catalog(state, settings).totals()
    return SnapshotInfo(state.now_ms, settings.cluster, settings.cluster_id, state.applied, term, settings.level, users,
                        files, file_bytes, audit.count, audit.head, settings.key)


def page(task: Task, after: int, limit: int) -> list[Any]:
    """Returns (id, size) of the lacking chunks that follow the first `after`, in the order of their files."""
    rows: list[Any] = task.shared[PLAN].rows("SELECT id, size FROM lacking WHERE number > ? ORDER BY number LIMIT ?",
                                             after, limit)
    return rows


def needed(task: Task, prefixes: list[bytes]) -> list[bytes]:
    """Returns those of `prefixes` with which the id of a lacking chunk begins."""
    made: Plan = task.shared[PLAN]
    return [prefix for prefix in prefixes if made.rows(
        "SELECT 1 FROM lacking WHERE id BETWEEN ? AND ?", prefix, prefix.ljust(ID_SIZE, b"\xff"))]


def commit(task: Task, cluster_key: bytes, missing: list[bytes], is_last_try: bool,
           bytes_per_s: int) -> dict[str, Any] | None:
    """Stores the state, and saves the snapshot. `missing` are the chunks that no member could supply.

    Unless this is the last try, nothing is saved and None is returned if the snapshot would not be complete.
    """
    made: Plan = task.shared[PLAN]
    info: SnapshotInfo = task.shared["info"]
    missing = [*missing, *made.contents.unreadable]
    if missing and not is_last_try:
        return None
    task.pacer.bytes_per_s = bytes_per_s
    made.draft.add_state(made.state_path)
    try:
        snapshot = made.draft.commit(info, cluster_key, missing=missing)
    except ContentLacking:
        if is_last_try:
            raise
        return None
    return {"snapshot": snapshot.id, "time_ms": info.time_ms, "index": info.index, "users": info.users,
            "files": info.files, "file_bytes": info.file_bytes, "audit_head": info.audit_head,
            "missing_chunks": snapshot.missing, "state_bytes": made.draft.written_bytes}

"""The coordinator's part of a run: reads the state, finds the chunks that the target lacks, and saves the snapshot.

The lacking chunks are listed in an SQLite file, so that memory does not grow with their number.
"""

from __future__ import annotations

import math
import shutil
import sqlite3
import threading
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from blake3 import blake3

from raftmft.core.ancestors import ancestors_of
from raftmft.core.audit.log import AuditLog
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.machine import database
from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.features.backup.tasks import upkeep
from raftmft.features.backup.tasks.content_list import ContentList
from raftmft.features.backup.tasks.task import Task
from raftmft.features.backup.tasks.uploading import chunk_from_anywhere
from raftmft.repository.drafts import SnapshotDraft
from raftmft.repository.errors import ContentLacking, DamageFound
from raftmft.repository.snapshots import STATE_BLOCK_BYTES, SnapshotInfo, loss_text

PLAN = "plan"

# The pinned checkpoint is read for about as long as a copy of it would take at COPY_BYTES_S, and for at least
# MIN_PINNED_S. If that is not enough, it is copied.
MIN_PINNED_S = 5.0
COPY_BYTES_S = 200 << 20


class _PinExpired(Exception):
    """The checkpoint has been pinned for too long."""


class BackupPlan:
    """What the target lacks of one state. `info` and `block_ids` are set once that state is known."""

    info: SnapshotInfo
    block_ids: bytes

    def __init__(self, task: Task) -> None:
        self.draft = SnapshotDraft(task.repository)
        self.unreadable: list[bytes] = []
        """The index chunks that neither a member nor the target supplied."""
        self.ancestors: dict[str, int] = {}
        self.copy: Path | None = None
        """A private copy of the state, if one was necessary."""
        self._lock = threading.Lock()
        database.discard(str(task.scratch / "plan.db"))
        self._db = sqlite3.connect(task.scratch / "plan.db", check_same_thread=False)
        self._db.executescript(
            "PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; "
            "CREATE TABLE lacking (number INTEGER PRIMARY KEY, id BLOB UNIQUE, size INTEGER, "
            "is_current INTEGER)"
        )

    def list_contents(self, task: Task, state: Path, term: int, deadline_s: float = math.inf) -> None:
        """Finds the lacking chunks of a state that does not change. Raises _PinExpired after the monotonic deadline."""

        def check_deadline() -> None:
            if time.monotonic() > deadline_s:
                raise _PinExpired

        def read_index(index_id: bytes) -> Any:
            check_deadline()
            # Unless a snapshot lists the chunks that an index chunk names, a prune deletes them.
            return chunk_from_anywhere(task, index_id)

        def add(lacking: list[tuple[bytes, int, bool]]) -> None:
            check_deadline()
            with self._lock:
                self._db.executemany(
                    "INSERT INTO lacking (id, size, is_current) VALUES (?, ?, ?) ON CONFLICT (id) "
                    "DO UPDATE SET is_current = 1 WHERE excluded.is_current",
                    lacking,
                )

        contents = ContentList(self.draft, read_index, add)
        with closing(sqlite3.connect(f"{state.absolute().as_uri()}?mode=ro&immutable=1", uri=True)) as reader:
            self.info = _info(reader, term)
            self.ancestors = ancestors_of(ClusterSettings(State(reader)))
            contents.add_all(reader, self.info)
        self.unreadable = contents.unreadable

    def close(self) -> None:
        """Frees the files of a plan that will not be committed."""
        self.draft.close()
        with self._lock:
            self._db.close()
        if self.copy is not None:
            self.copy.unlink()

    def rows(self, sql: str, *values: object) -> list[Any]:
        """Queries the table `lacking`. Any thread may call it."""
        with self._lock:
            return self._db.execute(sql, values).fetchall()


def begin(task: Task) -> None:
    """Learns what the target contains, and begins a new plan. For the callback "found", see upkeep.py."""
    task.repository.refresh()
    upkeep.survey(task)
    _new_plan(task)


def _new_plan(task: Task) -> BackupPlan:
    if PLAN in task.shared:
        task.shared[PLAN].close()
    made = task.shared[PLAN] = BackupPlan(task)
    return made


def read_state(
    task: Task,
    path: str,
    block_ids: bytes,
    term: int,
    *,
    min_pinned_s: float = MIN_PINNED_S,
    copy_bytes_s: float = COPY_BYTES_S,
) -> list[int]:
    """Takes all that the run needs from the pinned checkpoint. Returns its damaged blocks, if it has met any.

    The callback "chunk" returns a chunk, or None if no member has it.
    """
    made: BackupPlan = task.shared[PLAN]
    state = Path(path)
    try:
        try:
            allowed_s = max(min_pinned_s, state.stat().st_size / copy_bytes_s)
            made.list_contents(task, state, term, time.monotonic() + allowed_s)
            made.draft.add_state(state, block_ids)
        except _PinExpired:
            made = _new_plan(task)
            made.copy = shutil.copyfile(state, task.scratch / "state.db")
            made.block_ids = block_ids
            return _damaged_blocks(task.scratch / "state.db", block_ids)
    except Exception:  # A damaged row can cause any error.
        if damaged := _damaged_blocks(state, block_ids):
            return damaged
        raise
    return []


def _damaged_blocks(state: Path, block_ids: bytes) -> list[int]:
    with open(state, "rb") as file:
        return [
            number
            for number, block_id in enumerate(split_ids(block_ids))
            if blake3(file.read(STATE_BLOCK_BYTES)).digest() != block_id
        ]


def plan(task: Task, term: int) -> dict[str, Any]:
    """Returns the name of the state's cluster key, and the number and size of the lacking chunks. See `read_state`."""
    made: BackupPlan = task.shared[PLAN]
    if made.copy is not None:
        made.list_contents(task, made.copy, term)
    ((chunks, size),) = made.rows("SELECT count(*), total(size) FROM lacking")
    return {"key_name": made.info.key_name, "chunks": chunks, "bytes": int(size)}


def _info(reader: sqlite3.Connection, term: int) -> SnapshotInfo:
    state = State(reader)
    audit = AuditLog(reader)
    settings = ClusterSettings(state)
    (users,) = reader.execute("SELECT count(*) FROM users").fetchone()
    files, file_bytes = Catalog(state, settings).totals()
    return SnapshotInfo(
        state.now_ms,
        settings.cluster,
        settings.cluster_id,
        state.applied,
        term,
        settings.level,
        users,
        files,
        file_bytes,
        audit.count,
        audit.head,
        settings.key,
    )


def page(task: Task, after: int, limit: int) -> list[Any]:
    """Returns (id, size) of the lacking chunks that follow the first `after`, in the order of their files."""
    rows: list[Any] = task.shared[PLAN].rows(
        "SELECT id, size FROM lacking WHERE number > ? ORDER BY number LIMIT ?", after, limit
    )
    return rows


def needed(task: Task, prefixes: list[bytes]) -> list[bytes]:
    """Returns those of `prefixes` with which the id of a lacking chunk begins."""
    made: BackupPlan = task.shared[PLAN]
    return [
        prefix
        for prefix in prefixes
        if made.rows("SELECT 1 FROM lacking WHERE id BETWEEN ? AND ?", prefix, prefix.ljust(ID_SIZE, b"\xff"))
    ]


def commit(
    task: Task,
    cluster_key: bytes,
    missing: list[bytes],
    is_last_try: bool,
    bytes_per_s: int,
    clock_ms: int = 0,
    host: dict[str, str] | None = None,
    is_extra: bool = False,
) -> dict[str, Any] | None:
    """Stores the state, and saves the snapshot. `missing` are the chunks that no member could supply.

    Unless this is the last try, nothing is saved and None is returned if the snapshot would not be good. If no current
    file needs the missing chunks, the callback "lost" decides that (`LossCheck.confirm`).
    """
    made: BackupPlan = task.shared[PLAN]
    info = made.info
    missing = [*missing, *made.unreadable]
    is_dispensable = missing and all(
        made.rows("SELECT 1 FROM lacking WHERE id = ? AND NOT is_current", chunk_id) for chunk_id in missing
    )
    lost = task.ask("lost", missing) if is_dispensable else None
    if missing and lost is None and not is_last_try:
        return None
    task.pacer.bytes_per_s = bytes_per_s
    if made.copy is not None:
        made.draft.add_state(made.copy, made.block_ids, send_now=True)
    try:
        snapshot = made.draft.commit(
            info,
            cluster_key,
            missing=missing,
            clock_ms=clock_ms,
            ancestors=made.ancestors,
            host=host,
            lost=lost,
            is_extra=is_extra,
        )
    except ContentLacking as error:
        if isinstance(error, DamageFound):
            upkeep.report(task, error.lines)
        if is_last_try:
            raise
        return None
    return {
        "snapshot": snapshot.id,
        "time_ms": snapshot.clock_ms,
        "index": info.index,
        "users": info.users,
        "files": info.files,
        "file_bytes": info.file_bytes,
        "audit_head": info.audit_head,
        "missing_chunks": snapshot.missing,
        "lost_chunks": snapshot.lost,
        "loss": loss_text(snapshot),
        "state_bytes": made.draft.written_bytes,
    }

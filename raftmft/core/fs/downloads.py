"""Decides when a download is complete: the client has read every byte and closed the file. Requires feature level 6.

Bytes that were sent have not necessarily arrived, so they count as *received* only when the client closes the handle. A
client may read one file through several handles or sessions, so received ranges are added up per user and file version.
From feature level 13, each visitor of a link counts as a user of its own.

The bytes sent during an interrupted read count only after a *resume*: a later read that runs from some offset to the
end of the file and is closed, which shows that the client has everything before that offset. If the node that served
the interrupted read has failed, nothing is known about that read, and the resume alone is sufficient. The last segment
of a parallel download looks like a resume, so no resume counts while the user has the same version open elsewhere.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from typing import NamedTuple

from raftmft.core.fs.ranges import Range, Ranges
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.state import State

CLOSED, LOST, STALLED, FAILED, CHECKSUM, UNKNOWN, ARCHIVED = ENDINGS = (
    "closed",
    "lost",
    "stalled",
    "failed",
    "checksum",
    "unknown",
    "archived",
)
"""The ways in which a read can end. STALLED is a connection that was lost after at least STALL_S without a request, so
the client may already have resumed elsewhere. ARCHIVED is a file in a zip archive (archives.py).
"""
STALL_S = 5.0
MAX_REPORTED_RANGES = 16
MAX_KEPT_RANGES = 256
KEEP_MS = 7 * 86_400_000
MAX_KEPT = 100_000
EXPIRE_AT_ONCE = 2000


class FinishedRead(NamedTuple):
    """A finished read of a file version.

    `at` is the Raft index of its open. `size` is the size of the file, or 0 if the ending is UNKNOWN. A read that
    requested only the end of the file has a single, empty range at that offset.
    """

    user: str
    session: int
    at: int
    inode: int
    version: int
    size: int
    ending: str
    ranges: tuple[Range, ...]


@dataclass(slots=True)
class _Progress:
    """The progress of one user's download of one version.

    `interrupted_at` is the Raft index at which the first interrupted read was opened. `resumed_at` and `resumed_by` are
    the Raft index and the session of the last resume.
    """

    size: int = 0
    received: Sequence[Range] = field(default_factory=tuple)
    sent: Sequence[Range] = field(default_factory=tuple)
    interrupted_at: int = 0
    resumed_at: int = 0
    resumed_by: int = 0


class Downloads:
    """Tracks the unfinished downloads of all users."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.visitor_of: Callable[[int], str] = lambda session: ""
        """Returns the visitor of a link who had a session, or ""."""
        self.on_complete: Callable[[int, str, str, int], None] = lambda session, member, path, size: None
        """Called for each complete download, also of a file in an archive."""

    def completes(self, read: FinishedRead) -> bool:
        """Records a finished read, and returns whether it completes the user's download.

        The caller must already have deleted the read's row in `opens`.
        """
        if read.ending in (CHECKSUM, ARCHIVED) or (read.ending != UNKNOWN and read.size and not read.ranges):
            return False
        is_whole = read.ending == CLOSED and read.size > 0 and read.ranges == ((0, read.size),)
        if is_whole and not self._state.cache.may_have_rows["downloads"]:
            return True
        visitor = self.visitor_of(read.session)
        db = self._state.db
        key = (read.version, f"{read.user}/{visitor}" if visitor else read.user)
        row = db.execute("SELECT progress FROM downloads WHERE version = ? AND user = ?", key).fetchone()
        if row is None and is_whole:
            return True
        progress = _Progress(**json.loads(row[0])) if row else _Progress()
        progress.size = max(progress.size, read.size)
        if read.ending == CLOSED:
            progress.received = _union(progress.received, read.ranges)
            if len(read.ranges) == 1 and read.ranges[0][1] == read.size:
                progress.resumed_at = read.at
                progress.resumed_by = read.session
        else:
            _interrupt(progress, read)
        if (read.ending == CLOSED and Ranges(progress.received).covers(read.size)) or self._is_resumed(progress, read):
            if row:
                db.execute("DELETE FROM downloads WHERE version = ? AND user = ?", key)
            return True
        db.execute(
            "INSERT OR REPLACE INTO downloads VALUES (?,?,?,?)",
            (*key, self._state.now_ms, json.dumps(asdict(progress))),
        )
        return False

    def _is_resumed(self, progress: _Progress, read: FinishedRead) -> bool:
        return (
            0 < progress.interrupted_at < progress.resumed_at
            and Ranges([*progress.received, *progress.sent]).covers(progress.size)
            and not self._is_open_elsewhere(read)
        )

    def _is_open_elsewhere(self, read: FinishedRead) -> bool:
        visitor = self.visitor_of(read.session)
        rows = self._state.db.execute(
            "SELECT DISTINCT session FROM opens WHERE inode = ? AND version = ? AND user = ?",
            (read.inode, read.version, read.user),
        ).fetchall()
        return any(self.visitor_of(session) == visitor for (session,) in rows)

    def sweep(self) -> bool:
        """Deletes progress that is older than KEEP_MS, and the oldest rows in excess of MAX_KEPT. Returns True if there
        may be more to delete.
        """
        db = self._state.db
        row = db.execute("SELECT touched_ms FROM downloads ORDER BY 1 DESC LIMIT 1 OFFSET ?", (MAX_KEPT,)).fetchone()
        return (
            EXPIRE_AT_ONCE
            == db.execute(
                "DELETE FROM downloads WHERE (version, user) IN "
                "(SELECT version, user FROM downloads WHERE touched_ms <= ? "
                "ORDER BY touched_ms, version, user LIMIT ?)",
                (max(row[0] if row else 0, self._state.now_ms - KEEP_MS), EXPIRE_AT_ONCE),
            ).rowcount
        )


def _interrupt(progress: _Progress, read: FinishedRead) -> None:
    """Adds an interrupted read to the progress.

    This invalidates an earlier resume, unless the read began before that resume and its end was only noticed late.
    """
    went_unnoticed = read.ending in (STALLED, UNKNOWN) and read.session != progress.resumed_by
    if not (went_unnoticed and read.at < progress.resumed_at):
        progress.resumed_at = 0
    progress.sent = _union(progress.sent, ((0, MAX_FILE_SIZE),) if read.ending == UNKNOWN else read.ranges)
    progress.interrupted_at = min(progress.interrupted_at or read.at, read.at)


def _union(first: Sequence[Range], second: Sequence[Range]) -> tuple[Range, ...]:
    return Ranges([*first, *second]).largest(MAX_KEPT_RANGES)

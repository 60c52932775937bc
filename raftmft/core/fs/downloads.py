"""When a download is complete: the client closed the file, and every byte range was read. Feature level 6.

Bytes that were sent need not have arrived. They count as *received* when the client closes the handle. A client may
read one file through several handles or sessions, so received ranges add up for each user and file version.

The bytes sent to a read that was interrupted count only through a *resume*: a later read that runs from some offset to
the end of the file and is closed, which shows that the client has everything before that offset. If the interrupted
read's node died, nothing is known about it, and the resume alone counts. The last segment of a parallel download looks
like a resume, so none counts while the user has the same version open elsewhere.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import NamedTuple

from raftmft.core.fs.ranges import Range, Ranges
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.state import State

CLOSED, LOST, STALLED, FAILED, CHECKSUM, UNKNOWN = ENDINGS = (
    "closed", "lost", "stalled", "failed", "checksum", "unknown")
"""How a read ended. STALLED is LOST after STALL_S without a request: the client may have resumed elsewhere already."""
STALL_S = 5.0
MAX_REPORTED_RANGES, MAX_KEPT_RANGES = 16, 256
KEEP_MS, MAX_KEPT, EXPIRE_AT_ONCE = 7 * 86_400_000, 100_000, 2000


class Read(NamedTuple):
    """One ended read of a file version. `at` is the Raft index of its open. `size` is the file's; 0 if UNKNOWN. A read
    that asked only for the end of the file has the one empty range there.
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
    """`interrupted_at` and `resumed_at` are the Raft indexes of the first interrupted open and of the last resume's."""

    size: int = 0
    received: Sequence[Range] = field(default_factory=tuple)
    sent: Sequence[Range] = field(default_factory=tuple)
    interrupted_at: int = 0
    resumed_at: int = 0
    resumed_by: int = 0


class Downloads:
    """The unfinished downloads of all users."""

    def __init__(self, state: State) -> None:
        self._state = state

    def completes(self, read: Read) -> bool:
        """Records an ended read, whose open is already forgotten. True if the user's download is complete now."""
        if read.ending == CHECKSUM or (read.ending != UNKNOWN and read.size and not read.ranges):
            return False
        db, key = self._state.db, (read.version, read.user)
        row = db.execute("SELECT progress FROM downloads WHERE version = ? AND user = ?", key).fetchone()
        progress = _Progress(**json.loads(row[0])) if row else _Progress()
        progress.size = max(progress.size, read.size)
        if read.ending == CLOSED:
            progress.received = _union(progress.received, read.ranges)
            if len(read.ranges) == 1 and read.ranges[0][1] == read.size:
                progress.resumed_at, progress.resumed_by = read.at, read.session
        else:
            _interrupt(progress, read)
        if (read.ending == CLOSED and Ranges(progress.received).covers(read.size)) or self._is_resumed(progress, read):
            if row:
                db.execute("DELETE FROM downloads WHERE version = ? AND user = ?", key)
            return True
        db.execute("INSERT OR REPLACE INTO downloads VALUES (?,?,?,?)",
                   (*key, self._state.now_ms, json.dumps(asdict(progress))))
        return False

    def _is_resumed(self, progress: _Progress, read: Read) -> bool:
        return (0 < progress.interrupted_at < progress.resumed_at
                and Ranges([*progress.received, *progress.sent]).covers(progress.size)
                and not self._state.db.execute("SELECT 1 FROM opens WHERE inode = ? AND version = ? AND user = ?",
                                               (read.inode, read.version, read.user)).fetchone())

    def sweep(self) -> bool:
        """Forgets what is older than KEEP_MS, and the oldest beyond MAX_KEPT; True if there may be more."""
        db = self._state.db
        row = db.execute("SELECT touched_ms FROM downloads ORDER BY 1 DESC LIMIT 1 OFFSET ?", (MAX_KEPT,)).fetchone()
        return EXPIRE_AT_ONCE == db.execute(
            "DELETE FROM downloads WHERE (version, user) IN (SELECT version, user FROM downloads WHERE touched_ms <= ? "
            "ORDER BY touched_ms, version, user LIMIT ?)",
            (max(row[0] if row else 0, self._state.now_ms - KEEP_MS), EXPIRE_AT_ONCE)).rowcount


def _interrupt(progress: _Progress, read: Read) -> None:
    """A read that ends after a resume is the one that was resumed only if its end went unnoticed until now."""
    went_unnoticed = read.ending in (STALLED, UNKNOWN) and read.session != progress.resumed_by
    if not (went_unnoticed and read.at < progress.resumed_at):
        progress.resumed_at = 0
    progress.sent = _union(progress.sent, ((0, MAX_FILE_SIZE),) if read.ending == UNKNOWN else read.ranges)
    progress.interrupted_at = min(progress.interrupted_at or read.at, read.at)


def _union(first: Sequence[Range], second: Sequence[Range]) -> tuple[Range, ...]:
    return Ranges([*first, *second]).largest(MAX_KEPT_RANGES)

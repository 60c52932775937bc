"""When an account was last used.

A login is in `last_logins`. From feature level 14, `last_uses` adds what that omits: the end of a long session, of a
pull job's run, and of a visit to a link.
"""

from __future__ import annotations

import sqlite3

from raftmft.core.command import RELEASE_0_5
from raftmft.core.state import State

LONG_SESSION_MS = 60_000
_USED = (
    "SELECT uid FROM sessions UNION SELECT uid FROM last_logins WHERE time_ms >= ?1 "
    "UNION SELECT uid FROM pull_jobs WHERE max(succeeded_ms, taken_ms) >= ?1 "
    "UNION SELECT uid FROM last_uses WHERE time_ms >= ?1"
)


def delete_session(state: State, level: int, session: int) -> None:
    """Deletes a session, and records its end as a use unless it is an ordinary, short one.

    Every member applies every logout, so the ordinary case takes a single statement.
    """
    if level >= RELEASE_0_5:
        if state.db.execute(
            "DELETE FROM sessions WHERE id = ? AND source = '' AND started_ms >= ?",
            (session, state.now_ms - LONG_SESSION_MS),
        ).rowcount:
            return
        state.db.execute(
            "INSERT OR REPLACE INTO last_uses SELECT uid, ? FROM sessions WHERE id = ?", (state.now_ms, session)
        )
    state.db.execute("DELETE FROM sessions WHERE id = ?", (session,))


def unused_since(db: sqlite3.Connection, since_ms: int) -> set[str]:
    """Returns the users who existed at that time, and have not been used since. Call it in a thread.

    A home gets its access time when the account is created, and only a client of that account can change it.
    """
    return {
        name
        for (name,) in db.execute(
            f"SELECT name FROM users WHERE uid NOT IN ({_USED}) "
            "AND (uid IN (SELECT uid FROM last_logins) OR (SELECT atime FROM inodes WHERE id = home) < ?1 / 1000)",
            (since_ms,),
        )
    }

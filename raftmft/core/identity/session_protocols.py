"""Tells `apply` the protocol of a session, also for a while after its end. Requires feature level 11.

The end of a download, a failure and the release of a pending file can be recorded after the logout, and the events that
they cause must name the protocol. The table `ended_sessions` therefore has the latest sessions that did not use SFTP.
"""

from __future__ import annotations

from raftmft.core.protocols import SFTP
from raftmft.core.state import State

MAX_ENDED = 10_000
"""This many ended sessions are kept, besides those that still have a pending file."""
PRUNE_EVERY = 256


def protocol_of(state: State, session: int) -> str:
    """Returns the protocol of a live or recently ended session."""
    row = state.db.execute(
        "SELECT protocol FROM sessions WHERE id = ?1 UNION ALL SELECT protocol FROM ended_sessions WHERE session = ?1",
        (session,),
    ).fetchone()
    return SFTP if row is None else str(row[0])


def remember_ending(state: State, session: int) -> None:
    """Keeps the protocol of a session that is about to be deleted."""
    added = state.db.execute(
        "INSERT INTO ended_sessions (session, protocol) SELECT id, protocol FROM sessions "
        "WHERE id = ? AND protocol != ?",
        (session, SFTP),
    )
    if added.rowcount and (number := added.lastrowid or 0) % PRUNE_EVERY == 0:
        state.db.execute(
            "DELETE FROM ended_sessions WHERE number <= ? AND NOT EXISTS "
            "(SELECT 1 FROM held WHERE held.session = ended_sessions.session)",
            (number - MAX_ENDED,),
        )
